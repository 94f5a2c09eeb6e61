#!/usr/bin/env bash
# The client for the power scenarios. It runs on admin, and appends each receipt to the file "receipts".
#
#	payer start      send payments in the background, and wait for the first receipts
#	payer stop       stop sending payments
#	payer await      wait for five more receipts
#	payer verify     fail unless node1 to node3 return every receipt unchanged
#	payer survived   wait until the cluster accepts payments again, and all nodes have all receipts
set -euo pipefail
export SSL_CERT_FILE=ca.pem BATON_TOKEN=file:shop.token

retry() {
	local end=$((SECONDS + 120))
	until "$@"; do
		((SECONDS < end)) || return 1
		sleep 0.2
	done
}

pay() {
	while :; do
		baton tx transfer --api https://10.0.0.1:7002,https://10.0.0.2:7002,https://10.0.0.3:7002 --timeout 5s \
			--key me.json --to "$(printf %064x 1)" --amount 1 >>receipts || sleep 0.2
	done
}

start() {
	touch receipts
	systemd-run --quiet --collect --unit payer --working-directory /root bash payer pay
	await
}

stop() { systemctl stop payer; }
has() { (($(wc -l <receipts) >= $1)); }
await() { retry has $(($(wc -l <receipts) + 5)); }

# compare NUMBER fails unless that node returns all receipts in the file "expected", which lists their
# transaction hashes and block hashes.
compare() {
	local lost
	sed -E "s|(\w+) .*|url https://10.0.0.$1:7002/v1/transactions/\1|" expected |
		curl -sS --fail-early -m 10 --cacert ca.pem --oauth2-bearer "$(<shop.token)" -K - >responses || return
	lost=$(sed -En 's/^\{"hash":"(\w+)".*"block_hash":"(\w+)".*/\1 \2/p' responses | comm -23 expected - | wc -l)
	echo "node$1 lacks $lost of $(wc -l <expected) receipts"
	((lost == 0))
}

# verify [retry]
verify() {
	sed -En 's/^final: transaction (\w+) .*\((\w+)\)$/\1 \2/p' receipts | sort -u >expected
	test -s expected
	for i in 1 2 3; do "$@" compare $i; done
}

survived() {
	await
	verify retry
}

"$@"
