package signstate

import (
	"errors"
	"slices"
	"sync"
)

// ErrForeignSignature is returned when the cluster has stopped signing for a chain because a signer outside the cluster
// has used the validator's key.
var ErrForeignSignature = errors.New("signing is stopped because another signer has used the validator key")

// decisionCacheSize is the number of decisions that a DecisionCache retains. At two votes per height, it covers about
// 1,000 heights.
const decisionCacheSize = 2048

// decision is a decided entry together with the HRS of the preceding entry. The cluster signed nothing between the
// two, so any vote in that gap came from another signer.
type decision struct {
	Entry
	after HRS
}

// DecisionCache caches the recent decisions for one chain that this signer has seen, in order to tell the cluster's own
// votes from another signer's. The cache may have gaps, and a vote that falls into a gap is never reported as foreign.
// The zero value is an empty DecisionCache. It is safe for concurrent use.
type DecisionCache struct {
	rules rules

	mu sync.Mutex
	// generation is the Chain.Generation value that the cached decisions belong to. The cache is cleared when it
	// changes, because a chain that was forgotten and imported again may reuse an HRS.
	generation uint32
	decisions  []decision // oldest first
}

// Add caches the entries of a chain. c must be a state that a majority has committed, not the machine's local copy of
// the register, which may contain undecided entries.
func (m *DecisionCache) Add(c Chain) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.add(c)
}

func (m *DecisionCache) add(c Chain) {
	if c.Generation != m.generation {
		m.generation = c.Generation
		m.decisions = nil
	}
	for i, e := range slices.Backward(c.Entries) {
		d := decision{e, e.HRS}
		if i+1 < len(c.Entries) {
			d.after = c.Entries[i+1].HRS
		}
		if _, passed := m.findAtOrAbove(e.HRS); !passed {
			m.decisions = append(m.decisions, d)
		}
	}
	m.decisions = m.decisions[max(0, len(m.decisions)-decisionCacheSize):]
}

func (m *DecisionCache) findAtOrAbove(p HRS) (decision, bool) {
	i, _ := slices.BinarySearchFunc(m.decisions, p, func(d decision, p HRS) int { return d.Compare(p) })
	if i == len(m.decisions) {
		return decision{}, false
	}
	return m.decisions[i], true
}

// Has reports whether a vote exactly matches a cached decision, and is therefore the cluster's own vote.
func (m *DecisionCache) Has(vote Entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, ok := m.findAtOrAbove(vote.HRS)
	return ok && d.Entry == vote
}

// IsForeignVote reports whether a vote was provably signed outside the cluster after the chain was imported (M13). The
// caller must have verified the vote's signature against the chain's key, and must have read c from a majority after
// receiving the vote.
//
// It is certain that the cluster did not decide a vote if the vote is above the latest entry, if its hash or time
// differs from a remembered decision, or if it lies between two consecutive remembered decisions.
func (m *DecisionCache) IsForeignVote(c Chain, vote Entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.add(c)
	beforeImport := vote.Compare(c.floor) <= 0 || vote.Time <= c.Since
	switch d, ok := m.findAtOrAbove(vote.HRS); {
	case !c.IsOpen(), beforeImport && !m.rules.anyAge:
		return false
	case vote.Compare(c.LatestHRS()) > 0:
		return true
	case ok && d.HRS == vote.HRS:
		return d.Entry != vote // compare the timestamp too: all our signers use the same one (M4)
	default:
		return ok && vote.Compare(d.after) > 0
	}
}

// Alarmed reports whether the chain is closed because another signer has used the validator's key.
func (c *Chain) Alarmed() bool { return c.Foreign != HRS{} }

// raiseAlarm closes the chain, as an export does, and records the HRS of the foreign signature. A delayed request has
// no effect if the chain has been imported, exported or closed by another alarm in the meantime (M14).
func (r rules) raiseAlarm(c *Chain, req Chain) {
	if c.IsOpen() && (c.Generation == req.Generation && req.LatestHRS().Compare(c.floor) > 0 || r.anyAlarm) {
		c.Generation++
		c.Entries = c.Entries[:1]
		c.Foreign = req.LatestHRS()
	}
}
