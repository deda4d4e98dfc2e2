"""A task on a node whose /run a user has nearly filled."""

import pathlib
import subprocess
import tempfile
import unittest
from unittest import mock

import rescue_kit
from ansible.errors import AnsibleActionFail

SMALL_RUN = 'mount -t tmpfs -o size=256k none /run; (eval "$0"); status=$?; ls /run >"$1"; exit $status'
LARGE = "x" * 300_000


class NearlyFullRun(unittest.TestCase):
    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def shell(self, line, stdin):
        ran = subprocess.run(["unshare", "--mount", "sh", "-c", SMALL_RUN, line, self.top / "left"], input=stdin, capture_output=True, check=False)
        self.assertEqual((self.top / "left").read_text(), "", "keys may be left in /run")
        return {"rc": ran.returncode, "stdout": ran.stdout.decode(), "stderr": ran.stderr.decode()}

    def task(self, **options):
        """What a task returns whose program only succeeds."""
        action = object.__new__(rescue_kit.ActionModule)
        usual = {name: argument.get("default") for name, argument in rescue_kit.ARGUMENTS.items()}
        action.options = usual | {"path": "true"} | options
        action.host, action.shell, action._task = "cp1", self.shell, mock.Mock(check_mode=False)
        return action.start("verify", {"root": str(self.top)})

    def test_a_part_of_the_new_keys_does_not_pass_for_all(self):
        new = self.top / "new"
        new.mkdir()
        (new / "ca.key").write_text("key")
        self.assertEqual(self.task(fetch=str(new))["files"], {"ca.key": "key"})
        (new / "etcd-ca.key").write_text(LARGE)
        with self.assertRaisesRegex(AnsibleActionFail, "room in /run"):
            self.task(fetch=str(new))

    def test_keys_that_did_not_all_arrive_are_deleted(self):
        with self.assertRaisesRegex(AnsibleActionFail, "room in /run"):
            self.task(files={"ca.key": "key", "etcd-ca.key": LARGE})

    def test_a_part_of_an_audit_is_not_kept(self):
        for run, content in {"first": "whole", "second": LARGE}.items():
            (self.top / "var/lib/rescue-kit/runs" / run).mkdir(parents=True)
            (self.top / "var/lib/rescue-kit/runs" / run / "audit.tar.gz").write_text(content)
        self.assertIn("an audit was not copied", self.task(audits=str(self.top / "audits"))["warnings"][0])
        self.assertEqual([audit.name for audit in (self.top / "audits/cp1").iterdir()], ["first.tar.gz"])
