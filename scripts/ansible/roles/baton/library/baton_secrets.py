"""Maintains the controller's directory of secrets, and decides whether this run may bootstrap the chain.

The subdirectory pending contains the nodes' initial files. It exists from `baton init` until the bootstrap, and a
bootstrap is only possible during that time. The result contains no secrets:

    bootstrap  this run sets up the initial nodes and bootstraps the chain
    pending    the subdirectory pending exists
    chain      the first processor's public key, which identifies the chain
    hashes     the contents of the nodes' file api.auth
"""

import json
import os
import re
import tempfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule


class Secrets:
    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.path = Path(module.params["path"])
        self.changed = False

    def fail(self, message):
        self.module.fail_json(msg=message, changed=self.changed)

    def run(self, *args):
        rc, stdout, stderr = self.module.run_command([str(arg) for arg in args], expand_user_and_vars=False)
        if rc != 0:
            self.fail(stderr)
        return stdout.strip()

    def baton(self, *args):
        return self.run(self.module.get_bin_path(self.params["program"], required=True), *args)

    def require_new_chain(self, situation):
        if not self.params["new_chain"]:
            self.fail(f"{situation} To start a new chain, run site.yml with -e new_chain=true. Never do that for a "
                      "chain that has run before: use its baton_secrets_dir, and restore a backup if it is lost.")
        if len(self.params["nodes"]) != len(self.params["machines"]):
            self.fail("A new chain needs all machines of the inventory: do not use --limit.")

    def create(self):
        """Creates the directory atomically, so that a failure leaves no partial set of keys."""
        if any(node["configured"] or node["has_data"] for node in self.params["nodes"]):
            self.fail(f"A machine already has a node's files, but {self.path} has no genesis.json. "
                      "Set baton_secrets_dir to the directory of that cluster.")
        self.require_new_chain(f"{self.path} contains no chain.")
        if self.path.exists() and any(self.path.iterdir()):
            self.fail(f"{self.path} must be empty or absent for a new chain.")
        hosts = {machine["id"]: machine["host"] for machine in self.params["machines"]}
        ids = [f"node{i + 1}" for i in range(len(hosts))]
        if set(ids) != set(hosts):
            self.fail(f"A new chain has the ids {', '.join(ids)}. Use them as host names, or set baton_id.")
        self.changed = True
        if self.module.check_mode:
            return
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=self.path.parent) as work:
            new = Path(work, "secrets")
            new.mkdir(mode=0o700)
            (new / ".gitignore").write_text("*\n")
            self.init_chain(new, {id_: hosts[id_] for id_ in ids})
            self.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                     "-days", 3650, "-subj", f"/CN={self.params['chain_id'][:60]}-ca",
                     "-addext", "keyUsage=critical,keyCertSign", "-keyout", new / "ca.key", "-out", new / "ca.pem")
            new.rename(self.path)

    def init_chain(self, new, hosts):
        pending, offline = new / "pending", new / "offline"
        args = self.params["init_args"]
        if self.params["balance"] != "0":
            account = self.baton("key", "new", "--out", new / "me.json")
            args = args + ["--fund", f"{account}={self.params['balance']}"]
        self.baton("init", "--systemd", "--chain-id", self.params["chain_id"], "--hosts", ",".join(hosts.values()),
                   "--out", pending, *args)
        (pending / "genesis.json").rename(new / "genesis.json")
        offline.mkdir(mode=0o700)
        for entry in list(pending.iterdir()):
            if entry.name not in hosts:  # the root keys, and any other keys that init_args asks for
                entry.rename(offline / entry.name)
        # The recipient is set only here. Later runs must not undo a rotation of the backup key.
        recipient = self.baton("key", "backup", "--genesis", new / "genesis.json", "--out", offline / "backup.key")
        for id_ in hosts:
            self.baton("config", "set", "--force", "--config", pending / id_ / "config.json",
                       "backup.recipient", recipient)

    def check_chain(self):
        """Returns the key that identifies the chain, after checking that the inventory and the nodes agree."""
        genesis = json.loads((self.path / "genesis.json").read_text())
        if genesis["chain_id"] != self.params["chain_id"]:
            self.fail(f"{self.path} belongs to the chain {genesis['chain_id']}, which is not baton_chain_id.")
        chain = genesis["processor"]["public_key"]
        for node in self.params["nodes"]:
            if node["configured"] and node["chain"] != chain:
                self.fail(f"The node at {node['address']} has a different genesis file than {self.path}. "
                          "Check the inventory and baton_secrets_dir.")
        return chain

    def token_line(self, name, scopes):
        token, digest = self.path / "tokens" / f"{name}.token", self.path / "tokens" / f"{name}.hash"
        if not (token.exists() and digest.exists()):
            self.changed = True
            if self.module.check_mode:
                return f"{name} (new) {scopes}\n"
            token.parent.mkdir(mode=0o700, exist_ok=True)
            digest.unlink(missing_ok=True)
            token.unlink(missing_ok=True)
            line = self.baton("token", "issue", "--name", name, "--scopes", scopes, "--out", token)
            digest.write_text(line.split()[1])
        return f"{name} {digest.read_text().strip()} {scopes}\n"

    def sync_tokens(self):
        """Issues missing tokens. It deletes revoked tokens, so that reusing a name does not revive its old token."""
        clients = self.params["clients"]
        for name, scopes in clients.items():
            if not re.fullmatch(r"[\w.-]+", name) or not re.fullmatch(r"((submit|read|monitor),)+", f"{scopes},"):
                self.fail(f"baton_tokens: {name} needs a simple name, and scopes such as submit,read.")
        for file in list(self.path.glob("tokens/*")):
            if file.suffix in (".token", ".hash") and file.stem not in clients:
                self.changed = True
                if not self.module.check_mode:
                    file.unlink()
        return "".join(self.token_line(name, scopes) for name, scopes in sorted(clients.items()))


def main():
    module = AnsibleModule({
        "program": {"required": True},
        "path": {"type": "path", "required": True},
        "chain_id": {"required": True},
        "new_chain": {"type": "bool", "required": True},
        "machines": {"type": "list", "elements": "dict", "required": True},  # all of the inventory
        "nodes": {"type": "list", "elements": "dict", "required": True},  # baton_info of the hosts of this run
        "balance": {"required": True},
        "init_args": {"type": "list", "elements": "str", "required": True},
        "clients": {"type": "dict", "required": True},  # the scopes of each token
    }, supports_check_mode=True)
    os.umask(0o022)  # the nodes must be able to read their public files
    secrets = Secrets(module)
    if not (secrets.path / "genesis.json").exists():
        secrets.create()
        if module.check_mode:
            module.exit_json(changed=True, bootstrap=True, pending=False, chain="", hashes="")
    chain = secrets.check_chain()
    pending = (secrets.path / "pending").exists()
    bootstrap = pending and not any(node["in_cluster"] for node in module.params["nodes"])
    if bootstrap:
        secrets.require_new_chain("The first run has not finished.")
    hashes = secrets.sync_tokens()
    module.exit_json(changed=secrets.changed, bootstrap=bootstrap, pending=pending, chain=chain, hashes=hashes)


if __name__ == "__main__":
    main()
