#!/usr/bin/env bash
# shellcheck disable=SC2016 # the inner shells expand these variables
# Runs two nodes on machines whose /etc/hosts is that of Debian's installer. B is the program, D a directory.
mount -t tmpfs tmpfs /run
"$B" init --nodes 2 --hosts alpha,beta --out "$D/c" >/dev/null
export SSL_CERT_FILE="$D/c/ca.pem" BATON_TOKEN="file:$D/c/replica.token"
printf '127.0.0.1 localhost\n127.0.1.1 alpha\n10.9.0.2 beta\n' >"$D/hosts1"
printf '127.0.0.1 localhost\n127.0.1.1 beta\n10.9.0.1 alpha\n' >"$D/hosts2"
on() { # on MACHINE COMMAND...
	nsenter --net="/run/netns/h$1" unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$D/hosts$1" "${@:2}"
}
ip netns add h1
ip netns add h2
ip link add name eth0 netns h1 type veth peer name eth0 netns h2
# refuses TEXT COMMAND...: the command must fail on the first machine, with an error that contains TEXT.
refuses() {
	if on 1 timeout 60 "$B" "${@:2}" --config "$D/c/node1/config.json" >"$D/log0" 2>&1; then return 1; fi
	grep -q "$1" "$D/log0"
}
set -E
trap 'cat "$D"/log? >&2' ERR

# At first, only the management network is up. It has the default route.
for i in 1 2; do
	on $i ip addr add 10.8.0.$i/24 dev eth0
	on $i ip link set lo up
	on $i ip link set eth0 up
	on $i ip route add default via 10.8.0.254
done
# shellcheck disable=SC2086 # a command consists of several words
for command in run 'config check --local'; do
	refuses 'alpha resolves only to the loopback address 127.0.1.1.*/etc/hosts' $command
	BATON_LISTEN=0.0.0.0:7000 BATON_API_LISTEN=0.0.0.0:7002 \
		refuses 'advertise.*alpha resolves only to the loopback' $command
done
printf '10.8.0.1 alpha\n10.9.0.1 alpha\n10.9.0.2 beta\n' >"$D/hosts1"
refuses 'alpha resolves to several addresses' run

# One operator replaces Debian's entry, and the other adds a second entry.
printf '10.9.0.1 alpha\n10.9.0.2 beta\n' >"$D/hosts1"
echo '10.9.0.2 beta' >>"$D/hosts2"
refuses 'cannot assign requested address' run
on 1 "$B" bootstrap --config "$D/c/node1/config.json" >/dev/null
for i in 1 2; do
	on $i ip addr add 10.9.0.$i/24 dev eth0
	on $i "$B" config check --local --config "$D/c/node$i/config.json" >/dev/null
	on $i "$B" run --config "$D/c/node$i/config.json" >"$D/log$i" 2>&1 &
done
on 1 timeout 120 sh -c 'until "$B" status --config "$D/c/node1/config.json" | grep -o "^[*] node"; do sleep 0.1; done'
on 1 "$B" block show latest --config "$D/c/node1/config.json"
on 2 "$B" block show latest --api https://alpha:7002
on 2 "$B" block show latest --api https://beta:7002
on 1 ss -lntu
