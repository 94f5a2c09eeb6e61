"""Pays and follows the payment, as node/docs/API.md describes it: pay.py KEYFILE RECEIVER AMOUNT URL..."""
import hashlib, http.client, itertools, json, os, sys, time, urllib.error, urllib.request
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

key_file, receiver, amount, *nodes = sys.argv[1:]
headers = {"Authorization": "Bearer " + os.environ["BATON_TOKEN"]} if "BATON_TOKEN" in os.environ else {}


def ask(path, body=None, read=json.load):
    """Repeats the same request on one node after the other until the answer is final."""
    warning = ""
    for node in itertools.cycle(nodes):
        try:
            with urllib.request.urlopen(urllib.request.Request(node + path, body, headers), timeout=40) as answer:
                return read(answer)
        except urllib.error.HTTPError as error:
            if error.code < 500 and error.code not in (408, 429):
                sys.exit(error.read().decode() + warning)
            time.sleep(int(error.headers.get("Retry-After", 0)))
        except (OSError, ValueError, StopIteration, http.client.HTTPException):
            pass  # the outcome is unknown
        if body:
            warning = "\nAn earlier attempt may still be executed, until the nonce is used."
        time.sleep(0.1)


def own_event(stream):
    blocks = (json.loads(line[5:]) for line in stream if line.startswith(b"data:"))
    return next(event for block in blocks for event in block["events"] if event["tx"] == tx_hash)


key = json.load(open(key_file))
status, account = ask("/v1/status"), ask("/v1/accounts/" + key["public_key"])
payload = json.dumps({
    "chain_id": status["chain_id"], "genesis": status["genesis"], "public_key": key["public_key"],
    "nonce": account["nonce"], "messages": [{"type": "transfer", "to": receiver, "asset": "native", "amount": amount}],
    "salt": os.urandom(16).hex(),  # keeps this payment distinct from an equal one with the same nonce
})
signed = b"baton/tx/v1\n" + payload.encode()
tx_hash = hashlib.sha256(signed).hexdigest()
signature = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(key["private_key"])).sign(signed)
receipt = ask("/v1/transactions", json.dumps({"payload": payload, "signature": signature.hex()}).encode())
print("final in block", receipt["height"])
event = ask(f"/v1/events?type=transfer&account={receiver}&from={receipt['height']}", read=own_event)
print("the receiver has got", event["fields"]["amount"], event["fields"]["asset"])
