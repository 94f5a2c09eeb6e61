package raftifytest

import "github.com/baton-ha/baton/raftify/core"

// Application is the layer of a simulated node above the election, with its own messages and its own data on the
// node's disk. It sends a Payload with Net.Send, writes a Record with Disk.Write, and sets timers with Node.After. A
// program that has no messages or data of its own only needs Config.Hook.
type Application interface {
	// Open starts a new process from the data on the disk, and returns the hook for its core.
	Open(now core.Instant) core.Hook
	// Started is called after the core has been created, before it receives its first input.
	Started()
	// Ready carries out the application's pending work, and reports whether there is more. It is called at least once
	// per turn, after the node has handled rd.
	Ready(now core.Instant, rd core.Ready) (more bool)
	// EndTurn is called when neither the core nor the application has more output.
	EndTurn()
	// Stopped is called after the process has exited and its pending records have been either applied or lost.
	Stopped()

	// Backup saves a copy of the application's data, and returns the position that a process started from that copy
	// would report.
	Backup() core.Position
	// Restore replaces the application's data with the latest backup.
	Restore()
	// Erase resets the application's data to that of a new node.
	Erase()
}

// hookOnly is the default Application. It provides Config.Hook, and has no messages or data of its own.
type hookOnly struct{ n *Node }

func (h hookOnly) Open(core.Instant) core.Hook {
	if hook := h.n.c.cfg.Hook; hook != nil {
		return hook(h.n.ID)
	}
	return NewApp(nil)
}

func (hookOnly) Started()                            {}
func (hookOnly) Ready(core.Instant, core.Ready) bool { return false }
func (hookOnly) EndTurn()                            {}
func (hookOnly) Stopped()                            {}
func (hookOnly) Backup() core.Position               { return core.Position{} }
func (hookOnly) Restore()                            {}
func (hookOnly) Erase()                              {}

// NewApp returns a minimal hook that completes its takeover as soon as the takeover is durable, and reports that as a
// commit. ready is called for each leadership transfer, and decides whether the target ever catches up. If ready is
// nil, the target always catches up.
func NewApp(ready func() bool) core.Hook {
	if ready == nil {
		ready = func() bool { return true }
	}
	return &app{draw: ready, ready: true}
}

type app struct {
	core.BasicHook
	draw  func() bool
	ready bool
}

func (a *app) Report() []byte                       { return []byte("report") }
func (a *app) TransferReady(core.NodeID) bool       { return a.ready }
func (a *app) Transferring(_ core.Instant, on bool) { a.ready = !on || a.draw() }
