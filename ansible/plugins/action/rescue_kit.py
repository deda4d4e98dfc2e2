"""Runs rescue-kit on a node, which needs a shell, tar, find and coreutils or busybox, but no Python."""

from __future__ import annotations

import base64
import gzip
import hashlib
import io
import json
import os
import pathlib
import re
import shlex
import tarfile
import tempfile

from ansible import constants
from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase

ARGUMENTS = {
    "audits": {"type": "path"},
    "binary": {"type": "path"},
    "command": {"type": "str", "required": True},
    "fetch": {"type": "path"},
    "files": {"type": "dict", "default": {}},
    "flags": {"type": "dict", "default": {}},
    "local_files": {"type": "dict", "default": {}},
    "path": {"type": "path", "default": "/usr/local/sbin/rescue-kit"},
    "stdin": {"type": "raw", "default": ""},
    "unchecked": {"type": "list", "elements": "str", "default": []},
}

# These change a running node, so they must not end with the login session.
CHANGES = ("apply", "backup restore", "ca renew", "ca rotate", "csr install", "resume", "rollback", "run", "sa rotate")
# These refuse to begin while an earlier run is unfinished.
REFUSE_UNFINISHED = ("apply", "ca renew", "ca rotate", "csr generate", "csr install", "run", "sa rotate")
# Exit code 3 of these says that the node needs attention.
REPORTS = ("inspect", "plan")
# The flags of `run` that `resume` takes, too.
COMMON = ("deadline", "operator", "reason", "root", "state_dir", "ticket")
REFUSED = 5
# rescue-kit checks a file of another user like one on a stick. That user cannot enter the directory.
NOBODY = 65534

AUDIT = re.compile(r"audits/[A-Za-z0-9][A-Za-z0-9-]{0,99}\.tar\.gz")
PLAIN_NAME = re.compile("[A-Za-z0-9_][A-Za-z0-9._-]*")
# More bytes than a node's answer can have, with the audits of all its runs.
MOST_BYTES = 1 << 28

# Room for the certificates, findings and checks of a node. Python needs 80 times as much memory for JSON.
MOST_ANSWER = 1 << 22
# Room for the requests of a whole control plane. All nodes' requests are signed together, so one must not be able to fill the input.
MOST_REQUESTS = 1 << 18
# The bytes of audits that one task takes from a node; the next task takes more. Each counts at least as a usual one.
MOST_AUDITS, USUAL_AUDIT = 1 << 24, 1 << 16
# The time that Ansible needs to show a difference grows with the cube of its size.
MOST_DIFF = 1 << 15
MOST_FILES = 10_000
MOST_DEPTH = 32
MOST_WARNINGS = 10
# `copy` decrypts a text that begins so, and a node could have an encrypted file of the inventory.
VAULT = "$ANSIBLE_VAULT"
# The longest message of a node, in characters.
MOST_SHOWN = 4000

ON_NODE = pathlib.Path(__file__).with_name("on_node.sh")
OURS = pathlib.Path(__file__).with_name("ours.sh")
# The shell ends with this status if the node has another program. rescue-kit does not have this exit code.
OTHER_PROGRAM = 90
COMPARE = "[ ! -L {path} ] && ours {path} && echo {digest}'  '{path} | sha256sum -c >/dev/null 2>&1 || {{ cat >/dev/null; exit {status}; }}; "
# And with this one if another user could exchange the program before root runs it.
OPEN_DIRECTORY = 91
CHECK_DIRECTORY = """
(umask 022; mkdir -p {parent}) 2>/dev/null
closed {parent} || {{ cat >/dev/null; exit {status}; }}
"""
UNPACK = "umask 077; dir=$(mktemp -d /run/rescue-kit.XXXXXX) && cd $dir && { tar -xf - || { rm -rf $dir; exit 1; }; } && exec sh ./on_node.sh "
# The files that came in are deleted here: they may be keys, and the login session may have ended. A user can fill /run, and a part of
# the fetched files must not pass for all.
COMMAND = """\
cd "$1/work" || exit
{words} <../stdin >../stdout 2>../stderr
status=$?
rm -rf ../stdin {files}
[ ! -d {fetched} ] || cp -R {fetched}/. . || exit
echo "$status" >../status
"""


