"""Reports the state of the baton node on a machine. It changes nothing, and returns no secrets."""

import json
import os
import ssl

from ansible.module_utils.basic import AnsibleModule


def read(directory, name):
    with open(os.path.join(directory, name), encoding="utf-8") as file:
        return file.read()


def identity(directory):
    """Returns the node's id and address, and the first processor's public key, which identifies the chain."""
    config = json.loads(read(directory, "config.json"))
    genesis = json.loads(read(directory, config["genesis_file"]))
    addr = next(peer["addr"] for peer in config["peer"]["peers"] if peer["id"] == config["id"])
    address = addr.rpartition(":")[0].strip("[]")
    return {"id": config["id"], "address": address, "chain": genesis["processor"]["public_key"]}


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


def cluster_view(module, program):
    """Returns what the running node reports about itself."""
    status = json.loads(module.run_command([program, "status", "--json"])[1] or "{}")
    own = next((node for node in status.get("nodes", []) if node["id"] == status.get("id")), {})
    return {
        "in_cluster": status.get("config_version", 0) > 0,
        "has_leader": bool(status.get("leader")),
        "has_left": own.get("held", False),
        "pending_restart": own.get("pending_restart", []),
    }


def main():
    module = AnsibleModule({"program": {"required": True}}, supports_check_mode=True)
    program = module.params["program"]
    config_dir, state_dir = "/etc/" + program, "/var/lib/" + program
    info = {
        "installed": module.run_command(["dpkg-query", "-Wf", "${db:Status-Status}", program])[1] == "installed",
        "configured": os.path.exists(config_dir + "/config.json"),
        "has_data": any(files for _, _, files in os.walk(state_dir)),
        "running": module.run_command(["systemctl", "is-active", program + ".service"])[0] == 0,
        "certificate": certificate(config_dir),
        "id": "", "address": "", "chain": "",
        "in_cluster": False, "has_leader": False, "has_left": False, "pending_restart": [],
    }
    if info["configured"]:
        try:
            info.update(identity(config_dir))
        except (OSError, ValueError, KeyError, StopIteration) as error:
            module.fail_json(msg=f"{config_dir} is invalid ({type(error).__name__}): run `{program} config check`")
    if info["running"] and info["installed"]:
        info.update(cluster_view(module, program))
    module.exit_json(changed=False, **info)


if __name__ == "__main__":
    main()
