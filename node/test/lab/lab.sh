#!/usr/bin/env bash
# Runs Debian machines in Linux namespaces, each with a real systemd, sshd and journald. Requires root.
#
#   lab.sh boot MACHINE...      power machines on and wait until they have booted; a new machine gets a fresh disk
#   lab.sh on MACHINE [SCRIPT]  open a root shell on a machine, or run a script there
#   lab.sh cut MACHINE...       cut the power, which loses all unsynced data except on the shared volume
#   lab.sh wipe MACHINE...      cut the power and erase the disk
#   lab.sh unplug MACHINE...    disconnect the network cable; `plug` reconnects it
#   lab.sh down                 wipe all machines, and remove their network and shared volume
#
# The machines are node1 to node8 (10.0.0.1 to 10.0.0.8) and admin (10.0.0.9), the operator's workstation. They can
# reach each other but nothing else. Only admin can log in to the other machines. All machines mount a shared volume at
# /mnt/backup. They share the host's kernel, so do not rely on them to contain untrusted programs.
#
# LAB is the directory that holds the disks (default: /var/lib/baton-lab). The files in $LAB/home are copied to /root on
# each new machine. SUITE is the Debian release for new machines (default: bookworm). Its image is built once and cached
# in /var/cache/baton-lab. FS is the file system of new disks: ext4 (the default) or xfs. DISK is their size
# (default: 5G).
set -euo pipefail
umask 022
LAB=$(realpath -m "${LAB:-/var/lib/baton-lab}")
export LAB
self=$(realpath "$0")
name=baton-lab-$(cksum <<<"$LAB" | cut -d' ' -f1) # names the switch's network namespace and the cgroup
cgroup=$(findmnt -fnt cgroup2 -o TARGET || true)/$name
packages=systemd,systemd-sysv,dbus,openssh-server,openssl,curl,iproute2,procps,passwd,less,nano,python3,ansible-core,nftables
packages+=,sudo,prometheus

die() {
	echo "lab: $*" >&2
	exit 1
}

# await COMMAND... retries a command until it succeeds, for up to two minutes.
await() {
	local end=$((SECONDS + 120))
	until "$@"; do
		((SECONDS < end)) || return 1
		sleep 0.1
	done
}

# number MACHINE prints the last octet of the machine's IP address.
number() {
	case $1 in
	node[1-8]) echo "${1#node}" ;;
	admin) echo 9 ;;
	*) die "unknown machine $1: expected node1 to node8, or admin" ;;
	esac
}

# init_pid MACHINE prints the process id of the machine's systemd. It fails while the machine is off.
init_pid() {
	local pid
	for pid in $(cat "$cgroup/$1/init.scope/cgroup.procs" 2>/dev/null); do
		if grep -qsP '^NSpid:.*\t1$' "/proc/$pid/status"; then
			echo "$pid"
			return
		fi
	done
	return 1
}

is_off() { [[ ! -d $LAB/$1 ]] || flock -n "$LAB/$1" true; }
is_detached() { [[ -z $(losetup --associated "$LAB/$1/fs.img") ]]; }
has_booted() { [[ $( (on "$1" 'systemctl is-system-running --wait') 2>/dev/null </dev/null) =~ running|degraded ]]; }
remove_cgroup() { [[ ! -d $1 ]] || find "$1" -depth -type d -delete 2>/dev/null; }

# make_image DIRECTORY builds the root file system that all machines share, unless it already exists.
make_image() (
	mkdir -p "${1%/*}"
	exec 9<"${1%/*}"
	flock 9
	[[ ! -d $1 ]] || exit 0
	echo "lab: building the image $1" >&2
	rm -rf --one-file-system "$1.part"
	unshare --mount mmdebstrap --quiet --mode=root --variant=apt --format=directory --dpkgopt=force-unsafe-io \
		--include=$packages "${SUITE:-bookworm}" "$1.part"
	chroot "$1.part" systemctl -q --root / enable systemd-networkd
	chroot "$1.part" systemctl -q --root / disable prometheus
	chroot "$1.part" systemctl -q --root / mask getty.target apt-daily.timer apt-daily-upgrade.timer fstrim.timer
	: >"$1.part/etc/resolv.conf"
	mv "$1.part" "$1"
)

