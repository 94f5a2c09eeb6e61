#!/usr/bin/env bash
# Takes the files of `init --hosts` through their life, with a replica. B is the program, D a directory.
ip link set lo up
for i in 1 2; do ip addr add "10.9.0.$i/32" dev lo; done
cd "$D" || exit
set -E
trap 'echo "line $LINENO failed" >&2; cat ./*.log >&2' ERR

node=(--config c/node1/config.json) replica=(--config c/replica1/config.json)
me=$("$B" key new --out me.json)
# refuses TEXT COMMAND...: the command must fail with an error that contains TEXT.
refuses() {
	if timeout 60 "$B" "${@:2}" >refusal.log 2>&1; then return 1; fi
	grep -q -- "$1" refusal.log
}
start_node() {
	"$B" run "${node[@]}" 2>>node.log &
	pid=$!
	until "$B" reload "${node[@]}" &>/dev/null; do kill -0 "$pid" && sleep 0.1; done
}
client() { SSL_CERT_FILE=c/ca.pem "$B" "$@" --token file:c/client.token; }
pay() { client tx transfer --api "$1" --timeout 2m --key me.json --to "$me" --amount 1 --idempotency-key "$2"; }

"$B" init --out c --hosts 10.9.0.1 --replicas 1 --fund "$me=10" >/dev/null
cp -r c/node1 image
start_node
"$B" bootstrap "${node[@]}"
pay https://10.9.0.1:7002 first

# A stranger has neither a token nor the CA.
SSL_CERT_FILE=c/ca.pem refuses token account show --api https://10.9.0.1:7002 "$me"
refuses 'not trusted' account show --api https://10.9.0.1:7002 --token file:c/client.token --timeout 1s "$me"
refuses SSL_CERT_FILE tx transfer --api https://10.9.0.1:7002 --timeout 1s --key me.json --to "$me" --amount 1 \
	--idempotency-key first

# Neither an edit nor a reload can drop the protection.
refuses 'set api.auth, or' config set "${node[@]}" api.auth ''
"$B" config set --force "${node[@]}" api.auth ''
refuses 'set api.auth, or' reload "${node[@]}"
"$B" config set --force "${node[@]}" api.listen 127.0.0.1:7002 sync.listen 127.0.0.1:7003
refuses '10.9.0.1:7002 is a network address' reload "${node[@]}" # the listeners move only at the next start
cp image/config.json c/node1/

# The replica needs a certificate before it can serve other machines. It trusts the processor through api.ca_file.
BATON_API_LISTEN=10.9.0.2:7002 refuses 'set api.tls_cert, or' run "${replica[@]}"
"$B" key cert --ca c --host 10.9.0.2 --out c/replica1
"$B" config set "${replica[@]}" api.listen 10.9.0.2:7002 api.tls_cert cert.pem api.tls_key keys/key.pem
"$B" run "${replica[@]}" 2>replica.log &
pay https://10.9.0.2:7002 second
"$B" status "${replica[@]}" --wait 2m
SSL_CERT_FILE=c/ca.pem refuses token account show --api https://10.9.0.2:7002 "$me"
kill $! && wait $!
"$B" reinit "${replica[@]}" # asks the processor

# A renewal with a new CA.
"$B" key ca --out next
"$B" key cert --ca next --host 10.9.0.2 --out c/node1
"$B" config check "${node[@]}" 2>&1 | grep 'not valid for 10.9.0.1'
"$B" key cert --ca next --host 10.9.0.1 --out c/node1
"$B" reload "${node[@]}"
cp next/ca.pem c/
pay https://10.9.0.1:7002 third

# The machine is replaced with its original image.
kill "$pid" && wait "$pid"
rm -r c/node1 && mv image c/node1
start_node
refuses 'baton bootstrap' status "${node[@]}" --wait 5s
