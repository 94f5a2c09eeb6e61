"""Reports the state of the baton node on a machine. It changes nothing, and returns no secrets."""

import ipaddress
import json
import os
import socket
import ssl

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.baton import (CONFIG_DIR, CRASHES, UNVERIFIED, find_problem, has_data, is_active, is_replica,
                                        own_address, read_config, read_status)


def read(directory, name):
    with open(os.path.join(directory, name), encoding="utf-8") as file:
        return file.read()


def identity(directory):
    """Returns the node's id and address, and the first processor's public key, which identifies the chain."""
    config = read_config()
    genesis = json.loads(read(directory, config.get("genesis_file", "genesis.json")))
    if is_replica(config):
        addr = config.get("api", {}).get("listen", "")
    else:
        addr = own_address(config)
    return {"id": config["id"], "address": addr.rpartition(":")[0].strip("[]"), "replica": is_replica(config),
            "chain": genesis["processor"]["public_key"]}


def may_lead(own):
    """Returns whether the node would keep the leadership. `own` is empty if the node is down: its config decides."""
    config = read_config()
    return (not is_replica(config) and config.get("lead") != "last"
            and own.get("voter", True) and not own.get("leads_last") and not own.get("distant"))


def certificate(directory):
    """Returns the API's certificate, or "" if it is missing or does not match its key."""
    try:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory + "/cert.pem", directory + "/keys/key.pem", password="")
    except OSError:
        return ""
    end = "-----END CERTIFICATE-----\n"
    text = read(directory, "cert.pem")
    return text[text.find("-----BEGIN CERTIFICATE-----"):].partition(end)[0] + end


def installed_version(module):
    """Returns the version of the application's package, or "" if it is not completely installed."""
    package = module.run_command(["dpkg-query", "--search", "/usr/bin/baton"])[1].partition(":")[0]
    if not package:
        return ""
    state, version = module.run_command(["dpkg-query", "-Wf", "${db:Status-Status} ${Version}", package],
                                        expand_user_and_vars=False)[1].split()
    return version if state == "installed" else ""


def check_address(module, host):
    """Fails if a new node could not listen on host. Once the node has a config, `baton config check` does this."""
    try:
        addresses = {entry[4][0] for entry in socket.getaddrinfo(host, None)}
    except OSError as error:
        problem = f"does not resolve ({error.strerror})"
    else:
        if host in addresses or not all(ipaddress.ip_address(address).is_loopback for address in addresses):
            return
        problem = f"resolves only to the loopback address {min(addresses)}"
    module.fail_json(msg=f"On this machine, {host} {problem}. In /etc/hosts, map {host} to the machine's address in "
                     "the cluster's network.")


def main():
    module = AnsibleModule({"listen": {}}, supports_check_mode=True)
    config_dir, version = str(CONFIG_DIR), installed_version(module)
    status, own = read_status(module) if version and is_active(module) else ({}, {})
    info = {
        "installed": bool(version),
        "version": version,
        "configured": os.path.exists(config_dir + "/config.json"),
        "has_data": has_data(),
        "certificate": certificate(config_dir),
        "responding": "id" in status,
        "unverified": UNVERIFIED.exists(),
        "in_cluster": status.get("config_version", 0) > 0,
        "has_leader": bool(status.get("leader")),
        "working": bool(own.get("ready")) and not own.get("diverged"),
        "crashed": find_problem(own, *CRASHES) is not None,
        "id": "", "address": "", "chain": "", "replica": False, "may_lead": False,
    }
    if info["configured"]:
        try:
            info.update(identity(config_dir), may_lead=may_lead(own))
        except (OSError, ValueError, KeyError, StopIteration) as error:
            module.fail_json(msg=f"{config_dir} is invalid ({type(error).__name__}): run `baton config check`")
    elif module.params["listen"]:
        check_address(module, module.params["listen"].strip("[]"))
    module.exit_json(changed=False, **info)


if __name__ == "__main__":
    main()