make_switch() {
	[[ -e $LAB/ssh ]] || ssh-keygen -q -t ed25519 -N '' -C admin -f "$LAB/ssh"
	[[ ! -e /run/netns/$name ]] || return 0
	ip netns add "$name"
	ip -n "$name" link add switch up type bridge
}

# make_disk MACHINE creates a new machine's disk, which stores the files that differ from the shared image. The first
# boot moves the initial files onto it.
make_disk() {
	local disk=$LAB/$1/disk image
	image=/var/cache/baton-lab/${SUITE:-bookworm}-$(cksum <<<$packages | cut -d' ' -f1)
	make_image "$image"
	mkdir -p "$LAB/$1"/{fs,root} "$disk/etc/systemd/network"
	ln -s "$image" "$LAB/$1/image"
	truncate -s "${DISK:-5G}" "$LAB/$1/fs.img"
	"mkfs.${FS:-ext4}" -q "$LAB/$1/fs.img"
	echo "$1" >"$disk/etc/hostname"
	tr -d - </proc/sys/kernel/random/uuid >"$disk/etc/machine-id"
	printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$1" >"$disk/etc/hosts"
	printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.0.%s/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' \
		"$(number "$1")" >"$disk/etc/systemd/network/eth0.network"
	# The machines share the host's memory. This limit gives each node a state cache of 192 MiB, and leaves its config
	# as the guides and playbooks wrote it.
	mkdir "$disk/etc/systemd/system.conf.d"
	printf '[Manager]\nDefaultEnvironment=GOMEMLIMIT=1536MiB\n' >"$disk/etc/systemd/system.conf.d/memory.conf"
	install -d -m 700 "$disk/root" "$disk/root/.ssh"
	cp -R "$LAB/home/." "$disk/root"
	cp "$LAB/ssh.pub" "$disk/root/.ssh/authorized_keys"
	if [[ $1 == admin ]]; then
		cp "$LAB/ssh" "$disk/root/.ssh/id_ed25519"
		printf 'StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\n' >"$disk/root/.ssh/config"
	fi
}

boot() {
	[[ $cgroup != "/$name" ]] || die "the lab requires cgroup2"
	[[ -d $LAB ]] || install -d -m 700 "$LAB"
	mkdir -p "$LAB/home" "$LAB/backup-volume"
	make_switch
	for machine; do
		[[ -d $LAB/$machine ]] || make_disk "$machine"
		if is_off "$machine"; then
			# A disk that is still attached would be mounted with its old page cache.
			await is_detached "$machine" || die "the disk of $machine is still in use"
			setsid -f flock -o "$LAB/$machine" unshare --mount "$self" power "$machine" \
				&>>"$LAB/$machine/log" </dev/null
		fi
	done
	for machine; do
		await has_booted "$machine" || die "$machine did not boot: $(tail "$LAB/$machine/log")"
	done
}

# power MACHINE runs a machine until it powers off. When a machine reboots, the kernel terminates its systemd with
# SIGHUP (status 129), and the loop starts it again.
#
# It mounts the disk in its own mount namespace, so that no other namespace can inherit the mount and keep it alive.
# Other processes reach the disk through the link "mounted".
power() {
	local status=129 dir=$LAB/$1
	mount -o loop "$dir/fs.img" "$dir/fs"
	ln -sfn "/proc/$$/root$dir/fs" "$dir/mounted"
	if [[ -d $dir/disk ]]; then
		mv "$dir/disk" "$dir/fs"
		mkdir "$dir/fs/work"
		sync -f "$dir/fs"
	fi
	while ((status == 129)); do
		status=0
		mkdir -p "$cgroup/$1"
		(
			echo $BASHPID >"$cgroup/$1/cgroup.procs"
			exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child "$self" init "$1"
		) || status=$?
		ip -n "$name" link del dev "$1" 2>/dev/null || true
		await remove_cgroup "$cgroup/$1"
	done
}

