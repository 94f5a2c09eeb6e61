"""Installs files on a node. Unlike Ansible's copy module, it makes them durable before they replace the old files.

`files` is a JSON object that maps paths, relative to /etc/baton, to base64 contents. Only the service user can read
the files in keys/. If a path in `restart_for` changes, baton_service will restart the node.
"""

import base64
import json

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.baton import CONFIG_DIR, RESTART_REQUIRED, write_files


def main():
    module = AnsibleModule({
        "files": {"type": "json", "required": True, "no_log": True},
        "restart_for": {"type": "list", "elements": "str", "default": []},
    }, supports_check_mode=True)
    changes = {}
    for name, content in json.loads(module.params["files"]).items():
        path, data = CONFIG_DIR / name, base64.b64decode(content)
        mode, owner = (0o600, "baton") if name.startswith("keys/") else (0o644, None)
        if not path.exists() or path.read_bytes() != data or path.stat().st_mode & 0o777 != mode:
            changes[name] = (path, data, mode, owner)
    restart = [name for name in module.params["restart_for"] if name in changes]
    if not module.check_mode:
        if restart:
            RESTART_REQUIRED.touch()
        write_files(changes.values())
    module.exit_json(changed=bool(changes), written=list(changes), restart=restart)


if __name__ == "__main__":
    main()
