package signstate

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

var (
	// ErrJump is returned for an HRS that is too far ahead to be signed at the request of one machine's node (M9).
	ErrJump = errors.New("the height/round/step is too far ahead")
	// ErrImportDistance is returned when an imported HRS is far from the height that a node asks for (M10).
	ErrImportDistance = errors.New("the imported state does not fit the height of the chain")
)

const (
	// maxStep is how many rounds the node of one machine may skip, and how many heights it may always be above the
	// anchor.
	maxStep = 100
	// maxRate is how many more heights the node of one machine may advance for each second since the anchor was set.
	// It must exceed the chain's block rate, so that a single surviving node can keep signing.
	maxRate = 5
	// freshSeconds is the longest ordinary gap between two moves of the anchor. After a longer gap, nodes may be
	// catching up from an outage, so their requests say less about the height of the chain.
	freshSeconds = 60
	// Moving the anchor costs a write to the register, so it moves only after anchorSeconds or anchorHeights.
	anchorSeconds, anchorHeights = 5, maxStep / 2
	// maxJump is how many heights the nodes of two machines may skip: three years at ten blocks a second.
	maxJump = 1_000_000_000
	// maxImportDistance is how many blocks a chain may make between the last signature elsewhere and the import.
	maxImportDistance = 1000
)

// rules has the rules that mutation tests switch off. Change uses the zero value.
type rules struct {
	anyJump   bool // M9
	anyImport bool // M10
	blind     bool // M11
	anyLower  bool // M12
	anyAge    bool // M13
	anyAlarm  bool // M14
}

// Machine identifies the machine that makes a request. Zero is none.
type Machine uint32

// MachineOf returns the Machine with an id.
func MachineOf(id string) Machine {
	sum := sha256.Sum256([]byte(id))
	return Machine(binary.BigEndian.Uint32(sum[:]) | 1)
}

// Claim is a height and round far above the newest entry, which the node of one machine has asked for.
type Claim struct {
	Height int64
	Round  int32
	By     Machine
}

// anchor is the latest height that the nodes of two machines are known to have reached. The node of one machine can
// advance only a limited distance beyond it (M9).
type anchor struct {
	height int64
	time   int64   // in Unix seconds, by the clock of the signer that set the anchor
	by     Machine // the second of the two machines, or zero after an import
}

// allows reports whether the node of a single machine may ask for a height at the time now, in Unix seconds.
func (a anchor) allows(height, now int64) bool {
	return height-a.height <= maxStep+maxRate*max(0, now-a.time)
}

// seconds converts a time in Unix nanoseconds to the unit of an anchor.
func seconds(nanos int64) int64 { return max(0, nanos/int64(time.Second)) }

// movesAnchor reports whether the anchor should move because the node of a machine has asked for a height.
//
// Refused requests count too. While a compromised node runs ahead, the honest nodes keep asking for the chain's real
// height, which keeps the anchor fresh and denies the attacker any allowance for elapsed time. But a single node that
// lags behind must not hold back a healthy one, so two machines have to take turns at that.
func (c *Chain) movesAnchor(by Machine, height, now int64) bool {
	lag, age := c.Newest().Height-height, now-c.anchor.time
	switch {
	case !c.Open(), c.Imported(), by == c.author, height <= c.anchor.height, lag < 0:
		return false
	case lag > maxStep/2 && (by == c.anchor.by || age > freshSeconds):
		return false
	}
	// After an outage, a returning node first repeats its last vote. That must not use up the allowance for the outage,
	// which another node needs to reach the tip.
	return age >= anchorSeconds && age <= freshSeconds || height-c.anchor.height >= anchorHeights
}

// witness applies a WitnessRequest.
func (c *Chain) witness(ask Chain) {
	by, height, now := ask.Claim.By, ask.Newest().Height, seconds(ask.Since)
	if c.Moves == ask.Moves && c.movesAnchor(by, height, now) {
		c.anchor = anchor{height, now, by}
	}
}

// skips reports whether to is more than maxStep heights or rounds above from.
func skips(from, to HRS) bool {
	if to.Height == from.Height {
		return to.Round-from.Round > maxStep
	}
	return to.Height-from.Height > maxStep || to.Round > maxStep
}

// checkDistance returns ErrImportDistance if a state with the height last cannot be the newest one of a validator whose
// chain is at the height now.
func checkDistance(last, now int64) error {
	switch {
	case now-last > maxImportDistance:
		return fmt.Errorf("%w: it has height %d, and the chain is at %d. Import the newest file. If there is none, "+
			"run `baton-validator import --from-chain`", ErrImportDistance, last, now)
	case last-now > maxImportDistance:
		return fmt.Errorf("%w: it has height %d, and the node asks for %d. If the node has caught up, the state is "+
			"wrong: import the right one", ErrImportDistance, last, now)
	}
	return nil
}

// mayAdvance reports whether the HRS in ask, which is above the newest entry, may become an entry. An entry prevents
// all signatures below it, so an HRS beyond the limit of one machine needs the nodes of two. For the first of them,
// mayAdvance records a claim.
func (r rules) mayAdvance(c *Chain, ask Chain) (bool, error) {
	want, by, now := ask.Newest(), ask.Claim.By, seconds(ask.Since)
	newest := c.Entries[0]
	if c.Imported() && !r.anyImport {
		if err := checkDistance(newest.Height, want.Height); err != nil {
			return false, err
		}
	}
	claimed := HRS{Height: c.Claim.Height, Round: c.Claim.Round}
	skipped := want.Round
	if want.Height == newest.Height {
		skipped -= newest.Round
	}
	// Later rounds and steps of a signed height cost no further blocks, so they are allowed even if the anchor has
	// moved.
	reachable := want.Height == newest.Height || c.anchor.allows(want.Height, now)
	switch {
	case reachable && skipped <= maxStep, r.anyJump:
		return true, nil
	case want.Height-newest.Height > maxJump:
		return false, fmt.Errorf("%w: no chain gets from %v to %v", ErrJump, newest.HRS, want)
	case c.Claim.By != 0 && c.Claim.By != by && !skips(claimed, want) && !skips(want, claimed):
		c.anchor = anchor{max(c.anchor.height, min(want.Height, claimed.Height)), now, by}
		return true, nil
	}
	c.Claim = Claim{want.Height, want.Round, by}
	return false, nil
}

// Decided returns the entry at an HRS, from the state after a SignRequest for it. It returns ErrJump if the request
// has only left a claim.
func Decided(state []byte, chain string, p HRS) (Entry, error) {
	c, _ := Find(state, chain)
	if e, ok := c.Find(p); ok {
		return e, nil
	}
	return Entry{}, fmt.Errorf("%s: %w: %v needs the node of a second machine", chain, ErrJump, p)
}
