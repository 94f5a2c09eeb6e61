"""Pays and follows the payment, as node/docs/API.md describes it: pay.py KEYFILE RECEIVER AMOUNT URL..."""
import collections, contextlib, hashlib, http.client, json, os, queue, secrets, ssl, sys, threading, time, urllib.parse
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

key_file, receiver, amount, *nodes = sys.argv[1:]
headers = {"Authorization": "Bearer " + os.environ["BATON_TOKEN"]} if "BATON_TOKEN" in os.environ else {}
untrusted = set()  # the nodes whose certificate failed verification on the last connection


def request(node, path, body, read):
    """Sends one request. Returns the result or a final refusal, or else the seconds to wait before using this node."""
    url = urllib.parse.urlsplit(node)
    connect = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
    try:
        with contextlib.closing(connect(url.netloc, timeout=2)) as connection:  # 2 s for each address of the name
            connection.connect()
            untrusted.discard(node)
            connection.sock.settimeout(40)
            connection.request("POST" if body else "GET", url.path.rstrip("/") + path, body, headers)
            response = connection.getresponse()
            if response.status == 200:
                return "result", read(response)
            if response.status < 500 and response.status not in (408, 429):
                return "refusal", json.load(response)["error"]
            return "retry", int(response.headers.get("Retry-After", 0))
    except ssl.SSLCertVerificationError as error:
        untrusted.add(node)
        return ("refusal", str(error)) if untrusted == set(nodes) else ("retry", 0)
    except (OSError, ValueError, KeyError, StopIteration, http.client.HTTPException):
        return "retry", 0  # the outcome is unknown


def ask(path, body=None, read=json.load):
    """Sends the same request to the next node after 100 ms or after a failure, and returns the first final outcome."""
    idle, outcomes, sent = collections.deque(nodes), queue.SimpleQueue(), 0

    def attempt(node):
        kind, value = request(node, path, body, read)
        outcomes.put((kind, value))
        if kind == "retry":
            time.sleep(max(value, 0.1))
            idle.append(node)

    while True:
        if idle:  # earlier requests stay open
            threading.Thread(target=attempt, args=[idle.popleft()], daemon=True).start()
            sent += 1
        with contextlib.suppress(queue.Empty):
            kind, value = outcomes.get(timeout=0.1)
            if kind == "result":
                return value
            if kind == "refusal":
                warning = "\nAnother attempt may still be executed, until the nonce is used."
                sys.exit(json.dumps(value) + (warning if body and sent > 1 else ""))


def own_event(stream):
    blocks = (json.loads(line[5:]) for line in stream if line.startswith(b"data:"))
    return next(event for block in blocks for event in block["events"] if event["tx"] == tx_hash)


key = json.load(open(key_file))
status, account = ask("/v1/status"), ask("/v1/accounts/" + key["public_key"])
payload = json.dumps({
    "chain_id": status["chain_id"], "genesis": status["genesis"], "public_key": key["public_key"],
    "nonce": account["nonce"], "messages": [{"type": "transfer", "to": receiver, "asset": "native", "amount": amount}],
    "salt": secrets.token_hex(16),  # keeps this payment distinct from an equal one with the same nonce
})
signed = b"baton/tx/v1\n" + payload.encode()
tx_hash = hashlib.sha256(signed).hexdigest()
signature = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(key["private_key"])).sign(signed)
receipt = ask("/v1/transactions", json.dumps({"payload": payload, "signature": signature.hex()}).encode())
print("final in block", receipt["height"])
event = ask(f"/v1/events?type=transfer&account={receiver}&from={receipt['height']}", read=own_event)
print("the receiver has got", event["fields"]["amount"], event["fields"]["asset"])
