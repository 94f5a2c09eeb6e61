#!/usr/bin/env bash
# The client for scenarios that need a steady load. It runs on admin, and appends each receipt to the file "receipts".
#
#	payer start         send payments in the background, and wait for the first receipts
#	payer stop          stop sending payments
#	payer grow          also create many accounts in the background, until the unit "grow" is stopped
#	payer await         wait for five more receipts
#	payer verify        fail unless node1 to node3 return every receipt unchanged
#	payer survived      wait until the cluster accepts payments again, and all nodes have all receipts
#	payer healthy       like survived, but also require three voters that reject requests without a token
#	payer lost HEIGHT   fail unless the nodes have lost exactly the receipts from that height on, and at least one
set -euo pipefail
export SSL_CERT_FILE=cluster/ca.pem BATON_TOKEN=file:cluster/client.token

retry() {
	local end=$((SECONDS + 120))
	until "$@"; do
		((SECONDS < end)) || return 1
		sleep 0.2
	done
}

# Nobody owns the payee's account, so `tx transfer` would refuse it.
pay() {
	while :; do
		baton tx send --api https://10.0.0.1:7002,https://10.0.0.2:7002,https://10.0.0.3:7002 --timeout 5s \
			--message "$(printf '{"type":"transfer","to":"%064x","asset":"native","amount":"1"}' 1)" \
			--key me.json --idempotency-key "$SRANDOM$SRANDOM" >>receipts || sleep 0.2
	done
}

start() {
	touch receipts
	systemd-run --quiet --collect --unit payer --working-directory /root bash payer pay
	await
}

grow() {
	[[ -e grow.json ]] || baton tx transfer --api https://10.0.0.3:7002 --key me.json \
		--to "$(baton key new --out grow.json)" --amount 400000 --idempotency-key grow
	systemd-run --quiet --collect --unit grow --working-directory /root -p Restart=always -p RestartSec=1 \
		-p StartLimitIntervalSec=0 python3 checkpoints.py grow https://10.0.0.3:7002
}

stop() { systemctl stop payer; }
has() { (($(grep -c ^final: receipts) >= $1)); }
await() { retry has $(($(grep -c ^final: receipts) + 5)); }

# parse prints the transaction hash, height and block hash of each receipt on standard input, sorted.
parse() { sed -En 's/^final: transaction (\w+) .* ([0-9]+) \((\w+)\)$/\1 \2 \3/p' | sort -u; }

# compare NUMBER fails unless that node returns all receipts in the file "expected", and none in the file "unexpected".
compare() {
	local lost kept
	sed -E "s|(\w+) .*|url https://10.0.0.$1:7002/v1/transactions/\1|" expected unexpected |
		curl -sS --fail-early -m 10 --cacert cluster/ca.pem --oauth2-bearer "$(<cluster/client.token)" -K - >responses || return
	sed -En 's/^\{"hash":"(\w+)".*"height":([0-9]+),.*"block_hash":"(\w+)".*/\1 \2 \3/p' responses | sort -u >returned
	lost=$(comm -23 expected returned | wc -l)
	kept=$(comm -12 unexpected returned | wc -l)
	echo "node$1 lacks $lost of $(wc -l <expected) receipts, and has $kept of $(wc -l <unexpected) declared lost"
	((lost == 0 && kept == 0))
}

# verify [retry]
verify() {
	parse <receipts >expected
	: >unexpected
	test -s expected
	for i in 1 2 3; do "$@" compare $i; done
}

# lost HEIGHT [retry] requires a stopped client. If the check passes, it removes the lost receipts from "receipts", so
# the loss does not excuse any later receipt.
lost() {
	awk -v height="$1" '$9 < height' receipts >remaining
	parse <remaining >expected
	parse <receipts | comm -23 - expected >unexpected
	test -s expected
	for i in 1 2 3; do "${@:2}" compare $i; done
	test -s unexpected
	mv remaining receipts
}

survived() {
	await
	verify retry
}

all_vote() { baton status --api https://10.0.0.1:7002 --token file:cluster/monitor.token | grep '^OK: 3 of 3 voters'; }

healthy() {
	retry all_vote
	survived
	for i in 1 2 3; do
		curl -sS --cacert cluster/ca.pem https://10.0.0.$i:7002/v1/status | grep bad_token
		curl -sS --cacert cluster/ca.pem https://10.0.0.$i:7002/v1/transactions -d '{}' | grep bad_token
	done >/dev/null
}

"$@"
