"""Tries a node's release as the leader, because much of the code runs only there.

The node must keep the leadership for `time`, such as 1m. The module does nothing if all voters run the same release.
"""

import time

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.baton import CRASHES, find_problem, read_status, seconds

# A node that has just started may need this many seconds before the leader considers it fit to lead.
TRANSFER_TIMEOUT = 30
# The supervisor restarts a crashed node within this many seconds, and the node then reports the cause.
RESTART_TIMEOUT = 5


class Canary:
    def __init__(self, module, pid):
        self.module = module
        self.pid = pid

    def fail(self, reason):
        self.module.fail_json(msg=f"The new release has failed its trial as the leader: {reason}. If the release is at "
                              "fault, run rollback.yml with the previous package.", changed=True)

    def observe(self):
        """Returns the node's entry among the members. Fails if the node has restarted, or reports a fault."""
        status, own = read_status(self.module)
        restarted = status.get("pid") != self.pid
        if restarted:
            time.sleep(RESTART_TIMEOUT)
            own = read_status(self.module)[1]
        fault = find_problem(own, *CRASHES, "nondeterminism", "commit_stalled")
        if fault or restarted:
            self.fail(fault or "the node has restarted, or does not respond")
        return own

    def take_over(self):
        """Makes the node the leader, and returns its term."""
        deadline, error = time.monotonic() + TRANSFER_TIMEOUT, ""
        while (own := self.observe())["state"] != "leader":
            if time.monotonic() > deadline:
                self.fail(error or "the node does not keep the leadership")
            error = self.module.run_command(["baton", "leader", "transfer", "--to", own["id"]])[2].strip()
            time.sleep(1)
        return own["term"]

    def lead(self, duration):
        term, deadline = self.take_over(), time.monotonic() + duration
        while time.monotonic() < deadline:
            time.sleep(1)
            own = self.observe()
            if own["state"] != "leader" or own["term"] != term:
                self.fail("the node has lost the leadership, and `baton history` shows why")


def main():
    module = AnsibleModule({"time": {"required": True}})
    status, _ = read_status(module)
    releases = {node.get("version") for node in status.get("nodes") or [] if node["voter"]}
    if len(releases) == 1:
        module.exit_json(changed=False)
    Canary(module, status.get("pid", 0)).lead(seconds(module.params["time"]))
    module.exit_json(changed=True)


if __name__ == "__main__":
    main()
