package core

import (
	"cmp"
	"fmt"
)

// A node whose data directory was restored from a backup has forgotten votes and acknowledgements, and cannot detect
// that by itself. Each node therefore remembers the highest state that every other member has reported, and ignores a
// member that restarts with less (R3.3).
//
// This file defines that state, and [staleDetector] maintains the records. [startupCheck] makes a starting node consult
// the other members before it votes. staledir.go acts on the verdicts of both, and stops a node whose directory turns
// out to be such a stale copy.

// Position measures how much of the application's data a node has acknowledged as durable, like the term and index of
// the last log entry in Raft. [Position.Synced] is the term of the latest leader whose data the node has adopted, and
// [Position.Height] is the height up to which the node has that data. PROTOCOL.md calls this the promised position.
type Position struct {
	Synced Term
	Height uint64
}

// Compare returns -1 if p is behind o, 0 if they are equal, and +1 if p is ahead. It compares the terms first.
func (p Position) Compare(o Position) int {
	return cmp.Or(cmp.Compare(p.Synced, o.Synced), cmp.Compare(p.Height, o.Height))
}

// HighWaterMark is the highest state that a node has reported to others: its boot number, term, configuration version
// and amount of acknowledged data. The remaining fields identify the data directory and the run (the process) that
// reported it.
//
// None of the four values ever decreases in an intact data directory. If a node restarts with a lower value, its
// directory must be a stale copy, such as a restored backup (R3.3).
type HighWaterMark struct {
	ID            NodeID
	Inc           Inc
	Boot, Session uint64
	Term          Term
	Cfg           ConfigVersion
	Pos           Position
}

// Statement is a node's [HighWaterMark], signed by that node. The other members store it. If the node later starts from
// an older copy of its data directory, they send the statement back as proof that it has lost state (R3.4).
type Statement struct {
	HighWaterMark
	// Sig is the signature made with the node's key, or nil if the cluster has no node keys. The driver removes a
	// statement with an invalid signature before the message reaches the core. The slice must not be modified.
	Sig []byte
}

// runID identifies one run (one execution of the process) among those that have used the same data directory.
type runID struct{ boot, session uint64 }

func (s HighWaterMark) run() runID { return runID{s.Boot, s.Session} }

// StaleReason checks whether a node has lost state across a restart. s is the state that the node reports now, and o is
// the state that it reported earlier. If s is behind o, the result describes what is missing. Otherwise it is "". All
// checks for restored or copied data directories use this comparison (R3.3).
func (s HighWaterMark) StaleReason(o HighWaterMark) string {
	switch {
	case s.ID != o.ID || s.Inc != o.Inc || s.run() == o.run():
		// Marks from different data directories cannot be compared. If both marks come from the same process, a lower
		// value only means that a message was delayed.
		return ""
	case s.Boot < o.Boot:
		return fmt.Sprintf("the boot number is %d, but previously reached %d", s.Boot, o.Boot)
	case s.Boot == o.Boot:
		// The boot numbers are equal but the sessions differ, so two processes have started from the same state of the
		// data directory.
		return fmt.Sprintf("boot number %d was already used by another process", o.Boot)
	case s.Term < o.Term:
		return fmt.Sprintf("the term is %d, but previously reached %d", s.Term, o.Term)
	case s.Cfg.Compare(o.Cfg) < 0:
		return fmt.Sprintf("the configuration version is %d.%d, but previously reached %d.%d",
			s.Cfg.CTerm, s.Cfg.Ver, o.Cfg.CTerm, o.Cfg.Ver)
	case s.Pos.Compare(o.Pos) < 0:
		return fmt.Sprintf("the data ends at height %d in term %d, but the node acknowledged height %d in term %d",
			s.Pos.Height, s.Pos.Synced, o.Pos.Height, o.Pos.Synced)
	}
	return ""
}

// merge returns o with its term, configuration version and position each raised to at least the value in s.
func (s HighWaterMark) merge(o HighWaterMark) HighWaterMark {
	o.Term = max(o.Term, s.Term)
	if o.Cfg.Compare(s.Cfg) < 0 {
		o.Cfg = s.Cfg
	}
	if o.Pos.Compare(s.Pos) < 0 {
		o.Pos = s.Pos
	}
	return o
}
