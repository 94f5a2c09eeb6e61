#!/usr/bin/env bash
# Clients know one host name, which has an address for each of three nodes. The first node is cut off from the others,
# and later its address is silent. B is the program, D a directory.
ip link set lo up
for i in 1 2 3; do
	ip addr add 10.9.0.$i/32 dev lo
	echo "10.9.0.$i api.test"
done >"$D/hosts"
mount --bind "$D/hosts" /etc/hosts
"$B" init --out "$D/c" --hosts 10.9.0.1,10.9.0.2,10.9.0.3 --fund "$("$B" key new --out "$D/me.json")=10" >/dev/null
export SSL_CERT_FILE="$D/c/ca.pem" BATON_TOKEN="file:$D/c/replica.token"
"$B" bootstrap --config "$D/c/node1/config.json" >/dev/null
for i in 1 2 3; do
	"$B" key cert --ca "$D/c" --host api.test --out "$D/c/node$i" >/dev/null
	"$B" config set --config "$D/c/node$i/config.json" election.timeout 1200ms >/dev/null
	"$B" run --config "$D/c/node$i/config.json" >"$D/log$i" 2>&1 &
	pids[i]=$!
done
trap 'cat "$D"/log? >&2' ERR
pay() { "$B" tx transfer --api https://api.test:7002 --timeout 2m --key "$D/me.json" --amount 1 \
	--to "$("$B" key show --key "$D/me.json")" --idempotency-key "$(date +%s%N)"; }
"$B" status --config "$D/c/node1/config.json" --wait 2m >/dev/null
pay

# Only the API port of the first node stays reachable. The rules must come before the one for local addresses.
ip rule add pref 100 lookup local
ip rule del pref 0
ip rule add pref 10 to 10.9.0.1 dport 7000 blackhole
ip rule add pref 10 from 10.9.0.1 sport 7000 blackhole
ip rule add pref 10 from 10.9.0.1 to 10.9.0.2/31 blackhole
pay

# Packets to the first address now vanish without an error, as if its machine had lost power.
kill "${pids[1]}"
wait "${pids[1]}" || true
ip addr del 10.9.0.1/32 dev lo
ip route add 10.9.0.1/32 dev lo src 10.9.0.3
pay