class ActionModule(ActionBase):
    """The task `rescue_kit.node.rescue_kit`."""

    TRANSFERS_FILES = False

    def run(self, tmp=None, task_vars=None):
        result = super().run(tmp, task_vars)
        self.options = self.validate_argument_spec(ARGUMENTS)[1]
        self.host = self._task.delegate_to or task_vars["inventory_hostname"]
        refuse_facts(task_vars)
        command, flags = self.options["command"], self.options["flags"]
        # A condition of the task would put the requests of all nodes together once more, which takes seconds for hundreds.
        if self.options["stdin"] == {}:
            return {**result, "changed": False, "skipped": True}
        self.is_installed = False
        ended = self.start(command, flags, compare=self.compare())
        if command.startswith(REFUSE_UNFINISHED) and ended["rc"] == REFUSED and self.is_interrupted(flags):
            resumed = self.start("resume", {name: flags[name] for name in COMMON if name in flags})
            if resumed["rc"] or self._task.check_mode:
                # Its answer must not be taken for that of the task's command, such as requests.
                ended = {**resumed, "result": {"changed": resumed["changed"]}}
            else:
                ended = self.start(command, flags)
                ended["changed"] = True
                ended["diff"] = [*resumed["diff"], *ended["diff"]]
        ended["changed"] |= self.is_installed
        return {**result, **ended}

    def compare(self):
        """Lines of shell that end if the node does not have the program `binary`, or if others can change its directory."""
        if not self.options["binary"]:
            return ""
        file, path = pathlib.Path(self.options["binary"]), pathlib.PurePosixPath(self.options["path"])
        check = OURS.read_text() + CHECK_DIRECTORY.format(parent=shlex.quote(str(path.parent)), status=OPEN_DIRECTORY)
        try:
            return check + COMPARE.format(digest=digest_of(file), path=shlex.quote(str(path)), status=OTHER_PROGRAM)
        except OSError as error:
            raise AnsibleActionFail(f"cannot read {file}, the program for the nodes: {error.strerror}; name it with `binary`") from error

    def install(self):
        """Copies the program to the node."""
        path, program = self.options["path"], pathlib.Path(self.options["binary"]).read_bytes()
        copied = self.shell(f"{OURS.read_text()}put {shlex.quote(path)} {hashlib.sha256(program).hexdigest()}", program)
        if copied["rc"]:
            raise AnsibleActionFail(f"cannot copy the program to {path}: {last_line(copied['stderr'])}; name another place with `path`")
        self.is_installed = True

    def is_interrupted(self, flags):
        """Whether an earlier run stopped half-way."""
        listed = self.start("runs list", {name: flags[name] for name in ("root", "state_dir") if name in flags})
        return any(run["state"] == "unfinished" for run in listed.get("result", {}).get("runs", []))

    def start(self, command, flags, compare=""):
        """Runs a command of rescue-kit. Returns what the task returns."""
        is_change = command.startswith(CHANGES)
        words = [self.options["path"], *shlex.split(command), *as_words(flags), "--yes", "--no-input", "--output=json"]
        if self._task.check_mode and (is_change or command.startswith("csr ")):
            words.append("--check")
        local = {name: read_text(path) for name, path in self.options["local_files"].items()}
        files, stdin = self.options["files"] | local, self.options["stdin"]
        # The names may come from another node, and a shell deletes the files afterwards.
        if not all(PLAIN_NAME.fullmatch(name) for name in files):
            raise AnsibleActionFail("`files` has a name that is not a plain file name")
        fetched = shlex.quote(self.options["fetch"] or "")
        archive = packed({
            "on_node.sh": ON_NODE.read_text(),
            "command": COMMAND.format(words=shlex.join(words), files=shlex.join(files), fetched=fetched),
            "stdin": stdin if isinstance(stdin, str) else json.dumps(stdin),
            **{f"work/{name}": text for name, text in files.items()},
        }, unchecked=[f"work/{name}" for name in self.options["unchecked"]])
        unpack = UNPACK + shlex.join(["service" if is_change else "session", *self.wanted_audits(flags)])
        ran = self.shell(compare + unpack, archive)
        if compare and ran["rc"] == OPEN_DIRECTORY:
            raise AnsibleActionFail(f"{self.options['path']} is in no directory that only root can change; name another place with `path`")
        if compare and ran["rc"] == OTHER_PROGRAM:
            self.install()
            ran = self.shell(unpack, archive)
        left = unpacked(ran["stdout"])
        self.keep_audits(left)
        if not {"stdout", "stderr"} <= left.keys() or not left.get("status"):
            why = last_line((left.get("start") or left.get("stderr", b"")).decode(errors="replace") or ran["stderr"])
            raise AnsibleActionFail(f"got no result from rescue-kit on the node: {why}; it needs root (set `become`) and room in /run (df /run; df -i /run)")
        result = ended(command, ran["rc"], left)
        warnings = result.get("warnings", [])
        if "all-audits" not in left:
            warnings.append("an audit was not copied; make room in /run, and repeat this")
        return {**result, "warnings": [f"{self.host}: {why}" for why in warnings]}

    def keep_audits(self, left):
        """Writes the audits that came from the node. Their names come from there, too, so only names of audits count, and a node cannot
        replace an audit that is here already. After a rollback, a run has a second audit."""
        room = MOST_AUDITS
        for name, content in left.items():
            if AUDIT.fullmatch(name) and self.options["audits"] and room >= len(content):
                room -= max(len(content), USUAL_AUDIT)
                self.audits().mkdir(mode=0o700, parents=True, exist_ok=True)
                audit = self.audits() / pathlib.PurePosixPath(name).name
                if audit.exists() and audit.read_bytes() != content:
                    audit = audit.with_name(audit.name.replace(".", f".{short_digest(content)}.", 1))
                if not audit.exists():
                    # On a full disk, a part must not get the name of the audit.
                    audit.with_suffix(".new").write_bytes(content)
                    audit.with_suffix(".new").rename(audit)

    def wanted_audits(self, flags):
        """The directory of runs on the node, and the digests of the audits that are here already."""
        if not self.options["audits"] or self._task.check_mode:
            return [""]
        state = pathlib.PurePosixPath(flags.get("state_dir", "/var/lib/rescue-kit"))
        runs = pathlib.PurePosixPath(flags.get("root", "/"), str(state).lstrip("/"), "runs")
        return [str(runs), *(short_digest(file.read_bytes()) for file in self.audits().glob("*.tar.gz"))]

    def audits(self):
        """The directory of this host's audits on the controller."""
        return pathlib.Path(self.options["audits"], self.host)

    def shell(self, line, stdin=b"\n"):
        """Runs a line of shell on the node. With an empty stdin, ssh would ask for a terminal, which mixes stdout and stderr."""
        return self._low_level_execute_command(line, in_data=stdin)


