"""What the action plugin takes from a node, which may be hostile."""

import base64
import gzip
import os
import pathlib
import subprocess
import tarfile
import tempfile
import unittest
from unittest import mock

import rescue_kit
from ansible.errors import AnsibleActionFail
from ansible.parsing.vault import is_encrypted


def answer(script):
    """The archive of a directory, in which this script made the files."""
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["sh", "-euc", script], cwd=directory, check=True)
        return base64.b64encode(subprocess.run(["tar", "-czSf", "-", "."], cwd=directory, check=True, capture_output=True).stdout)


class AnswersOfNodes(unittest.TestCase):
    def test_sparse_files_are_left_out(self):
        left = rescue_kit.unpacked(answer("echo {} >stdout; truncate --size 1T work"))
        self.assertEqual(left, {"stdout": b"{}\n"})

    def test_an_unchecked_file_is_not_roots(self):
        archive = rescue_kit.packed({"ca.crt": "", "etcd-ca.crt": ""}, ["etcd-ca.crt"])
        listed = subprocess.run(["tar", "-tvf", "-", "--numeric-owner"], input=archive, check=True, capture_output=True).stdout
        self.assertEqual([line.split()[1] for line in listed.splitlines()], [b"0/0", b"65534/0"])

    def test_a_file_of_negative_size_is_refused(self):
        entry = tarfile.TarInfo("stdout")
        entry.size = -512
        archive = gzip.compress(entry.tobuf(tarfile.GNU_FORMAT) + bytes(1024))
        with self.assertRaisesRegex(AnsibleActionFail, "negative size"):
            rescue_kit.unpacked(base64.b64encode(archive))

    def test_extended_headers_are_not_read(self):
        for headers in ({"size": "10000"}, {"GNU.sparse.map": "no number"}, {"path": "other"}):
            first = tarfile.TarInfo.create_pax_global_header(headers)
            archive = gzip.compress(first + b"".join(tarfile.TarInfo(name).tobuf() for name in "ab") + bytes(12000))
            self.assertEqual(rescue_kit.unpacked(base64.b64encode(archive)), {"a": b"", "b": b""})

    def test_countless_files_are_refused(self):
        with self.assertRaisesRegex(AnsibleActionFail, "too many files"):
            rescue_kit.unpacked(base64.b64encode(gzip.compress(tarfile.TarInfo("a").tobuf() * 10_001)))

    def test_facts_override_no_variable_of_another_playbook(self):
        rescue_kit.refuse_facts({"ansible_facts": {"distribution": "Debian"}})
        with self.assertRaisesRegex(AnsibleActionFail, "has set the fact rescue_kit_binary"):
            rescue_kit.refuse_facts({"ansible_facts": {"rescue_kit_binary": "/etc/shadow"}})

    def test_only_the_signer_answers_for_several_nodes(self):
        self.assertTrue(rescue_kit.ended("resume", 1, {"stdout": b'{"nodes": {}}', "stderr": b""})["failed"])

    def test_what_keeps_a_working_node_from_being_well_is_a_warning(self):
        said = b'{"verdict": {"reasons": [{"text": "still trusts a CA", "hint": "drop it"}]}}'
        self.assertEqual(rescue_kit.ended("verify", 0, {"stdout": said, "stderr": b""})["warnings"], ["still trusts a CA; drop it"])
        self.assertNotIn("warnings", rescue_kit.ended("run", 0, {"stdout": b'{"verdict": null}', "stderr": b""}))

    def test_a_diff_reaches_no_other_line(self):
        shown = rescue_kit.differences({"before": [], "after": [{"id": "a   b", "names": ["c   fatal: [cp1]"]}]})
        self.assertEqual(shown[0]["after"], {"a b": {"id": "a b", "names": ["c fatal: [cp1]"]}})

    def test_links_are_left_out(self):
        self.assertEqual(rescue_kit.unpacked(answer("ln -s /etc/shadow stdout")), {})

    def test_a_large_answer_is_refused_before_it_is_unpacked(self):
        with mock.patch.object(rescue_kit, "MOST_BYTES", 1 << 20), self.assertRaisesRegex(AnsibleActionFail, "larger than 1 MiB"):
            rescue_kit.unpacked(answer("head -c 2000000 /dev/zero >stdout"))

    def test_a_node_cannot_fill_the_input_of_the_signer(self):
        left = {"stdout": b" " * 1_000_000, "stderr": b""}
        with self.assertRaisesRegex(AnsibleActionFail, "larger than 256 KiB"):
            rescue_kit.ended("csr generate --out -", 0, left)

    def test_a_node_cannot_fill_the_memory_of_ansible(self):
        left = {"stdout": b"[" + b"{}," * 2_000_000 + b"{}]", "stderr": b""}
        with self.assertRaisesRegex(AnsibleActionFail, "larger than 4 MiB"):
            rescue_kit.ended("verify", 0, left)

    def test_a_deep_answer_fails_the_task_of_its_own_node(self):
        left = {"stdout": b'{"manifest":' + b"[" * 200 + b"]" * 200 + b"}", "stderr": b""}
        with self.assertRaisesRegex(AnsibleActionFail, "nested too deeply"):
            rescue_kit.ended("csr generate --out -", 0, left)
        self.assertFalse(rescue_kit.ended("csr sign -", 0, left)["failed"])

    def test_keys_do_not_come_back_from_a_command_that_did_not_end(self):
        with tempfile.TemporaryDirectory() as directory:
            prepare = f"mkdir -p in/work; cd in; echo key | tee stdin >work/ca.key; echo : >command; exec sh {rescue_kit.ON_NODE.resolve()} session ''"
            ran = subprocess.run(["sh", "-ec", prepare], cwd=directory, check=False, capture_output=True)
        self.assertEqual((ran.returncode, set(rescue_kit.unpacked(ran.stdout))), (1, {"all-audits", "command", "start"}))

    def test_only_new_audits_are_written(self):
        with tempfile.TemporaryDirectory() as audits:
            pathlib.Path(audits, "known.tar.gz").write_text("first")
            action = mock.Mock(options={"audits": audits}, audits=lambda: pathlib.Path(audits))
            names = ("audits/known.tar.gz", "audits/new.tar.gz", "audits/other", "audits/../x.tar.gz", "work/y.tar.gz")
            rescue_kit.ActionModule.keep_audits(action, dict.fromkeys(names, b"second"))
            written = {file.name: file.read_text() for file in pathlib.Path(audits).iterdir()}
        self.assertEqual(written, {"known.tar.gz": "first", "known.16367aacb67a4a01.tar.gz": "second", "new.tar.gz": "second"})

    def test_a_node_cannot_write_countless_audits(self):
        with tempfile.TemporaryDirectory() as audits:
            action = mock.Mock(options={"audits": audits}, audits=lambda: pathlib.Path(audits))
            rescue_kit.ActionModule.keep_audits(action, {f"audits/{number}.tar.gz": b"x" for number in range(1000)})
            self.assertEqual(len(list(pathlib.Path(audits).iterdir())), 256)

    def test_the_signer_can_answer_for_thousands_of_workers(self):
        left = {"stdout": b'{"nodes": {}}' + b" " * 5_000_000, "stderr": b""}
        self.assertFalse(rescue_kit.ended("csr sign -", 5, left)["failed"])

    def test_the_program_is_not_taken_from_a_directory_for_all(self):
        with tempfile.TemporaryDirectory(dir="/run") as directory:
            action = mock.Mock(options={"binary": __file__, "path": f"{directory}/rescue-kit"})
            lines = rescue_kit.ActionModule.compare(action)
            for mode, status in [(0o755, rescue_kit.OTHER_PROGRAM), (0o1777, rescue_kit.OPEN_DIRECTORY)]:
                pathlib.Path(directory).chmod(mode)
                self.assertEqual(subprocess.run(["sh", "-c", lines], input=b"", capture_output=True, check=False).returncode, status)

    def test_links_do_not_hide_who_can_exchange_the_program(self):
        with tempfile.TemporaryDirectory(dir="/run") as directory:
            top = pathlib.Path(directory)
            for name in ["middle", "real"]:
                (top / name).mkdir(0o755)
            (top / "first").symlink_to("second/")
            (top / "second").symlink_to(top / "middle/third")
            (top / "middle/third").symlink_to("../real")
            lines = rescue_kit.ActionModule.compare(mock.Mock(options={"binary": __file__, "path": top / "first/rescue-kit"}))
            for owner, status in [(0, rescue_kit.OTHER_PROGRAM), (1000, rescue_kit.OPEN_DIRECTORY)]:
                os.chown(top / "middle", owner, 0)
                self.assertEqual(subprocess.run(["sh", "-c", lines], input=b"", capture_output=True, check=False).returncode, status)

    def test_a_program_that_others_can_change_is_replaced(self):
        with tempfile.TemporaryDirectory(dir="/run") as directory:
            program = pathlib.Path(directory, "rescue-kit")
            program.write_text("the same")
            lines = rescue_kit.ActionModule.compare(mock.Mock(options={"binary": program, "path": program}))
            for mode, status in [(0o755, 0), (0o757, rescue_kit.OTHER_PROGRAM)]:
                program.chmod(mode)
                self.assertEqual(subprocess.run(["sh", "-c", lines], input=b"", check=False).returncode, status)

    def test_a_link_to_a_directory_is_replaced_by_the_program(self):
        with tempfile.TemporaryDirectory() as directory:
            program, his = pathlib.Path(directory, "rescue-kit"), pathlib.Path(directory, "his")
            his.mkdir()
            program.symlink_to(his)

            def shell(line, stdin):
                return {"rc": subprocess.run(["sh", "-c", line], input=stdin, check=False).returncode}

            rescue_kit.ActionModule.install(mock.Mock(options={"binary": __file__, "path": str(program)}, shell=shell))
            self.assertEqual((program.is_symlink(), program.read_bytes()), (False, pathlib.Path(__file__).read_bytes()))
            self.assertEqual(list(his.iterdir()), [])

    def test_a_part_of_the_program_replaces_none(self):
        with tempfile.TemporaryDirectory() as directory:
            program = pathlib.Path(directory, "rescue-kit")
            program.write_text("whole")

            def shell(line, stdin):
                ran = subprocess.run(["sh", "-c", line], input=stdin[:-1], check=False, capture_output=True)
                return {"rc": ran.returncode, "stderr": ran.stderr.decode()}

            with self.assertRaisesRegex(AnsibleActionFail, "arrived damaged"):
                rescue_kit.ActionModule.install(mock.Mock(options={"binary": __file__, "path": str(program)}, shell=shell))
            self.assertEqual([file.read_text() for file in program.parent.iterdir()], ["whole"])

    def test_what_drop_leaves_open_is_shown(self):
        left = {"stdout": b'{"next": [{"consumer": "ca", "why": "watches go on:", "command": "restart"}]}', "stderr": b""}
        self.assertEqual(rescue_kit.ended("ca rotate drop", 0, left)["warnings"], ["ca: watches go on: restart"])

    def test_no_text_of_a_node_is_one_of_ansible_vault(self):
        text = "$ANSIBLE_VAULT;1.1;AES256\n6162"
        with self.assertRaisesRegex(AnsibleActionFail, "Ansible Vault"):
            rescue_kit.ended("plan", 0, {"stdout": b"{}", "stderr": b"", "work/plan.json": text.encode()})
        self.assertFalse(any(is_encrypted(rescue_kit.printable(one)) for one in (text, f"${text}")))

    def test_messages_are_not_padded(self):
        self.assertEqual(rescue_kit.printable("ok" + " " * 200 + "\u2800cp1"), "ok \N{REPLACEMENT CHARACTER}cp1")

    def test_messages_have_no_escape_sequences(self):
        self.assertEqual(rescue_kit.last_line("first\nno \x1b[2J memory\n"), "no \N{REPLACEMENT CHARACTER}[2J memory")


if __name__ == "__main__":
    unittest.main()
