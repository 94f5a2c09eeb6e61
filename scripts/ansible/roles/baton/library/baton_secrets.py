"""Creates a new chain's keys on the controller, and decides whether this run may bootstrap the chain.

The subdirectory pending contains the nodes' initial files. It exists from `baton init` until the bootstrap, and a
bootstrap is only possible while it exists and the inventory has no genesis file. The result contains no secrets:

    bootstrap  this run sets up the initial nodes and bootstraps the chain
    pending    the subdirectory pending exists
    chain      the first processor's public key, which identifies the chain
    genesis    the path of the genesis file
"""

import json
import os
import tempfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.baton import fsync, run, write_files


class Secrets:
    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.path = Path(module.params["path"])
        self.changed = False

    def fail(self, message):
        self.module.fail_json(msg=message, changed=self.changed)

    def baton(self, *args):
        return run(self.module, self.module.get_bin_path("baton", required=True), *args)

    def require_new_chain(self, situation):
        if not self.params["new_chain"]:
            self.fail(f"{situation} To start a new chain, run site.yml with -e new_chain=true. Never do that for a "
                      "chain that has run before: use its genesis file, and restore a backup if it is lost.")
        if len(self.params["nodes"]) != len(self.params["machines"]):
            self.fail("A new chain needs all machines of the inventory: do not use --limit.")

    def create(self):
        """Creates the keys. The subdirectory pending appears last, so no run uses a partial set of keys."""
        genesis, ca = self.params["genesis"], self.params["ca"] and Path(self.params["ca"])
        if any(node["configured"] or node["has_data"] for node in self.params["nodes"]):
            self.fail(f"A machine already has a node's files, but {genesis} is missing. "
                      "Copy it from that cluster's inventory, or from /etc/baton on a node.")
        self.require_new_chain(f"{genesis} does not exist.")
        for path in [ca] + [self.path / name for name in ("offline", "ca.key", "me.json", "pending")]:
            if path and path.exists():
                self.fail(f"{path} belongs to an earlier chain. Give a new chain its own inventory directory.")
        hosts = {machine["id"]: machine["host"] for machine in self.params["machines"] if not machine["replica"]}
        ids = [f"node{i + 1}" for i in range(len(hosts))]
        if set(ids) != set(hosts):
            self.fail(f"A new chain has the ids {', '.join(ids)}. Use them as host names, or set baton_id.")
        self.changed = True
        if self.module.check_mode:
            return
        self.path.mkdir(parents=True, exist_ok=True)
        self.path.chmod(0o700)
        write_files([(self.path / ".gitignore", b"*\n", 0o644, None)])
        with tempfile.TemporaryDirectory(dir=self.path) as work:
            new = Path(work)
            self.init_chain(new, {id_: hosts[id_] for id_ in ids})
            if ca:
                self.baton("key", "ca", "--out", new)
                write_files([(ca, (new / "ca.pem").read_bytes(), 0o644, None)])
                (new / "ca.pem").unlink()
            for path in new.rglob("*"):
                fsync(path)
            for path in sorted(new.iterdir(), key=lambda entry: entry.name == "pending"):
                path.rename(self.path / path.name)
                fsync(self.path)
        fsync(self.path.parent)

    def init_chain(self, new, hosts):
        pending, offline = new / "pending", new / "offline"
        args = self.params["init_args"]
        if self.params["balance"] != "0":
            account = self.baton("key", "new", "--out", new / "me.json")
            args = args + ["--fund", f"{account}={self.params['balance']}"]
        # The inventory supplies the tokens and certificates, so init must not generate any. The setting is undone
        # below, so that no node can start before it has them.
        self.baton("init", "--systemd", "--insecure", "--chain-id", self.params["chain_id"],
                   "--hosts", ",".join(hosts.values()), "--out", pending, *args)
        genesis = pending / "genesis.json"
        offline.mkdir(mode=0o700)
        for entry in list(pending.iterdir()):
            if entry.name not in hosts and entry != genesis:  # the root keys, and any other keys that init_args asks for
                entry.rename(offline / entry.name)
        # The recipient is set only here. Later runs must not undo a rotation of the backup key.
        recipient = self.baton("key", "backup", "--genesis", genesis, "--out", offline / "backup.key")
        for id_ in hosts:
            self.baton("config", "set", "--force", "--config", pending / id_ / "config.json",
                       "backup.recipient", recipient, "insecure", "false")

    def check_chain(self, path):
        """Returns the key that identifies the chain, after checking that the inventory and the nodes agree."""
        genesis = json.loads(path.read_bytes())
        if genesis["chain_id"] != self.params["chain_id"]:
            self.fail(f"{path} belongs to the chain {genesis['chain_id']}, which is not baton_chain_id.")
        chain = genesis["processor"]["public_key"]
        for node in self.params["nodes"]:
            if node["configured"] and node["chain"] != chain:
                self.fail(f"The node at {node['address']} has a different genesis file than {path}. "
                          "Check the inventory and baton_genesis_file.")
        return chain


def main():
    module = AnsibleModule({
        "path": {"type": "path", "required": True},
        "chain_id": {"required": True},
        "new_chain": {"type": "bool", "required": True},
        "machines": {"type": "list", "elements": "dict", "required": True},  # all of the inventory
        "nodes": {"type": "list", "elements": "dict", "required": True},  # baton_info of the hosts of this run
        "balance": {"required": True},
        "init_args": {"type": "list", "elements": "str", "required": True},
        "genesis": {"type": "path", "required": True},
        "ca": {"type": "path"},  # omitted if the role issues no certificates
    }, supports_check_mode=True)
    os.umask(0o022)  # the nodes must be able to read their public files
    secrets = Secrets(module)
    published, initial = Path(module.params["genesis"]), secrets.path / "pending" / "genesis.json"
    genesis = published if published.exists() else initial
    if not genesis.exists():
        secrets.create()
        if module.check_mode:
            module.exit_json(changed=True, bootstrap=True, pending=False, chain="", genesis="")
    chain = secrets.check_chain(genesis)
    if initial.exists():
        secrets.check_chain(initial)  # the run must not delete the keys of another chain
    bootstrap = not published.exists() and not any(node["in_cluster"] for node in module.params["nodes"])
    if bootstrap:
        secrets.require_new_chain("The first run has not finished.")
    module.exit_json(changed=secrets.changed, bootstrap=bootstrap, pending=initial.parent.exists(), chain=chain,
                     genesis=str(genesis))


if __name__ == "__main__":
    main()
