package protocol

import (
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// In some runs the chain upgrades to a second version of the ledger's code, and nodes restart with binaries that
// contain either version or both (internals/execution.md U1 to U9).

// program is a bit set of the ledger versions that a node's binary contains.
type program uint8

const (
	oldProgram program = 1 << iota
	newProgram
	bothPrograms = oldProgram | newProgram
)

// versionNames are the version names used in block headers.
var versionNames = [...]string{"1", "2"}

func (p program) has(version uint8) bool { return p&(1<<version) != 0 }

// switchAccount is the pseudo-account of the transaction that switches the chain to the second version. That
// transaction is always the last in its block.
const switchAccount = 0xff

// stateAfter returns the state after a block that the node has executed, installed or stored.
func (n *node) stateAfter(h block.Hash) (state, bool) {
	b := n.s.led.blocks[h]
	if b == nil {
		return state{}, false
	}
	if stored, ok := n.disk.HashAt(b.Header.Height); !n.exec.known[h] && (!ok || stored != h) {
		return state{}, false
	}
	return n.s.led.after[h], true
}

// codeAfter implements replication.Options.CodeAfter.
func (n *node) codeAfter(h block.Hash) replication.NextCode {
	st, known := n.stateAfter(h)
	if !known {
		return replication.NextCode{}
	}
	return replication.NextCode{Missing: !n.program.has(st.version), Since: st.since}
}

// mayBuild reports whether the node can build the next block. If the upgrade is due, it also returns the transaction
// that switches versions. The upgrade is due once switchAt has passed and at least as many nodes as there are voters
// have the new code (U7).
func (n *node) mayBuild(parent state, tip replication.Ref) (end []ledgerTx, ok bool) {
	s := n.s
	atSwitch := parent.since > 0 && parent.since == tip.Height
	if !n.program.has(parent.version) || atSwitch && !n.ch.MayActivate(n.Core()) {
		return nil, false
	}
	if s.switchAt == 0 || s.Now() < s.switchAt || parent.version > 0 {
		return nil, true
	}
	ready := 0
	for _, o := range s.nodes {
		ready += btoi(o.Up() && o.program.has(1))
	}
	if ready >= len(n.Status.Cfg.Voters()) {
		end = []ledgerTx{{account: switchAccount}}
	}
	return end, true
}

// checkAppended checks that an appended block has the version that its parent's state calls for, and that the node has
// the code for that version (I20).
func (n *node) checkAppended(b *block.Block) {
	parent := n.s.led.after[b.Header.Parent]
	if want := versionNames[parent.version]; b.Header.ChainVersion != want {
		n.s.violate("I20: %s appends block %d of version %s, its parent's state names %s", n.ID, b.Header.Height,
			b.Header.ChainVersion, want)
	}
	if !n.program.has(parent.version) {
		n.s.violate("I20: %s appends block %d of version %s, and has no code for it", n.ID, b.Header.Height,
			b.Header.ChainVersion)
	}
	if parent.version > 0 {
		n.s.reached("block of the second version")
	}
}

// isObserver reports whether the node's binary contains only a version that the chain has not reached yet. Such a node
// cannot execute blocks, so it follows the chain by installing each newer snapshot (U4).
func (n *node) isObserver() bool {
	return n.program == newProgram && n.s.led.after[n.ch.Commit().Hash].version == 0
}

// mayInstall reports whether the node's binary allows it to install a snapshot of the state after block b (U3, U4).
func (n *node) mayInstall(b *block.Block) bool {
	before := n.s.led.after[b.Header.Parent].version
	after := n.s.led.after[b.Hash()].version
	return n.program.has(before) || n.program.has(after) || n.program == newProgram
}

// runWith replaces the binary of a stopped node with p. It does nothing in two cases: an old binary cannot start on a
// directory that contains blocks of the new version (U3), and an operator would not install a binary without the old
// version on a node that still needs it.
func (n *node) runWith(p program) {
	tip := n.disk.tip()
	b := n.s.led.blocks[tip.Hash]
	if b == nil || b.Header.Height > 0 && n.s.led.after[b.Header.Parent].version > 0 && !p.has(1) ||
		n.s.led.after[n.disk.commit.Ref.Hash].version == 0 && !p.has(0) {
		return
	}
	n.program = p
	n.s.Tracef("%s has program %02b now", n.ID, p)
}

// changeProgram stops a node, and restarts it after d with a random binary.
func (s *sim) changeProgram(n *node, d time.Duration) {
	n.stop(0)
	s.refuseConnections(n)
	p := []program{oldProgram, bothPrograms, bothPrograms, newProgram}[s.rng.IntN(4)]
	n.runWith(p)
	s.After(d, n.start)
}

// upgradeAll gives the node a binary with both versions, stopping the node if its binary has to change.
func (n *node) upgradeAll() {
	if n.program != bothPrograms {
		n.stop(0)
		n.program = bothPrograms
	}
}
