package signstate

import (
	"cmp"
	"fmt"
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

// Place is where a signature belongs in the consensus of a chain.
type Place struct {
	Height int64
	Round  int32
	Step   Step
}

// Compare returns -1, 0 or 1 if p is below, equal to or above o.
func (p Place) Compare(o Place) int {
	return cmp.Or(cmp.Compare(p.Height, o.Height), cmp.Compare(p.Round, o.Round), cmp.Compare(p.Step, o.Step))
}

// String returns the place as height/round/step.
func (p Place) String() string { return fmt.Sprintf("%d/%d/%d", p.Height, p.Round, p.Step) }

func (p Place) valid() bool { return p.Height >= 0 && p.Round >= 0 && p.Step <= Precommit }

// Entry is the message that is signed at a place.
type Entry struct {
	Place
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
	// Moves is the number of imports and exports so far. It is odd while the chain is signed here.
	Moves uint32
	// Claim waits for the node of a second machine (M9), or is zero. In a request it has only the sender.
	Claim Claim
	// Entries are the newest entries, newest first. There is always one.
	Entries []Entry
}

// Open reports whether the chain is signed here. It is not after an export.
func (c *Chain) Open() bool { return c.Moves%2 == 1 }

// Key is the beginning of the address of a key.
type Key [8]byte

// String returns the key in the format of CometBFT's addresses.
func (k Key) String() string { return fmt.Sprintf("%X", k[:]) }
