package signstate

import (
	"cmp"
	"fmt"
	"slices"
)

// Step is the kind of a message within a round.
type Step uint8

// The steps of a round, in the order in which a validator signs them. They have the numbers of CometBFT's
// priv_validator_state.json, where 0 stands for a validator that has signed nothing.
const (
	Propose   Step = 1
	Prevote   Step = 2
	Precommit Step = 3
)

// HRS is a height, round and step. It identifies the point in a chain's consensus to which a signature belongs.
type HRS struct {
	Height int64
	Round  int32
	Step   Step
}

// Compare returns -1, 0 or 1 if p is below, equal to or above o.
func (p HRS) Compare(o HRS) int {
	return cmp.Or(cmp.Compare(p.Height, o.Height), cmp.Compare(p.Round, o.Round), cmp.Compare(p.Step, o.Step))
}

// Later returns the later of a and b.
func Later(a, b HRS) HRS {
	if a.Compare(b) < 0 {
		return b
	}
	return a
}

// String returns the HRS as height/round/step.
func (p HRS) String() string { return fmt.Sprintf("%d/%d/%d", p.Height, p.Round, p.Step) }

func (p HRS) valid() bool { return p.Height >= 0 && p.Round >= 0 && p.Step <= Precommit }

// Entry is the message that is signed at an HRS.
type Entry struct {
	HRS
	// Hash identifies the message. The hash of a vote leaves out its time. An imported entry has none.
	Hash [32]byte
	// Time is the time of a vote in Unix nanoseconds. All signers use the time of the entry, so their signatures are
	// equal.
	Time int64
}

// Chain is the state of one chain.
type Chain struct {
	ID string
	// Key identifies the validator's key, so that a machine with another key is noticed.
	Key Key
	// Moves grows with each import, export and alarm. It is odd while the chain is signed here.
	Moves uint32
	// Claim waits for the node of a second machine (M9), or is zero. In a request it has only the sender.
	Claim Claim
	// Entries are the newest entries, newest first. There is always one.
	Entries []Entry
	// author is the machine that was the first to ask for the height of the newest entry, or zero after an import.
	author Machine
	// anchor limits how far the node of one machine may advance (M9).
	anchor anchor
	// earlier is the last HRS that was signed here before the import. It is zero unless the chain is Imported.
	earlier HRS
	// floor is the imported HRS. Other signers may have signed up to it.
	floor HRS
	// Since is the time of the import in Unix nanoseconds. An older vote may belong to an earlier chain with the same
	// id. In a request for a signature or from a witness, it is the sender's current time.
	Since int64
	// Foreign is the HRS of the signature that has closed the chain (M13), or zero.
	Foreign HRS
}

// Imported reports whether the newest entry is an import, so that nothing was signed here since.
func (c *Chain) Imported() bool { return len(c.Entries) > 0 && c.Entries[0].Hash == [32]byte{} }

// Newest returns the HRS of the newest entry, or zero for the zero Chain. Nothing new is signed at or below it.
func (c *Chain) Newest() HRS {
	if len(c.Entries) == 0 {
		return HRS{}
	}
	return c.Entries[0].HRS
}

// LastSigned returns the last HRS that this cluster has signed, or zero.
func (c *Chain) LastSigned() HRS {
	if c.Imported() {
		return c.earlier
	}
	return c.Newest()
}

// Open reports whether the chain is signed here. It is not after an export or an alarm.
func (c *Chain) Open() bool { return c.Moves%2 == 1 }

// Key is the beginning of the address of a key.
type Key [8]byte

// String returns the key in the format of CometBFT's addresses.
func (k Key) String() string { return fmt.Sprintf("%X", k[:]) }

// State is the value of the register.
type State struct {
	// Chains are sorted by id.
	Chains []Chain
	// forgotten is the greatest Moves of a chain that was forgotten, or exported without an import. New chains count
	// on from it, so that a late import cannot open such a chain (M7).
	forgotten uint32
}

// Find returns a chain of the state.
func (s State) Find(id string) (Chain, bool) {
	if i, found := s.index(id); found {
		return s.Chains[i], true
	}
	return Chain{}, false
}

func (s State) index(id string) (int, bool) {
	return slices.BinarySearchFunc(s.Chains, id, func(c Chain, id string) int { return cmp.Compare(c.ID, id) })
}

// moves returns the Moves of a chain, which need not be in the state.
func (s State) moves(id string) uint32 {
	if c, ok := s.Find(id); ok {
		return c.Moves
	}
	return s.forgotten
}
