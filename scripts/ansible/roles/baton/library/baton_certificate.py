"""Issues a node's TLS certificate on the controller, unless the current certificate is still good.

The result contains the private key, so the task needs no_log. The controller keeps no copy of the key.
"""

import tempfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule


def main():
    module = AnsibleModule({
        "ca": {"type": "path", "required": True},
        "ca_key": {"type": "path", "required": True, "no_log": False},
        "name": {"required": True},
        "address": {"required": True},
        "current": {"default": ""},
    }, supports_check_mode=True)
    ca_file, ca_key = module.params["ca"], module.params["ca_key"]

    with tempfile.TemporaryDirectory() as work:
        ca, out = Path(work), Path(work, "node")
        (ca / "ca.pem").symlink_to(Path(ca_file).absolute())
        (ca / "ca.key").symlink_to(Path(ca_key).absolute())
        out.mkdir()
        (out / "cert.pem").write_text(module.params["current"])
        command = [module.get_bin_path("baton", required=True), "key", "cert", "--ca", str(ca),
                   "--host", module.params["address"], "--out", str(out)]
        if module.run_command([*command, "--check"])[0] == 0:
            module.exit_json(changed=False)
        rc, _, stderr = module.run_command(command)
        if rc != 0:
            reason = stderr.strip().replace(str(ca / "ca.pem"), ca_file).replace(str(ca / "ca.key"), ca_key)
            module.fail_json(msg=f"{module.params['name']} needs a new certificate. {reason}")
        if module.check_mode:
            module.exit_json(changed=True)
        module.exit_json(changed=True, certificate=(out / "cert.pem").read_text(),
                         key=(out / "keys/key.pem").read_text())


if __name__ == "__main__":
    main()
