# Runs two nodes on machines whose /etc/hosts is that of Debian's installer. B is the program, D a directory.
mount -t tmpfs tmpfs /run
"$B" init --nodes 2 --hosts alpha,beta --out "$D/c" >/dev/null
printf '127.0.0.1 localhost\n127.0.1.1 alpha\n10.9.0.2 beta\n' >"$D/hosts1"
printf '127.0.0.1 localhost\n127.0.1.1 beta\n10.9.0.1 alpha\n' >"$D/hosts2"
on() { # on MACHINE COMMAND...
	nsenter --net="/run/netns/h$1" unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$D/hosts$1" "${@:2}"
}
ip netns add h1
ip netns add h2
ip link add name eth0 netns h1 type veth peer name eth0 netns h2
for i in 1 2; do
	on $i ip addr add 10.8.$((i - 1)).1/24 dev eth0 # another network of the machine
	on $i ip addr add 10.9.0.$i/24 dev eth0
	on $i ip link set lo up
	on $i ip link set eth0 up
	on $i "$B" run --config "$D/c/node$i/config.json" >"$D/log$i" 2>&1 &
done
trap 'cat "$D"/log? >&2' ERR
on 1 timeout 120 sh -c 'until "$B" status --config "$D/c/node1/config.json" | grep -o "^[*] node"; do sleep 0.1; done'
on 1 "$B" block show latest --config "$D/c/node1/config.json"
on 2 "$B" block show latest --api http://alpha:7002
on 1 ss -lntu