# init MACHINE runs as the machine's PID 1. It mounts the file systems and then executes systemd. Kernel settings are
# read-only, except for the network settings.
init() {
	cd "$LAB/$1"
	ip link add eth0 address "02:00:00:00:00:0$(number "$1")" type veth peer name "$1" netns "$name"
	ip -n "$name" link set dev "$1" master switch up
	mount -t overlay -o lowerdir=image/,upperdir=fs/disk,workdir=fs/work overlay root
	cd root
	mount -t proc proc proc
	mount --bind proc/sys/net proc/sys/net
	mount --rbind proc/sys proc/sys
	mount -o remount,bind,ro proc/sys
	[[ ! -e proc/sysrq-trigger ]] || mount --bind -o ro proc/sysrq-trigger proc/sysrq-trigger
	mount -t sysfs -o ro sysfs sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs -o mode=755 tmpfs dev
	cp -a /dev/{null,zero,full,random,urandom,tty} dev
	mkdir dev/pts dev/shm
	mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
	ln -s pts/ptmx dev/ptmx
	cat /proc/sys/kernel/random/uuid >dev/.boot_id
	mount --bind dev/.boot_id proc/sys/kernel/random/boot_id
	mkdir -p mnt/backup
	mount --bind "$LAB/backup-volume" mnt/backup
	pivot_root . media
	hash -r
	umount --lazy /media
	mount --make-rshared / # otherwise systemd cannot pass credentials to units
	exec env -i container=other "${confined[@]}" /lib/systemd/systemd
}

# Drop the capabilities that would let a machine set the host's clock or modify its kernel.
confined=(/usr/bin/setpriv --bounding-set
	'-sys_time,-sys_module,-sys_rawio,-syslog,-wake_alarm,-audit_control,-audit_read,-mac_admin,-mac_override')

on() {
	local pid shell=(bash --login)
	pid=$(init_pid "$1") || die "$1 is off"
	(($# == 1)) || shell=(bash -c "${*:2}")
	exec nsenter --target "$pid" --mount --uts --ipc --net --pid --root env -i -C /root HOME=/root LC_ALL=C.UTF-8 \
		TERM="${TERM:-dumb}" PATH=/usr/sbin:/usr/bin:/sbin:/bin "${confined[@]}" "${shell[@]}"
}

plug() { ip -n "$name" link set dev "$1" master switch; }
unplug() { ip -n "$name" link set dev "$1" nomaster; }

# switch_off MACHINE kills all of a machine's processes, and succeeds if the machine is off.
switch_off() {
	unplug "$1" || true # first, so that peers do not see connections close
	echo 1 >"$cgroup/$1/cgroup.kill" || true
	is_off "$1"
} 2>/dev/null

kill_machines() {
	for machine; do switch_off "$machine" || true; done
	for machine; do await switch_off "$machine" || die "$machine is still on"; done
}

# cut_power MACHINE... freezes all the machines first, so that they fail at the same moment and never see a disk error.
# It stops their disks before it kills their processes, because unmounting a disk would flush it.
cut_power() {
	local running=() flushed=()
	for machine; do is_off "$machine" || running+=("$machine"); done
	for machine in "${running[@]}"; do echo 1 >"$cgroup/$machine/cgroup.freeze" || true; done
	for machine in "${running[@]}"; do
		python3 "${self%/*}/stopdisk.py" "$LAB/$machine"/{mounted,fs.img} || flushed+=("$machine")
	done
	kill_machines "$@"
	((${#flushed[@]} == 0)) || die "failed to discard the unsynced data of ${flushed[*]}"
}

wipe() {
	kill_machines "$@"
	for machine; do [[ ! -L $LAB/$machine/image ]] || rm -rf "${LAB:?}/$machine"; done
}

down() {
	wipe node{1..8} admin
	rm -rf "$LAB/backup-volume"
	[[ ! -e /run/netns/$name ]] || ip netns del "$name"
	remove_cgroup "$cgroup"
}

command=${1:-}
case $command:$# in
down:1) ;;
*:[01]) command=help ;;
on:*) number "$2" >/dev/null ;;
*) for machine in "${@:2}"; do number "$machine" >/dev/null; done ;;
esac
[[ $command == help ]] || ((EUID == 0)) || die "this command must be run as root"
case $command in
boot | on | wipe | down | power | init) "$@" ;;
cut) cut_power "${@:2}" ;;
plug | unplug) for machine in "${@:2}"; do "$command" "$machine"; done ;;
*) awk 'NR > 1 {if (!sub(/^# ?/, "")) exit 1; print}' "$self" ;;
esac
