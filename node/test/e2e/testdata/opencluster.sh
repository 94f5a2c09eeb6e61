#!/usr/bin/env bash
# Rolls an open cluster with a replica forward and back, with the changelog's steps, while a client pays.
# OLDER and NEWER are the programs, and the working directory is empty.
ip link set lo up
for i in 1 2 3 4; do ip addr add "10.9.0.$i/32" dev lo; done
set -E
trap 'echo "line $LINENO failed" >&2; tail -n 20 ./*.log >&2' ERR

declare -A pids
on() { "$1" "${@:3}" --config "c/$2/config.json"; } # on PROGRAM NODE COMMAND...
start() {
	"$1" run --config "c/$2/config.json" 2>>"$2.log" &
	pids[$2]=$!
}
# refuses TEXT COMMAND...: the command must fail with an error that contains TEXT.
refuses() {
	if "${@:2}" >refusal.log 2>&1; then return 1; fi
	grep -q -- "$1" refusal.log
}
eventually() {
	local deadline=$((SECONDS + 120))
	until "$@"; do
		((SECONDS < deadline)) || return 1
		sleep 0.1
	done
}
pay() {
	"$NEWER" tx transfer --api "$1" --timeout 2m --key me.json --to "$me" --amount 1 --idempotency-key "$SRANDOM"
}
# roll INSTALLED NEXT replaces the program of one node after another.
roll() {
	for id in node1 replica1 node2 node3; do
		[[ $id == replica1 ]] || on "$1" "$id" check --stop "$id" --wait 2m
		on "$2" "$id" config check
		[[ $id == replica1 ]] || on "$2" "$id" check --stop "$id" --wait 2m
		kill "${pids[$id]}" && wait "${pids[$id]}"
		start "$2" "$id"
		[[ $id == replica1 ]] || on "$2" "$id" check --voter "$id" --wait 2m
		pay http://10.9.0.4:7002
	done
}

me=$("$OLDER" key new --out me.json)
"$OLDER" init --out c --hosts 10.9.0.1,10.9.0.2,10.9.0.3 --replicas 1 --fund "$me=10"
on "$OLDER" replica1 config set api.listen 10.9.0.4:7002
for id in node1 node2 node3 replica1; do start "$OLDER" "$id"; done
pay http://10.9.0.4:7002
while [[ ! -e finished ]]; do
	pay http://10.9.0.1:7002,http://10.9.0.2:7002,http://10.9.0.3:7002 >>payer.log && sleep 0.2 || exit
done &
payer=$!
on "$OLDER" node1 status --wait 2m

# Without the upgrade step, the checks stop the rollout, but the operator can still look at the cluster.
refuses BATON_INSECURE=true on "$NEWER" node1 config check
refuses BATON_INSECURE=true on "$NEWER" replica1 config check
eventually refuses BATON_INSECURE=true on "$NEWER" node1 check --stop node1
on "$NEWER" node1 status --wait 2m

# The installed program judges a key that the running one does not know, but the other files must still fit the chain.
cp -a c/node1/config.json c/node1/keys/processor.json c/genesis.json .
"$NEWER" init --out other
on "$NEWER" node1 config set insecure true
eventually refuses 'would fail to restart.*insecure' on "$NEWER" node2 check --stop node1
on "$NEWER" node1 check --stop node1 --wait 2m
cp other/node1/keys/processor.json c/node1/keys/
eventually refuses "but the chain's key is" on "$NEWER" node1 check --stop node1
cp processor.json c/node1/keys/
on "$NEWER" node1 config set genesis_file ../../other/genesis.json
eventually refuses 'does not describe block 0' on "$NEWER" node1 check --stop node1
on "$NEWER" node1 config set genesis_file ../genesis.json sync.pin.height 1 sync.pin.hash "$me"
eventually refuses 'sync.pin' on "$NEWER" node1 check --stop node1
cp config.json c/node1/

export BATON_INSECURE=true
roll "$OLDER" "$NEWER"
roll "$NEWER" "$OLDER"
touch finished
wait "$payer"
