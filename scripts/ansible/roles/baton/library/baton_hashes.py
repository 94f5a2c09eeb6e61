"""Validates the inventory's tokens, and checks the controller's secret files against the hashes in the inventory.

This keeps a workstation with outdated secrets from installing them. `tokens` is a JSON list of lines, and
`key_files` is a JSON object of paths and checksums. The output never contains a line or a checksum, because the
inventory may contain the secret itself by mistake.
"""

import hashlib
import json
import re
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

NAME = "[A-Za-z0-9][A-Za-z0-9_.-]{0,62}"
SCOPE = "(submit|read|monitor)"
TOKEN_LINE = re.compile(rf"(?!.*baton_[A-Z2-7]{{26}}){NAME} +[0-9a-f]{{64}} +{SCOPE}(,{SCOPE})*")


def main():
    module = AnsibleModule({
        "tokens": {"type": "json", "required": True, "no_log": True},
        "key_files": {"type": "json", "required": True, "no_log": True},
        "replica_token_file": {"type": "path", "no_log": False},
    }, supports_check_mode=True)

    def read(path):
        try:
            return Path(path).expanduser().read_bytes()
        except OSError as error:
            return module.fail_json(msg=f"The inventory requires {path}: {error.strerror}.")

    hashes, latest = set(), {}
    for number, line in enumerate(json.loads(module.params["tokens"]), 1):
        if not TOKEN_LINE.fullmatch(str(line)):
            module.fail_json(msg=f"Entry {number} of baton_tokens is not of the form NAME HASH SCOPES. "
                             "Use the line that `baton token issue --out FILE` prints.")
        name, digest, scopes = line.split()
        if digest in hashes:
            module.fail_json(msg=f"Entry {number} of baton_tokens repeats the hash of an earlier entry.")
        hashes.add(digest)
        latest[name] = (digest, set(scopes.split(",")))  # during a rotation, two tokens share a name

    for path, digest in json.loads(module.params["key_files"]).items():
        if hashlib.sha256(read(path)).hexdigest() != digest:
            module.fail_json(msg=f"{path} does not match its checksum in baton_key_files. Get the current file.")

    path = module.params["replica_token_file"]
    if path and (hashlib.sha256(read(path).strip()).hexdigest(), {"submit", "read", "monitor"}) not in latest.values():
        module.fail_json(msg=f"{path} is not the current replica token. baton_tokens must list it as the last entry "
                         "with its name, and with the scopes submit,read,monitor.")
    module.exit_json(changed=False)


if __name__ == "__main__":
    main()
