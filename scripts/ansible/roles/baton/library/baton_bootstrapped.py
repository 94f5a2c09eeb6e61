"""Records on the controller that the chain has started: publishes its genesis file, and deletes the initial files."""

import shutil
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.baton import fsync, write_files


def main():
    module = AnsibleModule({
        "pending": {"type": "path", "required": True},
        "genesis": {"type": "path", "required": True},
    })
    pending, genesis = Path(module.params["pending"]), Path(module.params["genesis"])
    if not genesis.exists():
        write_files([(genesis, (pending / "genesis.json").read_bytes(), 0o644, None)])
    shutil.rmtree(pending)
    fsync(pending.parent)
    module.exit_json(changed=True)


if __name__ == "__main__":
    main()