def refuse_facts(variables):
    """A node chooses its facts, which override variables, also those of the connection. The playbooks of this collection clear them."""
    facts = sorted(set(variables.get("ansible_facts", {})) - {"discovered_interpreter_python"})
    if facts and "rescue_kit_who" in variables:
        raise AnsibleActionFail(f"the node has set the fact {printable(facts[0])}; run the whole playbook, which clears the facts first")
    # Other playbooks may gather facts.
    for name in facts:
        if name.startswith("rescue_kit_") or name in ("groups", "hostvars", "inventory_hostname", "play_hosts"):
            raise AnsibleActionFail(f"the node has set the fact {printable(name)}, which overrides your variable; look at the node")


def read_text(path):
    """A file of the controller as it is. The lookup `file` would decrypt a text of Ansible Vault that somebody put there."""
    try:
        return pathlib.Path(path).read_bytes().decode(errors="replace")
    except OSError as error:
        raise AnsibleActionFail(f"cannot read {path}: {error.strerror}") from error


def short_digest(content):
    """The first 16 digits of the SHA-256."""
    return hashlib.sha256(content).hexdigest()[:16]


def digest_of(file):
    """The SHA-256 of a file. It is computed once for all hosts: Ansible's own directory lives as long as the playbook runs."""
    seen = file.stat()
    kept = pathlib.Path(constants.DEFAULT_LOCAL_TMP, f"rescue-kit-{seen.st_dev}-{seen.st_ino}-{seen.st_size}-{seen.st_ctime_ns}")
    try:
        return kept.read_text()
    except FileNotFoundError:
        digest = hashlib.sha256(file.read_bytes()).hexdigest()
        # Other hosts read it at the same time.
        with tempfile.NamedTemporaryFile("w", dir=kept.parent, delete=False) as new:
            new.write(digest)
        os.replace(new.name, kept)
        return digest


