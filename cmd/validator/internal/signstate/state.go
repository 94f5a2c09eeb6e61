package signstate

import (
	"cmp"
	"fmt"
	"slices"
)

// Step is the type of a signed message within a consensus round: proposal, prevote or precommit.
type Step uint8

// The steps of a round, in the order in which a validator signs them. The values match CometBFT's
// priv_validator_state.json, where 0 means that the validator has not signed anything.
const (
	Propose   Step = 1
	Prevote   Step = 2
	Precommit Step = 3
)

// HRS is a height, round and step: the position in a chain's consensus to which a signature belongs.
type HRS struct {
	Height int64
	Round  int32
	Step   Step
}

// Compare returns -1, 0 or 1 if p is below, equal to or above o.
func (p HRS) Compare(o HRS) int {
	return cmp.Or(cmp.Compare(p.Height, o.Height), cmp.Compare(p.Round, o.Round), cmp.Compare(p.Step, o.Step))
}

// MaxHRS returns the later of a and b.
func MaxHRS(a, b HRS) HRS {
	if a.Compare(b) < 0 {
		return b
	}
	return a
}

// String returns the HRS as height/round/step.
func (p HRS) String() string { return fmt.Sprintf("%d/%d/%d", p.Height, p.Round, p.Step) }

func (p HRS) valid() bool { return p.Height >= 0 && p.Round >= 0 && p.Step <= Precommit }

// Entry records which message the cluster has decided to sign at an HRS.
type Entry struct {
	HRS
	// Hash is the SHA-256 hash of the message's sign bytes, excluding the timestamp in the case of a vote. It is zero
	// for an entry created by an import.
	Hash [32]byte
	// Time is the vote's timestamp in Unix nanoseconds. All signers use this timestamp instead of their own node's, so
	// that their signatures are identical.
	Time int64
}

// Chain is the sign state of one chain. It also serves as the payload of a request.
type Chain struct {
	ID string
	// Key identifies the validator key, so that a machine configured with a different key is detected.
	Key Key
	// Generation is a generation counter that imports, exports and alarms advance, so that stale requests can be
	// rejected. It is odd while the cluster signs for the chain.
	Generation uint32
	// Claim is a large jump that is waiting for confirmation by a second machine's node (M9), or zero. In a request,
	// only Claim.By is set, and identifies the sender.
	Claim Claim
	// Entries are the most recent entries, latest first. There is always at least one.
	Entries []Entry
	// author is the machine that first requested the height of the latest entry, or zero after an import.
	author Machine
	// anchor is the last height confirmed by two machines. It limits how far a single machine may advance (M9).
	anchor anchor
	// signedBeforeImport is the last HRS that this cluster signed before the current import. It is set only while
	// [Chain.IsFreshImport] returns true.
	signedBeforeImport HRS
	// floor is the HRS of the last import. Previous signers may legitimately have signed anything up to it.
	floor HRS
	// Since is the time of the import in Unix nanoseconds. Older votes are never treated as foreign, because they may
	// belong to an earlier chain with the same ID. In a SignRequest or WitnessRequest, Since carries the sender's
	// current time.
	Since int64
	// Foreign is the HRS of the vote by another signer that closed the chain (M13), or zero.
	Foreign HRS
}

// IsFreshImport reports whether the latest entry was created by an import, meaning that the cluster has not signed
// anything since.
func (c *Chain) IsFreshImport() bool { return len(c.Entries) > 0 && c.Entries[0].Hash == [32]byte{} }

// LatestHRS returns the HRS of the latest entry, or zero for the zero Chain. No new message is signed at or below it.
func (c *Chain) LatestHRS() HRS {
	if len(c.Entries) == 0 {
		return HRS{}
	}
	return c.Entries[0].HRS
}

// LastSigned returns the last HRS that this cluster has signed, or zero.
func (c *Chain) LastSigned() HRS {
	if c.IsFreshImport() {
		return c.signedBeforeImport
	}
	return c.LatestHRS()
}

// IsOpen reports whether the cluster currently signs for the chain. An import opens a chain; an export or a
// foreign-signature alarm closes it.
func (c *Chain) IsOpen() bool { return c.Generation%2 == 1 }

// Key identifies a validator key by the first 8 bytes of its address.
type Key [8]byte

// String returns the key in upper-case hex, as CometBFT prints addresses.
func (k Key) String() string { return fmt.Sprintf("%X", k[:]) }

// State is the sign state of all chains: the decoded value of raftify's replicated register.
type State struct {
	// Chains is sorted by chain ID.
	Chains []Chain
	// forgotten is the highest Generation value of any chain that was forgotten, or exported without ever being
	// imported. New chains continue counting from it, so that a delayed import request cannot reopen such a chain (M7).
	forgotten uint32
}

// Find returns the chain with the given ID, and whether it exists.
func (s State) Find(id string) (Chain, bool) {
	if i, found := s.index(id); found {
		return s.Chains[i], true
	}
	return Chain{}, false
}

func (s State) index(id string) (int, bool) {
	return slices.BinarySearchFunc(s.Chains, id, func(c Chain, id string) int { return cmp.Compare(c.ID, id) })
}

// generation returns the Generation counter of a chain, or s.forgotten if the chain is not in the state.
func (s State) generation(id string) uint32 {
	if c, ok := s.Find(id); ok {
		return c.Generation
	}
	return s.forgotten
}
