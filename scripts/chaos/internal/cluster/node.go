package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/cmd/launch"
)

// Node is one member of the cluster. Its methods may be called by any goroutine.
type Node struct {
	*launch.Node
	Trace string

	disk string // mount point of its disk
	size int64  // size of the disk in bytes

	suspended time.Duration // the sum of all calls of ShiftClock

	c *Cluster
}

// Worker returns the PID of the node's worker. It returns 0 if the node has no supervisor or does not run.
func (n *Node) Worker() int {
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
	pid := n.Worker()
	return pid != 0 && syscall.Kill(pid, syscall.SIGKILL) == nil
}

// KillSupervisor kills only the supervisor, and returns the PID of the worker, which must then end too. It returns 0 if
// the node has no supervisor.
func (n *Node) KillSupervisor() (worker int) {
	worker = n.Worker()
	if worker == 0 {
		return 0
	}
	p := n.Process()
	p.Expect()
	_ = syscall.Kill(p.PID(), syscall.SIGKILL)
	<-p.Ended()
	return worker
}

// OrphanRuns reports whether a worker whose supervisor was killed still runs. The kernel has made it a child of this
// program, which is the first process of its PID namespace.
func OrphanRuns(worker int) bool {
	return slices.ContainsFunc(children(1), func(p process) bool { return p.pid == worker && p.runs() })
}

// process has the first fields of /proc/PID/stat.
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
			continue // the process has ended
		}
		var p process
		if _, err := fmt.Sscan(string(stat), &p.pid, &p.name, &p.state, &p.parent); err == nil && p.parent == parent {
			all = append(all, p)
		}
	}
	return all
}

// ShiftClock sets the error of the node's wall clock, and advances its boot clock as if the machine had been suspended
// for a further time. The boot clock never goes back, as on a real machine: a node's timers would wait until it has
// caught up. It works only with programs that are built with the tag `faults`. They read the offsets from a file every
// few milliseconds.
func (n *Node) ShiftClock(wall, suspended time.Duration) error {
	n.suspended += suspended
	return writeAtomically(n.clockFile(), fmt.Sprintf("%d %d\n", int64(wall), int64(n.suspended)))
}

// InjectDiskFault sets the fault of the node's disk, such as "fsync-error" or "slow 120ms"; "" ends it. It works only
// with programs that are built with the tag `faults`. cmd/internal/faultmachine lists the faults.
func (n *Node) InjectDiskFault(fault string) error { return writeAtomically(n.diskFaultFile(), fault) }

func (n *Node) diskFaultFile() string { return filepath.Join(n.Dir, "disk-fault") }

// writeAtomically replaces a file, so that no reader sees a partial text.
func writeAtomically(path, text string) error {
	if err := os.WriteFile(path+".next", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".next", path)
}

func (n *Node) clockFile() string { return filepath.Join(n.Dir, "clock") }