def as_words(flags):
    """`{"all": True, "only": ["ca", "sa"]}` as `--all --only=ca --only=sa`."""
    words = []
    for name, value in flags.items():
        flag = f"--{name.replace('_', '-')}"
        if isinstance(value, bool):
            words += [flag] if value else []
        elif value is not None:
            words += [f"{flag}={one}" for one in (value if isinstance(value, list) else [value])]
    return words


def packed(files, unchecked):
    """An archive of texts by their names. All are root's but those that are `unchecked`."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, text in files.items():
            content = text.encode()
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode, entry.uid = len(content), 0o600, NOBODY if name in unchecked else 0
            tar.addfile(entry, io.BytesIO(content))
    return archive.getvalue()


def unpacked(text):
    """The files of a compressed archive in base64, by their names."""
    if not text.strip():
        return {}
    with gzip.open(io.BytesIO(base64.b64decode(text))) as packed_files:
        content = packed_files.read(MOST_BYTES + 1)
    if len(content) > MOST_BYTES:
        raise AnsibleActionFail(f"the node's answer is larger than {MOST_BYTES >> 20} MiB")
    # Header by header: tarfile.open would parse extended ones, of which kilobytes can cost gigabytes. The names are short and need none.
    files, at = {}, 0
    for _ in range(MOST_FILES):
        header, at = content[at:at + tarfile.BLOCKSIZE], at + tarfile.BLOCKSIZE
        if not any(header):
            return files
        try:
            entry = tarfile.TarInfo.frombuf(header, "utf-8", "replace")
        except tarfile.HeaderError as error:
            raise AnsibleActionFail(f"the node's answer is damaged: {error}; look at the node") from error
        if entry.size < 0:
            raise AnsibleActionFail("the node's answer has a file of negative size")
        if entry.type == tarfile.REGTYPE:
            files[entry.name.removeprefix("./")] = content[at:at + entry.size]
        at += entry.size + -entry.size % tarfile.BLOCKSIZE
    raise AnsibleActionFail("the node's answer has too many files; look at the node")


def last_line(text):
    """The last line that is not empty."""
    lines = text[-MOST_SHOWN:].strip().splitlines()
    return printable(lines[-1]) if lines else "it printed nothing"


def printable(text):
    """Ansible prints messages as they are, and this one is from a node. With blanks, or with letters that look like them, it could reach the
    next line, and seem to be a message of another node there."""
    return re.sub(" +", " ", re.sub("[^ -~]", "\N{REPLACEMENT CHARACTER}", text[:MOST_SHOWN])).replace(VAULT, f"?{VAULT[1:]}")


def ended(command, status, left):
    """What the task returns for a command with this exit status, which left these files."""
    if command.startswith("csr generate") and len(left["stdout"]) > MOST_REQUESTS:
        raise AnsibleActionFail(f"the node's requests are larger than {MOST_REQUESTS >> 10} KiB; do not sign them, and look at the node")
    # The signer answers for all workers.
    size = sum(len(content) for name, content in left.items() if not name.startswith("audits/"))
    if size > MOST_ANSWER and not command.startswith("csr sign"):
        raise AnsibleActionFail(f"the node's answer is larger than {MOST_ANSWER >> 20} MiB; look at the node")
    said, stderr = (left[name].decode(errors="replace") for name in ("stdout", "stderr"))
    try:
        answer = json.loads(said)
    except ValueError:
        answer = {}
    if is_deeper(answer, MOST_DEPTH) and not command.startswith("csr sign"):
        raise AnsibleActionFail("the node's answer is nested too deeply; look at the node")
    result = {
        "changed": bool(answer.get("changed")) and not command.startswith(REPORTS),
        "diff": differences(answer.get("diff")),
        "rc": status,
    }
    # The answer of `csr sign` to many nodes says which it refused.
    if status and not (status == 3 and command.startswith(REPORTS)) and not (command.startswith("csr sign") and "nodes" in answer):
        reasons = sentences(answer) or [last_line(stderr)]
        more = f" (the first of {len(reasons)} reasons)" if len(reasons) > 1 else ""
        return {**result, "failed": True, "msg": reasons[0] + more, "reasons": reasons}
    made = {name.removeprefix("work/"): content.decode(errors="replace") for name, content in left.items() if name.startswith("work/")}
    if any(text.lstrip().startswith(VAULT) for text in made.values()):
        raise AnsibleActionFail("the node has sent a text of Ansible Vault; look at the node")
    # A node that "works, but" succeeds, and nobody would read why.
    if not status and (reasons := left_to_do(command, answer) + sentences(answer)):
        more = [f"and {len(reasons) - MOST_WARNINGS} more; on the node: rescue-kit verify"] if len(reasons) > MOST_WARNINGS else []
        result["warnings"] = reasons[:MOST_WARNINGS] + more
    return {**result, "failed": False, "files": made, "result": answer, "stderr": stderr}


def is_deeper(value, most):
    """Whether a value has more levels. Ansible would fail with it later, in a task that all nodes share."""
    inside = value.values() if isinstance(value, dict) else value if isinstance(value, list) else []
    return any(most == 0 or is_deeper(one, most - 1) for one in inside)


def differences(diff):
    """The certificates before and after, as `--diff` shows them."""
    if not diff or diff["before"] == diff["after"] or len(json.dumps(diff)) > MOST_DIFF:
        return []
    sides = {side: {cert["id"]: cert for cert in diff[side]} for side in ("before", "after")}
    return [{**all_printable(sides), "before_header": "certificates", "after_header": "certificates"}]


def all_printable(value):
    """A value in which every text and key is printable."""
    if isinstance(value, dict):
        return {all_printable(key): all_printable(one) for key, one in value.items()}
    if isinstance(value, list):
        return [all_printable(one) for one in value]
    return printable(value) if isinstance(value, str) else value


def left_to_do(command, answer):
    """Whom the former CA still lets in after `drop`."""
    steps = answer.get("next", []) if command.startswith("ca rotate drop") else []
    return [printable(f"{one['consumer']}: {one['why']} {one['command'] or ''}".strip()) for one in steps]


def sentences(answer):
    """Each cause of a failure, with its remedy."""
    error = answer.get("error")
    if error:
        whole = {"text": ": ".join([error["text"], *error["causes"]]), "hint": "; ".join(error["hints"])}
        found = error["refusals"] or [whole]
    else:
        found = (answer.get("verdict") or {}).get("reasons", [])
    return [printable(f"{one['text']}; {one['hint']}".removesuffix("; ")) for one in found]
