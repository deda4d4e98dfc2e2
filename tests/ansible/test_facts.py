"""A node chooses its facts, which Ansible may have cached."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest

COLLECTION = pathlib.Path(__file__).parents[2] / "ansible"
REMEMBER = "[{hosts: all, gather_facts: false, tasks: [{set_fact: {rescue_kit_binary: /chosen, cacheable: true}}]}]"
SIGN = "[{hosts: workers, gather_facts: false, vars: %s, tasks: [{import_tasks: tasks/certify.yml}]}]"
EXPORT = """
- hosts: all
  gather_facts: false
  tasks:
    - set_fact: {rescue_kit_exported: {files: {ca.crt: "{{ inventory_hostname }}", etcd-ca.crt: "{{ inventory_hostname }}"}}}
    - set_fact: {rescue_kit_exported: {files: {etcd-ca.crt: e1, "etcd- x": "", "etcd-x.crt\\n": ""}}}
      when: inventory_hostname == 'e1' and odd is defined
    - debug: {msg: "{{ rescue_kit_cas | length }} files"}
    - debug: {msg: "unchecked: {{ rescue_kit_unchecked_cas | join(' ') }}."}
    - debug: {msg: "signer {{ rescue_kit_first }}, ca of {{ rescue_kit_cas['ca.crt'] }}, etcd-ca of {{ rescue_kit_cas['etcd-ca.crt'] }}"}
"""
FORMER = """
- hosts: all
  gather_facts: false
  vars:
    ca: {id: ca, external: false, signing: {pin: new, leaves: [kubelet-client]}, other: []}
    etcd: {id: etcd-ca, external: false, signing: {pin: "{{ inventory_hostname }}", leaves: [etcd-peer]}, other: [{pin: e1, leaves: []}]}
  tasks:
    - set_fact: {rescue_kit_state: {result: {authorities: ["{{ ca }}", "{{ etcd }}"]}}}
    - debug: {msg: "{{ inventory_hostname }} lags with: {{ rescue_kit_of_dropped_cas | join(' ') }}."}
"""
ONLY_ETCD = """
- hosts: e1
  gather_facts: false
  tasks:
    - set_fact: {rescue_kit_exported: {files: {etcd-ca.crt: e1}}}
- hosts: "{{ asked | default('all') }}"
  gather_facts: false
  tasks:
    - debug: {msg: "takes them: {{ rescue_kit_takes_cas }}, unchecked: {{ rescue_kit_unchecked_cas | join(' ') }}."}
