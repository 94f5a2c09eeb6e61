#!/usr/bin/env bash
# Another program fills a node's disk to the last byte. B is the program, D a directory.
ip link set lo up
mkdir "$D/disk"
mount -t tmpfs -o size=100m tmpfs "$D/disk"
"$B" init --nodes 1 --out "$D/c" --fund "$("$B" key new --out "$D/me.json")=10" >/dev/null
baton() { "$B" "$@" --config "$D/c/node1/config.json"; }
pay() { "$B" tx transfer --api http://127.0.0.1:7002 --timeout 2m --key "$D/me.json" --amount 1 \
	--to "$("$B" key show --key "$D/me.json")"; }
await() {
	local deadline=$((SECONDS + 120))
	until baton status >"$D/status" 2>&1 || true; grep -q "^$1" "$D/status"; do
		((SECONDS < deadline)) || return 1
		sleep 0.2
	done
}
[ ! -d "$D/c/node1/data" ] || mv "$D/c/node1/data" "$D/disk/"
baton config set data_dir "$D/disk/data" limits.min_free_bytes 33554432 &>/dev/null
baton run >"$D/log" 2>&1 &
trap 'cat "$D/status" "$D/log" >&2' ERR
pay
cat /dev/zero >"$D/disk/junk" 2>/dev/null || true
await 'NO SPACE'
grep ^Next "$D/status"
baton check --stop node1 2>&1 || true
rm "$D/disk/junk"
await OK
pay
