package signstate

import (
	"errors"
	"slices"
	"sync"
)

// ErrForeign is returned when a signature from outside of the cluster has closed the chain.
var ErrForeign = errors.New("the chain is closed, because another signer has used the key")

// remembered is the number of decisions in a Memory: those of about 1,000 heights.
const remembered = 2048

// decision is an entry, and the HRS of the entry before it. The cluster has signed nothing between the two.
type decision struct {
	Entry
	after HRS
}

// Memory has the recent decisions of one chain that one signer has seen. It may lack any of them, and a vote at such
// an HRS is never foreign. The zero value is empty. It is safe for concurrent use.
type Memory struct {
	rules rules

	mu        sync.Mutex
	moves     uint32     // of the chain that has the decisions; a forgotten chain may use the same HRS again
	decisions []decision // oldest first
}

// Add remembers the entries of a chain. They must be decided: a machine's own copy of the register is not enough.
func (m *Memory) Add(c Chain) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.add(c)
}

func (m *Memory) add(c Chain) {
	if c.Moves != m.moves {
		m.moves = c.Moves
		m.decisions = nil
	}
	for i, e := range slices.Backward(c.Entries) {
		d := decision{e, e.HRS}
		if i+1 < len(c.Entries) {
			d.after = c.Entries[i+1].HRS
		}
		if _, passed := m.atOrAbove(e.HRS); !passed {
			m.decisions = append(m.decisions, d)
		}
	}
	m.decisions = m.decisions[max(0, len(m.decisions)-remembered):]
}

func (m *Memory) atOrAbove(p HRS) (decision, bool) {
	i, _ := slices.BinarySearchFunc(m.decisions, p, func(d decision, p HRS) int { return d.Compare(p) })
	if i == len(m.decisions) {
		return decision{}, false
	}
	return m.decisions[i], true
}

// Has reports whether a vote is a remembered decision.
func (m *Memory) Has(vote Entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, ok := m.atOrAbove(vote.HRS)
	return ok && d.Entry == vote
}

// Foreign reports whether another signer has certainly made a vote since the import (M13). The vote has a valid
// signature of the chain's key. c must be read from a majority after the vote was received.
func (m *Memory) Foreign(c Chain, vote Entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.add(c)
	beforeImport := vote.Compare(c.floor) <= 0 || vote.Time <= c.Since
	switch d, ok := m.atOrAbove(vote.HRS); {
	case !c.Open(), beforeImport && !m.rules.anyAge:
		return false
	case vote.Compare(c.Newest()) > 0:
		return true
	case ok && d.HRS == vote.HRS:
		return d.Entry != vote // all signers of the cluster use one time (M4)
	default:
		return ok && vote.Compare(d.after) > 0
	}
}

// Alarmed reports whether a foreign signature has closed the chain.
func (c *Chain) Alarmed() bool { return c.Foreign != HRS{} }

// alarm closes the chain like an export. It has no effect after a later import, export or alarm (M14).
func (r rules) alarm(c *Chain, ask Chain) {
	if c.Open() && (c.Moves == ask.Moves && ask.Newest().Compare(c.floor) > 0 || r.anyAlarm) {
		c.Moves++
		c.Entries = c.Entries[:1]
		c.Foreign = ask.Newest()
	}
}
