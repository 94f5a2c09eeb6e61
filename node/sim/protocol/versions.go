package protocol

import (
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/replication"
)

// In some runs the chain switches to a second version of the ledger's code, and nodes restart with programs that have
// one of them or both (PROTOCOL U1 to U9).

// program is the code that a node's program has, as a set of bits.
type program uint8

const (
	oldProgram program = 1 << iota
	newProgram
	bothPrograms = oldProgram | newProgram
)

// versionNames are the names of the versions in the headers of blocks.
var versionNames = [...]string{"1", "2"}

func (p program) has(version uint8) bool { return p&(1<<version) != 0 }

// switchAccount is the account of the transaction that ends the first version. It is the last one of its block.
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

// mayBuild reports whether the node can build the next block. It returns the transaction that ends the version if it is
// time for that: as many nodes as there are voters have the code of the next one (U7).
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

// checkAppended checks I20.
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

// observes reports whether the node has only code for later blocks. Then it installs each newer snapshot (U4).
func (n *node) observes() bool {
	return n.program == newProgram && n.s.led.after[n.ch.Commit().Hash].version == 0
}

// mayInstall reports whether a node may install the state after b (U3, U4).
func (n *node) mayInstall(b *block.Block) bool {
	before := n.s.led.after[b.Header.Parent].version
	after := n.s.led.after[b.Hash()].version
	return n.program.has(before) || n.program.has(after) || n.program == newProgram
}

// runWith restarts a node with another program. An operator cannot start an old program on a directory with later
// blocks (U3), and gives a program with only the new code to nodes that need no other.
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

// changeProgram restarts a node with a random program.
func (s *sim) changeProgram(n *node, d time.Duration) {
	n.stop(0)
	s.refuseConnections(n)
	p := []program{oldProgram, bothPrograms, bothPrograms, newProgram}[s.rng.IntN(4)]
	n.runWith(p)
	s.After(d, n.start)
}

// upgradeAll gives a node both versions.
func (n *node) upgradeAll() {
	if n.program != bothPrograms {
		n.stop(0)
		n.program = bothPrograms
	}
}
