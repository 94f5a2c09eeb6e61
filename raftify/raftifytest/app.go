package raftifytest

import "github.com/baton-ha/baton/raftify/core"

// Application is the part of a node above the election, with its own messages and its own data on the node's disk. It
// sends a Payload with Net.Send, writes a Record with Disk.Write, and sets timers with Node.After. A program that has
// neither messages nor data needs only Config.Hook.
type Application interface {
	// Open begins a process on the data of the disk, and returns the hook for its core.
	Open(now core.Instant) core.Hook
	// Started is called when the core exists, before its first input.
	Started()
	// Ready carries out the application's output. It is called at least once in each turn, after the node has carried
	// out rd. It reports whether there is more output.
	Ready(now core.Instant, rd core.Ready) (more bool)
	// EndTurn is called when neither the core nor the application has more output.
	EndTurn()
	// Stopped is called when the process has ended and its pending records are applied or lost.
	Stopped()

	// Backup copies the application's data, and returns the position that a process would show with the copy.
	Backup() core.Position
	// Restore replaces the data by the newest copy.
	Restore()
	// Erase replaces the data by that of a new node.
	Erase()
}

// hookOnly is the Application of Config.Hook.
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

// NewApp returns a simple hook: its takeover is done once it is durable, and that counts as a commit. ready is
// called for each leadership transfer, and returns whether the target ever catches up. Nil: it always does.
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
