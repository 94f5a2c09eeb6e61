"""Makes a node run with its current files: starts it, or reloads it and restarts it if that is not enough.

With `restart`, a running node restarts in any case. With `verify`, the module then waits until the node is healthy.
`wait` is the timeout of each wait, such as 5m.

With `package`, the module changes nothing. Unless that package is already installed, it asks the package's binary
whether it would start, and whether the node may stop. Otherwise a reboot could start a release that has been refused.

With `rollback`, a member whose binary has been replaced restarts even if the cluster cannot spare it, and the module
waits only while it catches up. The cluster may be down until a majority has been rolled back.
"""

import http.client
import json
import math
import re
import ssl
import tempfile
import time

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.baton import (RESTART_REQUIRED, UNVERIFIED, find_problem, has_data, is_active, is_replica,
                                        read_config, read_status, run, seconds, write_files)


class Service:
    def __init__(self, module):
        config = read_config()
        self.module = module
        self.wait = module.params["wait"]
        self.id = config["id"]
        self.replica = is_replica(config)
        self.actions = []

    def run(self, *args):
        return run(self.module, *args)

    def succeeds(self, *args):
        return self.module.run_command(list(args))[0] == 0

    def reload(self):
        """Reloads the node, and returns whether it also needs a restart."""
        status, own = read_status(self.module)
        if "id" not in status and not self.module.params["verify"]:
            return False  # the supervisor restarts a failed worker with the current config
        pending = own.get("pending_restart", [])
        if not self.module.check_mode:
            result = json.loads(self.run("baton", "reload", "--json"))
            # baton-sync.timer may rewrite peers at any time, which is not a change by this run.
            self.actions += ["reloaded " + key for key in result["changed"] if key != "peers"]
            pending = result["restart"]
        return bool(pending) or self.runs_replaced_binary() or RESTART_REQUIRED.exists()

    def runs_replaced_binary(self):
        pid = self.run("systemctl", "show", "--value", "--property=MainPID", "baton.service")
        # The process of a failing node may have exited by now. systemd then starts the installed binary.
        return self.module.run_command(["readlink", f"/proc/{pid}/exe"])[1].endswith(" (deleted)\n")

    def is_broken(self):
        """Returns whether the node has never recovered from its last restart by the role.

        Such a node may be unable to reach the cluster, so it cannot ask whether it may stop. Any other running node
        must ask, even if it is unhealthy, because it may hold data that exists nowhere else. That includes a node
        that does not respond, whose data directory may have been deleted along with its admin socket.
        """
        return (UNVERIFIED.exists() and "id" in read_status(self.module)[0]
                and not self.succeeds("baton", "check", "--voter", self.id, "--wait", "10s"))

    def must_ask(self):
        """Returns whether a running node may restart only if `baton check --stop` allows it."""
        if self.replica:
            return False
        if self.module.params["rollback"]:
            # If the node's files have been deleted, its process may hold the last copy of some blocks.
            return not has_data() or find_problem(read_status(self.module)[1], "corrupt") is not None
        return not self.is_broken()

    def check(self, program, running):
        """Fails unless program would start with the node's files, and the running node may stop."""
        if running and self.must_ask():
            self.run(program, "config", "check")
            self.run(program, "check", "--stop", self.id, "--wait", self.wait)
        else:
            self.run(program, "config", "check", "--local")

    def check_package(self, package, running):
        name = self.run("dpkg-deb", "--field", package, "Package")
        installed = self.module.run_command(["dpkg-query", "--show", "--showformat=${Version}", name])[1]
        if self.run("dpkg-deb", "--field", package, "Version") != installed:
            with tempfile.TemporaryDirectory(dir="/var/cache") as work:  # /tmp may be mounted noexec
                self.run("dpkg-deb", "--extract", package, work)
                self.check(work + "/usr/bin/baton", running)

    def start(self, running):
        self.actions.append("restarted" if running else "started")
        if self.module.check_mode:
            return
        self.check("baton", running)
        write_files([(UNVERIFIED, b"", 0o644, None)])
        if RESTART_REQUIRED.exists():
            self.run("systemctl", "daemon-reload")
        since = f"--since=@{int(time.time())}"
        # `start` does not interrupt a node that is still rebuilding its state.
        verb = "restart" if running or self.module.params["restart"] else "start"
        if not self.succeeds("systemctl", verb, "baton.service"):
            log = self.run("journalctl", "--unit=baton.service", since, "--lines=15", "--output=cat")
            self.module.fail_json(msg=f"{self.id} does not start. Correct or revert the change, and run the playbook "
                                  "again. To undo an upgrade, run rollback.yml with the previous package.",
                                  log=log.splitlines(), changed=True)
        RESTART_REQUIRED.unlink(missing_ok=True)

    def enable(self):
        for unit in ["baton.service"] + ([] if self.replica else ["baton-backup.timer"]):
            if not (self.succeeds("systemctl", "is-enabled", unit) and is_active(self.module, unit)):
                self.actions.append("enabled " + unit)
                if not self.module.check_mode:
                    self.run("systemctl", "enable", "--now", unit)
                    self.run("sync", "--file-system", "/etc/systemd/system")

    def is_ready(self):
        """Returns whether /readyz succeeds. The request is local and carries no secret, so any certificate will do."""
        api = json.loads(self.run("baton", "config", "get", "api"))
        address = re.sub(r"^(0\.0\.0\.0|\[::\])?:", "localhost:", api["listen"])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = (http.client.HTTPSConnection(address, timeout=10, context=context) if api["tls_cert"]
                      else http.client.HTTPConnection(address, timeout=10))
        try:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def await_replica(self):
        """Waits until the replica is ready and has caught up. /readyz alone tolerates a few missing blocks.

        A new indexer executes the whole chain, so the timeout starts again whenever the replica reduces its lag.
        """
        deadline, target, least_lag = time.monotonic() + seconds(self.wait), None, math.inf
        while True:
            status, _ = read_status(self.module)
            if status.get("leader") and status["nodes"]:
                tip = max(node.get("height", 0) for node in status["nodes"])
                if target is None:
                    target = tip
                if status["height"] >= target and self.is_ready():
                    return
                if tip - status["height"] < least_lag:
                    deadline, least_lag = time.monotonic() + seconds(self.wait), tip - status["height"]
            if time.monotonic() > deadline:
                self.module.fail_json(msg=f"The replica {self.id} is not ready, and has not reduced its lag for "
                                      f"{self.wait}.",
                                      verdict=status.get("verdict"))
            time.sleep(1)

    def await_catch_up(self):
        """Waits until the member votes again, but only while it is catching up with a leader."""
        deadline = time.monotonic() + seconds(self.wait)
        while not self.succeeds("baton", "check", "--voter", self.id, "--wait", "10s"):
            status, own = read_status(self.module)
            if not (status.get("leader") and own.get("syncing")):
                return
            if time.monotonic() > deadline:
                self.module.fail_json(msg=f"{self.id} has not caught up within {self.wait}.", changed=True)

    def verify(self, has_left):
        if self.replica:
            self.await_replica()
        elif not has_left:
            self.run("baton", "check", "--voter", self.id, "--wait", self.wait)
        UNVERIFIED.unlink(missing_ok=True)


def main():
    module = AnsibleModule({
        "package": {"type": "path"},
        "restart": {"type": "bool", "default": False},
        "rollback": {"type": "bool", "default": False},
        "verify": {"type": "bool", "default": True},
        "wait": {"required": True},
    }, supports_check_mode=True)
    service, running = Service(module), is_active(module)
    if module.params["package"]:
        service.check_package(module.params["package"], running)
        module.exit_json(changed=False)
    has_left = running and read_status(module)[1].get("held", False)
    rollback = module.params["rollback"]
    if not running or module.params["restart"] or (service.runs_replaced_binary() if rollback else service.reload()):
        service.start(running)
    service.enable()
    if module.params["verify"] and not module.check_mode:
        if rollback:
            service.await_catch_up()
        else:
            service.verify(has_left)
    module.exit_json(changed=bool(service.actions), actions=service.actions)


if __name__ == "__main__":
    main()
