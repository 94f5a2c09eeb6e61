"""Runs the modules that create a chain's files in the directory argv[1], without Ansible or a baton binary."""

import sys
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace


def init_chain(new, _hosts):
    (new / "pending").mkdir()
    (new / "pending/genesis.json").write_text("{}")


root = Path(sys.argv[1])
module = SimpleNamespace(check_mode=False, exit_json=lambda changed: None, params={
    "path": root / "secrets", "pending": root / "secrets/pending", "genesis": root / "public/genesis.json",
    "new_chain": True, "ca": None, "nodes": [], "machines": [],
})
sys.path.insert(0, "roles/baton")
sys.modules["ansible.module_utils.basic"] = SimpleNamespace(AnsibleModule=lambda spec: module)
sys.modules["ansible.module_utils.baton"] = import_module("module_utils.baton")

secrets = import_module("library.baton_secrets").Secrets(module)
secrets.init_chain = init_chain
secrets.create()
import_module("library.baton_bootstrapped").main()
