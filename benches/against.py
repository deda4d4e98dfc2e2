"""`scripts/bench --against BINARY`: times each command that works on files with two binaries, alternately."""

import os
import shlex
import shutil
import statistics
import subprocess
import time
from pathlib import Path

MOST = 1.1
GROUPS = ("audit", "backup", "ca", "csr", "kit", "kubeconfig", "profile", "runs")
RUN = "run --yes"
PKI = "root/etc/kubernetes/pki"
SIGN = f"csr sign cp1 --profile kubeadm --ca-cert {PKI}/ca.crt --ca-key {PKI}/ca.key"
REQUEST = "csr generate --only apiserver,admin.conf,scheduler.conf --out cp1"
AUDIT = "root/var/lib/rescue-kit/runs/*/audit.tar.gz"
BACKUP = "root/var/lib/rescue-kit/backups/*"


def rotation(what):
    phases = [f"{what} rotate begin --out new --yes"]
    phases += [f"{what} rotate {phase} --from new --yes" for phase in ("trust", "sign", "drop")]
    return [("fresh", phases[:end + 1]) for end in range(len(phases))]


# The tree of the lab's case p256, and command lines. The last is timed; those before it prepare the files.
CASES = [
    ("expired", ["inspect"]),
    ("expired", ["inspect --output json"]),
    ("expired", ["plan"]),
    ("expired", [RUN]),
    # With its state inside, a copy needs `--sha256`, which earlier builds do not know.
    ("expired", ["plan --out plan.json --state-dir HERE/state", "apply plan.json --yes --state-dir HERE/state"]),
    ("expired", [RUN, "rollback --yes"]),
    ("expired", [RUN, "verify"]),
    ("expired", [RUN, "runs list"]),
    ("expired", [RUN, "runs prune --keep 0 --yes"]),
    ("expired", ["backup create"]),
    ("expired", ["backup create", "backup list"]),
    ("expired", ["backup create", f"backup verify {BACKUP}"]),
    ("expired", ["backup create", RUN, f"backup restore {BACKUP} --yes"]),
    ("fresh", ["ca renew ca --yes"]),
    ("fresh", ["ca export --out ca"]),
    ("fresh", [f"ca bundle {PKI}/ca.crt --out bundle.crt"]),
    *rotation("ca"),
    *rotation("sa"),
    ("expired", [REQUEST]),
    ("expired", [REQUEST, SIGN]),
    ("expired", [REQUEST, SIGN, "csr install cp1 --yes"]),
    ("fresh", ["kubeconfig list"]),
    ("fresh", ["kubeconfig user --client-name jane --out jane.conf --yes"]),
    ("expired", [RUN, f"audit verify {AUDIT}"]),
    *[("expired", [RUN, f"audit {verb}"]) for verb in ("show", "report", "export")],
    ("fresh", ["profile detect"]),
    ("fresh", ["profile show kubeadm"]),
    ("fresh", ["handover --out handover"]),
    ("fresh", ["kit build --out kit"]),
    ("fresh", ["kit build --out kit", "kit verify kit"]),
    ("fresh", ["explain RK0101"]),
    ("fresh", ["runbook"]),
]


def measure(binaries, lab, work, rounds):
    """Returns a row of the table for each command: the median of the ratios of its pairs."""
    rows = []
    for tree, lines in CASES:
        name = name_of(lines[-1])
        here = work / "here"
        prepared = [prepare(binary, lab / "trees/p256" / tree, lines[:-1], here, work / str(index))
                    for index, binary in enumerate(binaries)]
        pairs = []
        for number in range(rounds):
            # The second of a pair may find warmer caches.
            order = (0, 1) if number % 2 else (1, 0)
            seen = {index: timed(binaries[index], prepared[index], lines[-1], here) for index in order}
            pairs.append((seen[0], seen[1]))
        ratio = statistics.median(new / old for new, old in pairs)
        new, old = (statistics.median(times) * 1000 for times in zip(*pairs))
        rows.append((f"`{name}`", f"<= {MOST} x", f"{ratio:.2f} x ({new:.1f} ms / {old:.1f} ms)", ratio <= MOST))
    return rows


def name_of(line):
    """The command without its arguments."""
    words = line.split()
    count = 3 if "rotate" in words or "json" in words else 2 if words[0] in GROUPS else 1
    return " ".join(words[:count])


def prepare(binary, tree, lines, here, kept):
    """Each binary prepares its own files, at the path at which it is timed."""
    for directory in (here, kept):
        shutil.rmtree(directory, ignore_errors=True)
    here.mkdir()
    subprocess.run(["cp", "-a", tree, here / "root"], check=True)
    for line in lines:
        call(binary, line, here)
    return here.rename(kept)


def timed(binary, prepared, line, here):
    subprocess.run(["cp", "-a", prepared, here], check=True)
    subprocess.run(["sync", "--file-system", here], check=True)
    seconds = call(binary, line, here)
    shutil.rmtree(here)
    return seconds


def call(binary, line, here):
    line = line.replace("HERE", shlex.quote(str(here)))
    words = [next(here.glob(word)) if "*" in word else word for word in shlex.split(line)]
    environment = {"HOME": str(here), "RESCUE_KIT_ROOT": str(here / "root"), "PATH": os.defpath}
    begin = time.perf_counter()
    ran = subprocess.run([binary, *words], cwd=here, env=environment, stdin=subprocess.DEVNULL, capture_output=True)
    seconds = time.perf_counter() - begin
    # `inspect` and `plan` exit with 3 for an expired node.
    if ran.returncode not in (0, 3):
        raise SystemExit(f"bench: {Path(binary).name} {line}: exit {ran.returncode}\n{ran.stderr.decode()}")
    return seconds