"""


class Names(unittest.TestCase):
    def test_a_node_does_not_choose_a_name_that_gets_the_tasks_of_another(self):
        for name, refusal in (
            ("cp1", "is in control_planes and in workers"),
            ("localhost", "give localhost another name"),
            ("cp1.yml", "give cp1.yml another name"),
            ("w1 rescue_kit_node=0x65", "the rescue_kit_node of w1 is"),
            ("w1\nw2 rescue_kit_node=w1", "the rescue_kit_node of w2 is"),
            ("w1 rescue_kit_node=cp1", "the rescue_kit_node of w1 is"),
            ("w1 rescue_kit_signer=w1", "rescue_kit_signer must be in control_planes"),
        ):
            with self.subTest(name), tempfile.TemporaryDirectory() as home:
                pathlib.Path(home, "hosts.ini").write_text(f"[control_planes]\ncp1\n[workers]\n{name}\n")
                words = ["ansible-playbook", "-i", "hosts.ini", COLLECTION.resolve() / "playbooks/forget_facts.yml"]
                settings = {"HOME": home, "LC_ALL": "C.UTF-8", "PATH": os.environ["PATH"]}
                ran = subprocess.run(words, cwd=home, env=settings, input="", capture_output=True, text=True, check=False)
                self.assertEqual(ran.returncode, 2, ran.stdout)
                self.assertIn(refusal, ran.stdout)


class Rotation(unittest.TestCase):
    def test_a_rotation_changes_no_host_without_a_ca_of_this_cluster(self):
        def cas(signing, *other):
            own = {"id": "ca", "signing": {"pin": signing}, "other": [{"pin": pin} for pin in other]}
            return {"result": {"authorities": [own, {"id": "etcd-ca", "signing": {"pin": "shared"}, "other": []}]}}

        for own, is_refused in ((cas("other"), True), (cas("old"), False), (cas("first", "new"), False)):
            with self.subTest(own):
                known = {"rescue_kit_state": own, "rescue_kit_keys": {**cas("new", "old"), "files": {}}}
                said = self.trust("Require that every node has a CA of this cluster", known)
                self.assertIn("has no CA in common with cp1" if is_refused else "there are no new keys on cp1", said)

    def test_a_rotation_says_why_it_cannot_read_the_new_keys(self):
        said = self.trust("Read the new keys", {"rescue_kit_binary": "/missing"})
        self.assertIn("cp1: cannot read /missing", said)
        self.assertNotIn("Require that every node has a CA", said)

    def test_a_repeated_begin_names_the_next_phase_and_no_key(self):
        known = {"rescue_kit_phase": "begin", "rescue_kit_keys": {"files": {"ca.crt": "public", "ca.key": "closed"}}}
        said = self.trust("Require that there are no new keys yet", known)
        self.assertIn("has new keys already (ca.crt): if they are of this rotation, go on with the phase `trust`", said)
        self.assertNotIn("closed", said)
        self.assertNotIn("Create the new keys", said)

    def trust(self, task, known):
        """What the phase `trust` prints from this task on."""
        with tempfile.TemporaryDirectory() as home:
            shutil.copytree(COLLECTION, f"{home}/ansible_collections/rescue_kit/node")
            pathlib.Path(home, "hosts.ini").write_text("[control_planes]\ncp1 ansible_connection=local\n[workers]\n[given_up]\n")
            known = {"rescue_kit_rotate": "ca", "rescue_kit_phase": "trust", **known}
            words = ["ansible-playbook", "-i", "hosts.ini", "-e", json.dumps(known), "rescue_kit.node.rotate", f"--start-at-task={task}"]
            settings = {"ANSIBLE_COLLECTIONS_PATH": home, "HOME": home, "LC_ALL": "C.UTF-8", "PATH": os.environ["PATH"]}
            return subprocess.run(words, cwd=home, env=settings, input="", capture_output=True, text=True, check=False).stdout


class EtcdMachines(unittest.TestCase):
    HOSTS = "[etcd_only]\ne1\n[control_planes]\ne1\ncp1\n[all:vars]\nansible_connection=local\n"

    def play(self, *words):
        with tempfile.TemporaryDirectory() as home:
            shutil.copytree(COLLECTION, f"{home}/ansible_collections/rescue_kit/node")
            pathlib.Path(home, "hosts.ini").write_text(self.HOSTS)
            pathlib.Path(home, "ansible_collections/rescue_kit/node/playbooks/export.yml").write_text(EXPORT)
            pathlib.Path(home, "ansible_collections/rescue_kit/node/playbooks/former.yml").write_text(FORMER)
            pathlib.Path(home, "ansible_collections/rescue_kit/node/playbooks/only_etcd.yml").write_text(ONLY_ETCD)
            settings = {"ANSIBLE_COLLECTIONS_PATH": home, "HOME": home, "LC_ALL": "C.UTF-8", "PATH": os.environ["PATH"]}
            words = ["ansible-playbook", "-i", "hosts.ini", *words]
            return subprocess.run(words, cwd=home, env=settings, input="", capture_output=True, text=True, check=False).stdout

    def test_a_rotation_does_not_begin_with_one(self):
        said = self.play("rescue_kit.node.rotate", "-e", "rescue_kit_rotate=ca rescue_kit_phase=begin")
        self.assertIn("the hosts in etcd_only would get all new keys", said)
        self.assertNotIn("Look at the CAs", said)

    def test_a_certificate_of_etcds_former_ca_counts_before_drop(self):
        said = self.play("rescue_kit.node.former")
        self.assertIn("e1 lags with: etcd-peer.", said)
        self.assertIn("cp1 lags with: .", said)

    def test_one_neither_signs_nor_chooses_the_ca_of_the_cluster(self):
        self.assertIn("signer cp1, ca of cp1, etcd-ca of cp1", self.play("rescue_kit.node.export"))

    def test_what_only_one_says_is_unchecked(self):
        self.assertIn("unchecked: etcd-ca.crt.", self.play("rescue_kit.node.only_etcd"))
        self.assertIn("unchecked: .", self.play("rescue_kit.node.export"))

    def test_one_does_not_replace_the_cas_that_the_operator_names(self):
        self.assertIn("takes them: True", self.play("rescue_kit.node.only_etcd"))
        self.assertIn("takes them: False", self.play("rescue_kit.node.only_etcd", "-e", '{"rescue_kit_flags": {"ca_from": "/root/cas"}}'))

    def test_one_that_is_left_out_says_nothing(self):
        self.assertIn("takes them: False", self.play("rescue_kit.node.only_etcd", "-e", "asked=cp1"))

    def test_one_sends_no_name_that_other_nodes_refuse(self):
        self.assertIn('"2 files"', self.play("rescue_kit.node.export", "-e", "odd=yes"))


class SilentEtcdMachine(unittest.TestCase):
    def test_it_fails_in_time_and_is_named(self):
        for book in ("plan", "rescue"):
            with self.subTest(book), tempfile.TemporaryDirectory() as home:
                shutil.copytree(COLLECTION, f"{home}/ansible_collections/rescue_kit/node")
                os.mkfifo(f"{home}/silence")
                pathlib.Path(home, "ssh").write_text(f"#!/bin/sh\nexec cat {home}/silence 2>/dev/null\n")
                pathlib.Path(home, "ssh").chmod(0o755)
                hosts = f"[etcd_only]\ne1\n[control_planes]\ne1 ansible_ssh_executable={home}/ssh\ncp1\n[workers]\n[given_up]\n"
                pathlib.Path(home, "hosts.ini").write_text(hosts)
                settings = {"ANSIBLE_COLLECTIONS_PATH": home, "HOME": home, "LC_ALL": "C.UTF-8", "PATH": os.environ["PATH"], "PWD": home}
                settings |= {"RESCUE_KIT_OPERATOR": "A. Operator", "RESCUE_KIT_TICKET": "CHG-1"}
                words = ["ansible-playbook", "-i", "hosts.ini", "--limit", "e1", "-e", f"rescue_kit_timeout=1 rescue_kit_binary={__file__}"]
                with open(f"{home}/silence", "r+b", buffering=0), open(f"{home}/said", "w", encoding="utf-8") as said:
                    subprocess.run([*words, f"rescue_kit.node.{book}"], cwd=home, env=settings, input=b"", stdout=said, timeout=120, check=False)
                self.assertRegex(pathlib.Path(home, "said").read_text(), r"\[e1\]: FAILED.*Timed out")


class Signer(unittest.TestCase):
    def test_its_own_program_signs_and_is_checked(self):
        self.assertIn("/tmp/of-cp1 is in no directory that only root can change", self.sign("{}"))

    def test_the_path_of_a_play_counts_for_it_too(self):
        self.assertIn("/tmp/of-play is in no directory", self.sign("{rescue_kit_path: /tmp/of-play}"))

    def sign(self, variables):
        with tempfile.TemporaryDirectory() as home:
            shutil.copytree(COLLECTION, f"{home}/ansible_collections/rescue_kit/node")
            pathlib.Path(home, "ansible_collections/rescue_kit/node/playbooks/sign.yml").write_text(SIGN % variables)
            signer = f"cp1 ansible_connection=local rescue_kit_binary={__file__} rescue_kit_path=/tmp/of-cp1"
            pathlib.Path(home, "hosts.ini").write_text(f"[control_planes]\n{signer}\n[workers]\nw1 rescue_kit_path=/opt/of-w1\n")
            settings = {"ANSIBLE_COLLECTIONS_PATH": home, "HOME": home, "LC_ALL": "C.UTF-8", "PATH": os.environ["PATH"]}
            asked = '{"rescue_kit_requested": {"result": {"files": {"a.csr": ""}}}}'
            words = ["ansible-playbook", "-i", "hosts.ini", "-e", asked, "--start-at-task=Sign the requests", "rescue_kit.node.sign"]
            return subprocess.run(words, cwd=home, env=settings, input="", capture_output=True, text=True, check=False).stdout


class CachedFacts(unittest.TestCase):
    def test_a_node_does_not_choose_the_file_that_it_gets(self):
        with tempfile.TemporaryDirectory() as home:
            shutil.copytree(COLLECTION, f"{home}/ansible_collections/rescue_kit/node")
            pathlib.Path(home, "remember.yml").write_text(REMEMBER)
            hosts = "[control_planes]\ncp1 ansible_connection=local rescue_kit_binary=/named\n[workers]\n[given_up]\n"
            pathlib.Path(home, "hosts.ini").write_text(hosts)
            settings = {
                "ANSIBLE_CACHE_PLUGIN": "jsonfile",
                "ANSIBLE_CACHE_PLUGIN_CONNECTION": f"{home}/facts",
                "ANSIBLE_COLLECTIONS_PATH": home,
                "HOME": home,
                "LC_ALL": "C.UTF-8",
                "PATH": os.environ["PATH"],
                "PWD": home,
                "RESCUE_KIT_OPERATOR": "A. Operator",
                "RESCUE_KIT_TICKET": "CHG-1",
            }

            def play(*book):
                words = ["ansible-playbook", "-v", "-i", "hosts.ini", "-e", "rescue_kit_rotate=ca rescue_kit_phase=begin", *book]
                return subprocess.run(words, cwd=home, env=settings, input="", capture_output=True, text=True, check=False).stdout

            for book in ("plan", "report", "rescue", "rotate"):
                with self.subTest(book):
                    self.assertIn("/chosen", play("remember.yml"))
                    self.assertIn("cannot read /named", play(f"rescue_kit.node.{book}"))
            play("remember.yml")
            self.assertIn("has set the fact rescue_kit_binary", play("rescue_kit.node.plan", "--skip-tags=always"))
            pathlib.Path(home, "remember.yml").write_text(REMEMBER.replace("rescue_kit_binary", "ansible_control_path"))
            play("remember.yml", "--flush-cache")
            self.assertIn("has set the fact control_path", play("rescue_kit.node.plan", "--skip-tags=always"))
            pathlib.Path(home, "remember.yml").write_text(REMEMBER.replace("rescue_kit_binary: /chosen", "ansible_facts_modules: [setup]"))
            play("remember.yml")
            self.assertIn("without_start_at_task", play("rescue_kit.node.rescue", "--start-at-task=Request*"))
