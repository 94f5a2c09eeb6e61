package main

import (
	"os"
	"os/exec"
	"testing"
)

// TestOnlyLabDisksAreStopped tests the check that protects the host's file systems. It calls only the check, so it
// never issues the shutdown ioctl, even if the check is broken.
func TestOnlyLabDisksAreStopped(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	if _, err := os.Stat("/dev/loop-control"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and loop devices")
	}
	const script = `
export PYTHONPATH=$PWD
cd "$0"
check() { python3 -Bc 'import stopdisk, sys; stopdisk.open_disk(*sys.argv[1:]); print("accepted")' "$@" 2>&1 || true; }
mkdir disk
truncate -s 8M own.img other.img
ln -s own.img link.img
mkfs.ext4 -q own.img
check / own.img
check disk own.img
mount -o loop own.img disk
check disk own.img
check disk other.img
check disk link.img
ln -s / disk/host
check disk/host own.img
mount -t tmpfs tmpfs disk
check disk own.img
umount disk
mv other.img own.img
check disk own.img
`
	const want = `/ is not …
disk is not …
accepted
disk is not backed by other.img
disk is not backed by link.img
disk/host is not …
disk is not on a loop device
disk is not backed by own.img
`
	out, err := exec.CommandContext(t.Context(), "unshare", "--mount", "bash", "-euc", script, t.TempDir()).CombinedOutput()
	if line := firstMissingLine(want, string(out)); err != nil || line != "" {
		t.Errorf("error %v, missing line %q in:\n%s", err, line, out)
	}
}
