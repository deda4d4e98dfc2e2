"""Ansible and nodes.sh start a program only from a directory that no other user can change."""

import pathlib
import subprocess
import tempfile
import unittest

OURS = pathlib.Path(__file__).parents[2] / "ansible/plugins/action/ours.sh"
OTHER_LS = 'ls() { if [ "$1" = --version ]; then echo "ls (uutils coreutils)"; else command ls "$@"; fi; }'


class Directories(unittest.TestCase):
    def test_only_an_ls_that_shows_acls_is_believed(self):
        with tempfile.TemporaryDirectory() as home:
            for mode, prepare, is_ours in (("755", OTHER_LS, True), ("775", ":", True), ("775", OTHER_LS, False)):
                script = f'. "$0"; {prepare}; mkdir -p bin; chmod {mode} bin; ours bin'
                ran = subprocess.run(["sh", "-c", script, OURS], cwd=home, check=False)
                self.assertEqual(ran.returncode == 0, is_ours, script)
