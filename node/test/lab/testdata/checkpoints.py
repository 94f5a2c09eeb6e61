"""Helps power.txt to cut the power around a checkpoint that is large enough to be written as a table.

    checkpoints.py grow URL      on admin: create 64 accounts per block with the funds in grow.json, until an error
    checkpoints.py await STAGE   on a node: wait until a table is "created" or "ingested"
    checkpoints.py freeze STAGE  like await, but then suspend the node immediately, and create the file "frozen"
"""
import ctypes, http.client, itertools, json, os, signal, ssl, struct, sys, urllib.parse
from pathlib import Path
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey  # installed along with ansible-core

DATA_DIR = b"/var/lib/baton/data"
PROCESSES = Path("/sys/fs/cgroup/system.slice/baton.service/cgroup.procs")
TABLE = b"nodes.tmp"  # see blockstore/nodetable.go; Pebble deletes this name once it has ingested the table
INOTIFY_MASKS = {"created": 0x100, "ingested": 0x200}  # IN_CREATE and IN_DELETE


def grow(url):
    connection = http.client.HTTPSConnection(urllib.parse.urlsplit(url).netloc, timeout=10,
                                             context=ssl.create_default_context(cafile="cluster/ca.pem"))
    headers = {"Authorization": "Bearer " + Path("cluster/client.token").read_text().strip()}

    def request(path, body=None):
        connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
        response = json.load(connection.getresponse())
        if "error" in response:
            sys.exit(response["error"])
        return response

    key = json.loads(Path("grow.json").read_text())
    sign = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(key["private_key"])).sign
    status = request("/v1/status")
    sender = {"chain_id": status["chain_id"], "genesis": status["genesis"], "public_key": key["public_key"]}
    for nonce in itertools.count(request("/v1/accounts/" + key["public_key"])["nonce"]):
        messages = [{"type": "transfer", "to": os.urandom(32).hex(), "asset": "native", "amount": "1"}
                    for _ in range(64)]
        payload = json.dumps({**sender, "nonce": nonce, "messages": messages})
        request("/v1/transactions", {"payload": payload, "signature": sign(b"baton/tx/v1\n" + payload.encode()).hex()})


def await_table(stage):
    """Uses inotify, because the file exists for only a few milliseconds."""
    libc = ctypes.CDLL(None, use_errno=True)
    events = open(libc.inotify_init(), "rb", closefd=False)  # closing it can take longer than writing the table
    if libc.inotify_add_watch(events.fileno(), DATA_DIR, INOTIFY_MASKS[stage]) < 0:
        raise OSError(ctypes.get_errno(), "cannot watch the data directory")
    while True:
        *_, name_length = struct.unpack("iIII", events.read(16))
        if events.read(name_length).rstrip(b"\0") == TABLE:
            return


def freeze(stage):
    await_table(stage)
    for pid in PROCESSES.read_text().split():
        os.kill(int(pid), signal.SIGSTOP)
    Path("frozen").touch()


{"grow": grow, "await": await_table, "freeze": freeze}[sys.argv[1]](sys.argv[2])
