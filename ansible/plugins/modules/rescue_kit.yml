DOCUMENTATION:
  module: rescue_kit
  short_description: Run rescue-kit on a node
  description:
    - Runs a command of rescue-kit on a node, and returns its JSON output. The node needs a shell, tar, find and coreutils or busybox, but no Python.
    - Commands that change a running node run as the service C(rescue-kit.service), so a lost connection does not end them. The next task
      waits for that service.
    - If an earlier run stopped half-way, because the node lost its power, that run is finished first.
  version_added: "0.1.0"
  author:
    - The developers of rescue-kit (@rescue-kit)
  options:
    command:
      description: The command, such as C(inspect) or C(csr install -).
      type: str
      required: true
    flags:
      description:
        - "The flags of the command by their long names, such as C({ca: renew, all: true, skip: [etcd-server, etcd-peer]})."
        - C(--yes), C(--no-input), C(--output json) and, in check mode, C(--check) are added.
      type: dict
      default: {}
    binary:
      description: The program on the controller. It is copied to the node if the node has another one or none, also in check mode.
      type: path
    path:
      description: Where the program is on the node.
      type: path
      default: /usr/local/sbin/rescue-kit
    stdin:
      description: What the command reads from stdin. Anything but text is passed as JSON; with an empty dictionary, the task is skipped.
      type: raw
      default: ""
    files:
      description: Texts by their names, which the command finds as files in its working directory. They are deleted when it has ended.
      type: dict
      default: {}
    local_files:
      description: Further such files by their names, each with its path on the controller. Ansible Vault does not decrypt them.
      type: dict
      default: {}
    unchecked:
      description: The names of those O(files) that came from a node that you do not trust. rescue-kit checks them like files on a stick.
      type: list
      elements: str
      default: []
    fetch:
      description: A directory on the node whose files are returned in RV(files), too. They may be keys, so set C(no_log).
      type: path
    audits:
      description: A directory on the controller. The audits of the node that are not there yet are written to C(HOST/RUN.tar.gz) in it.
      type: path
  attributes:
    check_mode:
      support: full
      description: Returns whether the command would change the node.
    diff_mode:
      support: full
      description: Shows the certificates before and after.

EXAMPLES: |
  - name: Rescue a control plane
    rescue_kit.node.rescue_kit:
      command: run
      flags:
        operator: J. Doe
        ticket: CHG-1
      binary: /media/stick/rescue-kit
      audits: audits

RETURN:
  rc:
    description: The exit code of rescue-kit. A task fails unless it is 0, or 3 from C(inspect) and C(plan).
    returned: always
    type: int
  reasons:
    description: Each cause of a failure with its remedy. The first one is also the message.
    returned: failure
    type: list
    elements: str
  result:
    description: The JSON output of rescue-kit.
    returned: success
    type: dict
  files:
    description: The texts of the files that the command wrote to its working directory, by their names.
    returned: success
    type: dict
  stderr:
    description: What rescue-kit reported while it worked.
    returned: success
    type: str
