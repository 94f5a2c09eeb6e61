"""Applies the inventory's settings to a node's config, and reverts the settings that the inventory no longer contains.

Before it first sets a key, the module records the key's original value, or null for the default. The record is on the
node, so it is the same for every workstation. The node does not need to be running.

`settings` is a JSON list of objects, each of which overrides the earlier objects key by key. An object may contain both
full keys and nested sections. The result lists the changed keys in `settings`, and those that require a restart in
`restart`.
"""

import json
import tempfile
from functools import reduce

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.baton import CONFIG_DIR, is_replica, own_address, read_config, run, write_files
from ansible.module_utils.common.dict_transformations import dict_merge

RECORD = CONFIG_DIR / "ansible-originals.json"
LISTENERS = ("api.listen", "sync.listen")
# `baton member add` copies all other settings from an existing member.
NOT_INHERITED = ("lead", "roles", "keys.listener", "keys.approver", "keys.submitter", "listen", "election.expect")


def flatten(section, prefix=""):
    """Returns the values of nested sections by their full keys. The section app is a single value."""
    values = {}
    for name, value in section.items():
        if isinstance(value, dict) and prefix + name != "app":
            values.update(flatten(value, f"{prefix}{name}."))
        else:
            values[prefix + name] = value
    return values


def read_defaults(module):
    """Returns the binary's defaults. It loads a minimal config, because the node's own config may be invalid."""
    urls = ["http://localhost"]
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"id": "defaults", "roles": ["api"], "upstream": urls, "sync": {"sources": urls}}, file)
        file.flush()
        values = flatten(json.loads(run(module, "env", "-i", "baton", "config", "get", "--config", file.name)))
    values.update({"roles": ["processor"], "upstream": [], "sync.sources": [], "app": {}})
    return {key: [] if value is None else value for key, value in values.items()}


def read_record(config):
    """Returns the record, adapted to this machine if the node has moved or has inherited it from another member."""
    record = json.loads(RECORD.read_bytes()) if RECORD.exists() else {"id": config["id"], "host": "", "originals": {}}
    originals = record["originals"]
    if record["id"] != config["id"]:
        originals = {key: value for key, value in originals.items() if key not in NOT_INHERITED}
    listen = "" if is_replica(config) else originals.get("listen", config.get("listen")) or own_address(config)
    host = listen.rpartition(":")[0]
    for key in LISTENERS:
        old_host, _, port = (originals.get(key) or "").rpartition(":")
        if old_host and old_host == record["host"]:
            originals[key] = f"{host}:{port}"
    return {"id": config["id"], "host": host, "originals": originals}


def main():
    module = AnsibleModule({
        "settings": {"type": "json", "required": True, "no_log": True},
        "reserved": {"type": "list", "elements": "str", "required": True},
    }, supports_check_mode=True)
    wanted = reduce(dict_merge, map(flatten, json.loads(module.params["settings"])))
    # YAML reads a key without a value as null, which `config set` would take for the name of a directory or a version.
    empty = [key for key, value in wanted.items() if value is None]
    if empty:
        module.fail_json(msg=f'The inventory has no value for {", ".join(empty)}. Remove the key, or write "" for an '
                         "empty value.")
    config = flatten(read_config())
    record = read_record(config)
    before = record["originals"]

    def save(originals):
        data = json.dumps({**record, "originals": originals}, indent=2, sort_keys=True).encode()
        if not module.check_mode and not (RECORD.exists() and RECORD.read_bytes() == data):
            write_files([(RECORD, data, 0o600, None)])

    removed = [key for key in before if key not in wanted and key not in module.params["reserved"]]
    defaults = read_defaults(module) if removed else {}
    # A key without a default has been dropped by an upgrade.
    reverted = {key: defaults[key] if before[key] is None else before[key] for key in removed if key in defaults}
    for key, value in reverted.items():
        if value == config.get(key) and value != defaults[key]:
            module.warn(f"{key} keeps its value, because it already had that value before the inventory set it.")

    # In check mode, the files that the settings refer to may not exist yet, hence --force.
    command = ["baton", "config", "set", "--json", *(["--dry-run", "--force"] if module.check_mode else []), "--"]
    for key, value in {**reverted, **wanted}.items():
        command += [key, value if isinstance(value, str) else json.dumps(value)]

    # An original value is recorded before the config changes, and forgotten only afterwards, in case of a crash.
    after = {key: before.get(key, config.get(key)) for key in wanted}
    save({**before, **after})
    rc, stdout, stderr = module.run_command(command, expand_user_and_vars=False)
    if rc != 0:
        if flatten(read_config()) == config:
            save(before)
        module.fail_json(msg=stderr.strip())
    save(after)
    result = json.loads(stdout)
    for warning in result["warnings"]:
        module.warn(warning)
    module.exit_json(changed=bool(result["changed"]), settings=result["changed"], restart=result["restart"])


if __name__ == "__main__":
    main()
