package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/localnet"
)

// Node is one member of the cluster. Its methods may be called from any goroutine.
type Node struct {
	*localnet.Node
	Trace string
	// PeerAddr is the address of the node's peer port.
	PeerAddr netip.AddrPort

	disk string // mount point of its disk
	size int64  // size of the disk in bytes

	suspended time.Duration // total suspend time simulated by ShiftClock

	c *Cluster
}

// FullHistoryHolders returns the set of member IDs that store all blocks, according to the node's cluster status.
// The set is empty if the node does not respond.
func (n *Node) FullHistoryHolders(ctx context.Context) map[string]bool {
	var c api.Cluster
	_ = n.GetJSON(ctx, 5*time.Second, "/v1/cluster", &c) // on error, c lists no members
	holders := map[string]bool{}
	for _, m := range c.Members {
		if m.Base == 1 {
			holders[m.ID] = true
		}
	}
	return holders
}

// worker returns the PID of the node's worker, or 0 if the node has no supervisor or is not running.
func (n *Node) worker() int {
	if !n.Running() {
		return 0
	}
	for _, p := range children(n.Process().PID()) {
		if p.runs() {
			return p.pid
		}
	}
	return 0
}

// KillWorker kills only the worker. The supervisor must then start a new one. It returns false if the node has no
// supervisor.
func (n *Node) KillWorker() bool {
	pid := n.worker()
	return pid != 0 && syscall.Kill(pid, syscall.SIGKILL) == nil
}

// KillSupervisor kills only the supervisor, and returns the PID of the worker, which is then expected to exit. It
// returns 0 if the node has no supervisor.
func (n *Node) KillSupervisor() (worker int) {
	worker = n.worker()
	if worker == 0 {
		return 0
	}
	p := n.Process()
	p.ExpectExit()
	_ = syscall.Kill(p.PID(), syscall.SIGKILL)
	<-p.Exited()
	return worker
}

// OrphanRuns reports whether a worker is still running after its supervisor was killed. The kernel reparents such a
// worker to baton-chaos, which is PID 1 in the sandbox.
func OrphanRuns(worker int) bool {
	return slices.ContainsFunc(children(1), func(p process) bool { return p.pid == worker && p.runs() })
}

// PIDs returns the process IDs of a started node: its supervisor and, if it has one, its worker.
func PIDs(n *localnet.Node) []int {
	pids := []int{n.Process().PID()}
	for _, p := range children(pids[0]) {
		if p.runs() {
			pids = append(pids, p.pid)
		}
	}
	return pids
}

// process holds the first fields of /proc/PID/stat.
type process struct {
	pid, parent int
	name, state string
}

func (p process) runs() bool { return p.state != "Z" && p.state != "X" }

// children returns the children of a process.
func children(parent int) (all []process) {
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, file := range files {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // the process has exited
		}
		var p process
		if _, err := fmt.Sscan(string(stat), &p.pid, &p.name, &p.state, &p.parent); err == nil && p.parent == parent {
			all = append(all, p)
		}
	}
	return all
}

// ShiftClock sets the offset of the node's wall clock to wall, and advances its boot clock as if the machine had been
// suspended for the given duration. As on a real machine, the boot clock never goes backwards; if it did, the node's
// timers would stall until it caught up.
//
// ShiftClock works only with binaries built with the `faults` tag, which read the offsets from a file every few
// milliseconds.
func (n *Node) ShiftClock(wall, suspended time.Duration) error {
	n.suspended += suspended
	return writeAtomically(n.clockFile(), fmt.Sprintf("%d %d\n", int64(wall), int64(n.suspended)))
}

// InjectDiskFault sets the node's disk fault, such as "fsync-error" or "slow 120ms", or clears it if fault is "". It
// works only with binaries built with the `faults` tag. See node/test/mutants/faultmachine for the list of faults.
func (n *Node) InjectDiskFault(fault string) error { return writeAtomically(n.diskFaultFile(), fault) }

func (n *Node) diskFaultFile() string { return filepath.Join(n.Dir, "disk-fault") }

// writeAtomically replaces a file in such a way that readers never see a partial write.
func writeAtomically(path, text string) error {
	if err := os.WriteFile(path+".next", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".next", path)
}

func (n *Node) clockFile() string { return filepath.Join(n.Dir, "clock") }
