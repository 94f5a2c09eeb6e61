"""Checks that the controller's files are where the role expects them, and where Ansible does not parse them.

If the inventory is a directory, Ansible parses the files below it. A file that contains only a token is a valid
inventory of one host, so Ansible would print the token as a host name.
"""

import os
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

SKIPPED_DIRECTORIES = ("group_vars", "host_vars", "vars_plugins")  # Ansible also skips all hidden names
SECRET_NAMES = ("offline", "pending", "ca.key", "me.json", "client.token", "replica.token")


def is_parsed(path, source):
    """Returns whether Ansible reaches path when it searches the inventory source."""
    return any(root in (file, *file.parents)
               and not any(name.startswith(".") or name in SKIPPED_DIRECTORIES for name in file.relative_to(root).parts)
               for file, root in ((Path(os.path.abspath(path)), source), (path.resolve(), source.resolve())))


def misplaced(inventory, secrets, genesis, ca):
    """Yields the files that the role would overlook, with their destinations. It must not create new keys instead."""
    visible = inventory / "secrets"
    if visible.resolve() != secrets.resolve() and any((visible / name).exists() for name in SECRET_NAMES):
        yield visible, secrets
    for path, expected in ((inventory / "genesis.json", genesis), (inventory / "ca.pem", ca)):
        if path.exists() and not expected.exists():
            yield path, expected


def main():
    module = AnsibleModule({
        "sources": {"type": "list", "elements": "path", "required": True},
        "inventory": {"type": "path", "required": True},
        "secrets": {"type": "path", "required": True, "no_log": False},
        "genesis": {"type": "path", "required": True},
        "ca": {"type": "path", "required": True},
        "others": {"type": "list", "elements": "path", "required": True},
    }, supports_check_mode=True)
    inventory, secrets, genesis, ca = (Path(module.params[name]) for name in ("inventory", "secrets", "genesis", "ca"))
    moves = [f"{path} to {expected}" for path, expected in misplaced(inventory, secrets, genesis, ca)]
    if moves:
        module.fail_json(msg="The playbooks keep their files where Ansible cannot parse them as an inventory and print "
                         f"them. Move {', '.join(moves)}.")
    for source in filter(Path.is_dir, map(Path, module.params["sources"])):
        for path in (secrets, genesis, ca, *map(Path, module.params["others"])):
            if is_parsed(path, source):
                module.fail_json(msg=f"Ansible parses {path} as part of the inventory {source}, and may print its "
                                 "contents. Move it out of the inventory, or into a hidden directory such as .secrets.")
    module.exit_json(changed=False)


if __name__ == "__main__":
    main()
