"""What the action plugin takes from a node, which may be hostile."""

import base64
import gzip
import pathlib
import subprocess
import tarfile
import tempfile
import unittest
from unittest import mock

import rescue_kit
from ansible.errors import AnsibleActionFail


def answer(script):
    """The archive of a directory, in which this script made the files."""
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["sh", "-euc", script], cwd=directory, check=True)
        return base64.b64encode(subprocess.run(["tar", "-czSf", "-", "."], cwd=directory, check=True, capture_output=True).stdout)


class AnswersOfNodes(unittest.TestCase):
    def test_sparse_files_are_left_out(self):
        left = rescue_kit.unpacked(answer("echo {} >stdout; truncate --size 1T work"))
        self.assertEqual(left, {"stdout": b"{}\n"})

    def test_a_file_of_negative_size_is_refused(self):
        entry = tarfile.TarInfo("stdout")
        entry.size = -512
        archive = gzip.compress(entry.tobuf(tarfile.GNU_FORMAT) + bytes(1024))
        with self.assertRaisesRegex(AnsibleActionFail, "negative size"):
            rescue_kit.unpacked(base64.b64encode(archive))

    def test_files_that_overlap_are_refused(self):
        size = tarfile.TarInfo.create_pax_global_header({"size": "10000"})
        archive = gzip.compress(size + b"".join(tarfile.TarInfo(name).tobuf() for name in "abc") + bytes(12000))
        with self.assertRaisesRegex(AnsibleActionFail, "overlap"):
            rescue_kit.unpacked(base64.b64encode(archive))

    def test_countless_global_headers_are_refused(self):
        headers = tarfile.TarInfo.create_pax_global_header({str(number): "" for number in range(100)})
        archive = gzip.compress(headers + tarfile.TarInfo("stdout").tobuf() + bytes(1024))
        with self.assertRaisesRegex(AnsibleActionFail, "too many files or headers"):
            rescue_kit.unpacked(base64.b64encode(archive))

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

    def test_messages_have_no_escape_sequences(self):
        self.assertEqual(rescue_kit.last_line("first\nno \x1b[2J memory\n"), "no \N{REPLACEMENT CHARACTER}[2J memory")


if __name__ == "__main__":
    unittest.main()
