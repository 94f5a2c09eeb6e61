"""Issues a node's TLS certificate on the controller, unless the current certificate is still good.

The result contains the private key, so the task needs no_log. The controller keeps no copy of the key.
"""

import ipaddress
import tempfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

VALID_DAYS = 365
RENEW_DAYS = 90  # before the node starts to warn, which it does in the last sixth of the lifetime


def is_ip(address):
    try:
        ipaddress.ip_address(address)
    except ValueError:
        return False
    return True


def main():
    module = AnsibleModule({
        "ca": {"type": "path", "required": True},
        "ca_key": {"type": "path", "required": True, "no_log": False},
        "name": {"required": True},
        "address": {"required": True},
        "current": {"default": ""},
    }, supports_check_mode=True)
    ca_file, ca_key, address = module.params["ca"], module.params["ca_key"], module.params["address"]

    def openssl(*args, check=True):
        rc, _, stderr = module.run_command(["openssl", *map(str, args)])
        if rc != 0 and check:
            module.fail_json(msg="openssl failed: " + stderr)
        return rc == 0

    with tempfile.TemporaryDirectory() as work:
        ca, cert, key = (Path(work, name) for name in ("ca.pem", "cert.pem", "key.pem"))
        # While the CA is being replaced, ca.pem contains both CAs. Only the first certificate counts.
        openssl("x509", "-in", ca_file, "-out", ca)
        cert.write_text(module.params["current"])
        name_check = "-verify_ip" if is_ip(address) else "-verify_hostname"
        if (openssl("verify", "-trusted", ca, "-partial_chain", name_check, address, cert, check=False)
                and openssl("x509", "-in", cert, "-checkend", RENEW_DAYS * 86400, check=False)):
            module.exit_json(changed=False)
        if (module.run_command(["openssl", "pkey", "-in", ca_key, "-pubout"])[1]
                != module.run_command(["openssl", "x509", "-in", str(ca), "-noout", "-pubkey"])[1]):
            module.fail_json(msg=f"{module.params['name']} needs a new certificate, but {ca_key} is missing or is not "
                             f"the key of the first CA in {ca_file}. Get the current key.")
        if module.check_mode:
            module.exit_json(changed=True)
        openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", VALID_DAYS,
                "-subj", "/CN=" + module.params["name"], "-CA", ca, "-CAkey", ca_key,
                "-keyout", key, "-out", cert, "-addext", "basicConstraints=CA:FALSE",
                "-addext", f"subjectAltName={'IP' if is_ip(address) else 'DNS'}:{address}")
        module.exit_json(changed=True, certificate=cert.read_text(), key=key.read_text())


if __name__ == "__main__":
    main()
