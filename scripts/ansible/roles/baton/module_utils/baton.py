"""Paths and helpers that the role's modules share."""

import json
import os
import re
import shutil
from pathlib import Path

CONFIG_DIR = Path("/etc/baton")
# Exists from the time that the role restarts a node until it has seen the node healthy again.
UNVERIFIED = CONFIG_DIR / "ansible-unverified"
# Exists while a file has changed that the node reads only at startup, and does not report as pending.
RESTART_REQUIRED = Path("/run/baton-restart-required")
# The problems that a node reports after its process has died or hung.
CRASHES = ["crashed", "killed", "handler"]


def run(module, *args):
    """Returns a command's output, or fails the task with its error. The arguments may be secret, and are not shown."""
    rc, stdout, stderr = module.run_command([str(arg) for arg in args], expand_user_and_vars=False)
    if rc != 0:
        error = re.sub(r"(?m)^progress: .*\n", "", stderr)  # a wait prints such a line every ten seconds
        module.fail_json(msg=(error or stdout).strip())
    return stdout.strip()


def seconds(duration):
    """Converts a duration such as 1m30s."""
    units = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}
    return sum(float(number) * units[unit] for number, unit in re.findall(r"([\d.]+)(ms|s|m|h|d)", duration))


def has_data():
    return any(files for _, _, files in os.walk("/var/lib/baton"))


def read_config():
    return json.loads((CONFIG_DIR / "config.json").read_bytes())


def is_replica(config):
    return "processor" not in config.get("roles", ["processor"])


def own_address(config):
    """Returns the host:port at which the other members reach this processor."""
    return next(peer["addr"] for peer in config["peers"] if peer["id"] == config["id"])


def is_active(module, unit="baton.service"):
    return module.run_command(["systemctl", "is-active", unit])[0] == 0


def read_status(module):
    """Returns the local node's status, and its own entry among the members. Without a response, there is no "id"."""
    status = json.loads(module.run_command(["baton", "status", "--json"])[1] or "{}")
    return status, next((node for node in status.get("nodes") or [] if node["id"] == status.get("id")), {})


def find_problem(member, *reasons):
    """Returns the text of the member's first problem with one of these reasons, or None."""
    return next((problem["text"] for problem in member.get("problems", []) if problem["reason"] in reasons), None)


def fsync(path):
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def write_files(files):
    """Replaces files durably. Each entry is a tuple of a path, bytes, a mode, and an owner or None.

    All contents are synced before the first rename, so a power failure never leaves an empty file. The renames follow
    each other directly, because a certificate and its key are only useful together.
    """
    renames = []
    for path, data, mode, owner in files:
        if not path.parent.exists():
            path.parent.mkdir()
            path.parent.chmod(0o755)
            fsync(path.parent.parent)
        temporary = path.with_name(f".{path.name}.new")
        temporary.unlink(missing_ok=True)
        temporary.touch(mode=0o600)
        temporary.write_bytes(data)
        temporary.chmod(mode)
        if owner:
            shutil.chown(temporary, owner, owner)
        fsync(temporary)
        renames.append((temporary, path))
    for temporary, path in renames:
        temporary.rename(path)
    for directory in {path.parent for _, path in renames}:
        fsync(directory)
