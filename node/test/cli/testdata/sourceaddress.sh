#!/usr/bin/env bash
# Three machines have a firewall that admits only the members' addresses, and a second address that the kernel prefers
# as the source. Node 3 is behind NAT. B is the program, D a directory.
mount -t tmpfs tmpfs /run
mount -t proc proc /proc
ip link set lo up
ip link add name switch type bridge
ip link set switch up
ip addr add fd00::99/64 dev switch nodad
on() { ip netns exec "n$1" "${@:2}"; }
baton() { on "$1" "$B" "${@:2}" --config "$D/c/node$1/config.json"; }
start() {
	ip netns exec "n$1" "$B" run --config "$D/c/node$1/config.json" >>"$D/log$1" 2>&1 &
	pids[$1]=$!
}
eventually() {
	local deadline=$((SECONDS + 120))
	until "$@"; do
		((SECONDS < deadline)) || return 1
		sleep 0.2
	done
}
says() { baton "${@:2}" 2>&1 | grep -- "$1"; }
counted() { on "$1" nft list counter inet firewall "$2" | grep -q 'packets [1-9]'; }
pay() { "$B" tx transfer --api 'https://[fd00::1]:7002' --timeout 2m --key "$D/me.json" --amount 1 \
	--to "$("$B" key show --key "$D/me.json")" --idempotency-key "$(date +%s%N)"; }

"$B" init --out "$D/c" --hosts fd00::1,fd00::2,fd00::3=fd00::33 --fund "$("$B" key new --out "$D/me.json")=10" >/dev/null
export SSL_CERT_FILE="$D/c/ca.pem" BATON_TOKEN="file:$D/c/replica.token"
listen=([1]=fd00::1 fd00::2 fd00::33)
for i in 1 2 3; do
	ip netns add "n$i"
	ip link add "v$i" type veth peer name eth0 netns "n$i"
	ip link set "v$i" master switch up
	on $i ip link set lo up
	on $i ip link set eth0 up
	on $i ip addr add "${listen[i]}/64" dev eth0 nodad preferred_lft 0 # deprecated, so never the kernel's choice
	on $i ip addr add "fd00::bad:$i/64" dev eth0 nodad
	on $i ip route get fd00::99 | grep -q "src fd00::bad:$i"
	on $i nft -f - <<-'END'
		table inet firewall {
			counter strangers {}
			chain input {
				type filter hook input priority 0
				iif lo accept
				ip6 saddr { fd00::1, fd00::2, fd00::3 } accept
				tcp dport 7000 counter name strangers drop
			}
		}
	END
	baton $i config set election.timeout 1200ms >/dev/null
done
on 3 ip addr add fd00::3/64 dev eth0 nodad preferred_lft 0
on 3 nft -f - <<-'END'
	table ip6 nat {
		chain in { type nat hook prerouting priority -100; ip6 daddr fd00::3 dnat to fd00::33; }
		chain out { type nat hook postrouting priority 100; oif eth0 ip6 saddr fd00::33 snat to fd00::3; }
	}
END
trap 'cat "$D"/log? >&2' ERR
for i in 1 2 3; do start $i; done
eventually baton 1 bootstrap
pay
eventually says '3 of 3 voters' 1 status

# The leader's supervisor sends the exit notice, and the followers probe the leader's peer port.
kill_leader() {
	local leader
	leader=$(baton 1 status | grep -oP '^\* node\K\d') || return
	kill -9 "$(grep -lsP "^PPid:\t${pids[leader]}\$" /proc/[0-9]*/status | cut -d/ -f3)"
}
eventually kill_leader
# Wait for the supervisor to handle the crash. If it were stopped first, it would exit with the status of its worker.
eventually grep -q 'the worker died' "$D"/log?
pay

# These commands connect to the other members while their own node is down.
kill "${pids[2]}"
wait "${pids[2]}"
eventually says 'node1 disk' 2 doctor
eventually says ':7000  node3' 2 recover show

for i in 1 2 3; do
	if counted $i strangers; then
		echo "node$i received packets from an address that is not a member's"
		exit 1
	fi
done
