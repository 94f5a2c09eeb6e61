#!/usr/bin/env bash
# shellcheck disable=SC2016 # the inner shells expand these variables
# Starts three nodes with host names while no name server knows them, and then while the first of two name servers is
# dead. B is the program, D a directory.
ip link set lo up
for i in 1 2 3 53 54; do ip addr add 10.66.0.$i/32 dev lo; done
printf 'nameserver 10.66.0.53\nnameserver 10.66.0.54\n' >"$D/resolv.conf"
mount --bind "$D/resolv.conf" /etc/resolv.conf
serve() { # serve ADDRESS dead|alive: a name server that knows n1.test to n3.test
	python3 - "$@" <<'END'
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.bind((sys.argv[1], 53))
while True:
    query, sender = s.recvfrom(512)
    end = query.index(0, 12) + 5
    known = query[end - 3] == 1 and query[13:15] in (b"n1", b"n2", b"n3")
    record = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4\x0a\x42\0" + bytes([query[14] % 16]) if known else b""
    if sys.argv[2] == "alive":
        s.sendto(query[:2] + b"\x81\x80\0\1\0" + bytes([known]) + b"\0\0\0\0" + query[12:end] + record, sender)
END
}
"$B" init --insecure --out "$D/c" --hosts n1.test,n2.test,n3.test --fund "$("$B" key new --out "$D/me.json")=10" >/dev/null
"$B" bootstrap --config "$D/c/node1/config.json" >/dev/null
for i in 1 2 3; do
	"$B" config set --config "$D/c/node$i/config.json" election.timeout 1200ms >/dev/null
	echo "10.66.0.$i n$i.test" >"$D/hosts$i" # each machine knows its own name
	unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$D/hosts$i" \
		"$B" run --config "$D/c/node$i/config.json" >"$D/log$i" 2>&1 &
done
trap 'cat "$D"/log? >&2' ERR
timeout 60 sh -c 'until "$B" status --api http://10.66.0.1:7002 2>&1 | grep "node2 .* does not resolve"; do sleep 0.5; done'

serve 10.66.0.53 dead &
until ss -lnu | grep -q 10.66.0.53:53; do sleep 0.1; done
serve 10.66.0.54 alive &
"$B" tx transfer --api http://n1.test:7002 --timeout 2m --key "$D/me.json" --amount 1 \
	--to "$("$B" key show --key "$D/me.json")" --idempotency-key "$(date +%s%N)"
