package signstate

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

var (
	// ErrTooFarAhead is returned for an HRS that is too far ahead to be signed on the word of a single machine's node
	// (M9).
	ErrTooFarAhead = errors.New("the requested height/round/step is too far ahead")
	// ErrImportDistance is returned when the imported height is more than 1,000 blocks away from the chain's height,
	// which suggests a stale or wrong state file (M10).
	ErrImportDistance = errors.New("the imported state is too far from the chain's height")
)

const (
	// maxStep is how many rounds a single machine's node may skip. It is also how many heights that node may be ahead
	// of the anchor (the last height confirmed by two machines), before the maxRate allowance is added.
	maxStep = 100
	// maxRate is how many additional heights a single machine's node may advance per second since two machines last
	// confirmed a height. It must exceed the chain's block rate, so that a single surviving node can keep signing.
	maxRate = 5
	// freshSeconds is the longest interval between two anchor updates in normal operation. After a longer gap, nodes
	// may be catching up from an outage, so their requests are weaker evidence of the chain's height.
	freshSeconds = 60
	// Updating the anchor costs a write to the register, so it is updated only after anchorSeconds have passed or the
	// chain has advanced by anchorHeights.
	anchorSeconds, anchorHeights = 5, maxStep / 2
	// maxJump is the most heights that may be skipped even if two machines agree. It equals about three years at ten
	// blocks per second.
	maxJump = 1_000_000_000
	// maxImportDistance is how many blocks the chain may produce between the previous signer's last signature and the
	// import.
	maxImportDistance = 1000
)

// rules lets mutation tests disable individual safety rules. Change uses the zero value, which enforces all of them.
type rules struct {
	anyJump     bool // let a single machine jump to any height (disables M9)
	anyImport   bool // sign at any distance from the imported height (disables M10)
	ignoreChain bool // import without checking the chain (disables M11)
	anyLower    bool // lower an imported HRS that the chain has reached (disables M12)
	anyAge      bool // treat votes from before the import as foreign too (disables M13)
	anyAlarm    bool // apply stale alarms (disables M14)
}

// Machine is a compact identifier of the machine that sends a request. Zero means no machine.
type Machine uint32

// MachineOf derives a Machine from a machine's ID by hashing it. The result is never zero.
func MachineOf(id string) Machine {
	sum := sha256.Sum256([]byte(id))
	return Machine(binary.BigEndian.Uint32(sum[:]) | 1)
}

// Claim records that one machine's node has asked to sign at a height and round far above the latest entry. The jump
// is allowed once a second machine's node asks for a similar position.
type Claim struct {
	Height int64
	Round  int32
	By     Machine
}

// anchor is the latest height that the nodes of two machines are known to have reached. The node of one machine can
// advance only a limited distance beyond it (M9).
type anchor struct {
	height int64
	time   int64   // when the anchor was set, in Unix seconds by that signer's clock
	by     Machine // the machine that confirmed the height; zero after an import
}

// allows reports whether a single machine's node may advance to height at time now, which is in Unix seconds.
func (a anchor) allows(height, now int64) bool {
	return height-a.height <= maxStep+maxRate*max(0, now-a.time)
}

// unixSeconds converts Unix nanoseconds to Unix seconds, clamping negative times to zero.
func unixSeconds(nanos int64) int64 { return max(0, nanos/int64(time.Second)) }

// movesAnchor reports whether a sign request at height from the machine by should advance the anchor, the last height
// confirmed by two machines.
//
// Refused requests count too. While a compromised node runs ahead, the honest nodes keep requesting the chain's real
// height, which keeps the anchor's timestamp fresh and denies the attacker any allowance for elapsed time. However, a
// single lagging node must not hold back a healthy node, so requests from far behind count only if they alternate
// between two machines.
func (c *Chain) movesAnchor(by Machine, height, now int64) bool {
	lag, age := c.LatestHRS().Height-height, now-c.anchor.time
	switch {
	case !c.IsOpen(), c.IsFreshImport(), by == c.author, height <= c.anchor.height, lag < 0:
		return false
	case lag > maxStep/2 && (by == c.anchor.by || age > freshSeconds):
		return false
	}
	// After an outage, a restarted node first repeats its last vote. That must not refresh the anchor, which would
	// discard the allowance that built up during the outage and that another node needs to reach the chain's tip.
	return age >= anchorSeconds && age <= freshSeconds || height-c.anchor.height >= anchorHeights
}

// applyWitness applies a WitnessRequest, advancing the anchor if the request still qualifies.
func (c *Chain) applyWitness(req Chain) {
	by, height, now := req.Claim.By, req.LatestHRS().Height, unixSeconds(req.Since)
	if c.Generation == req.Generation && c.movesAnchor(by, height, now) {
		c.anchor = anchor{height, now, by}
	}
}

// isJump reports whether to is more than maxStep heights or rounds above from.
func isJump(from, to HRS) bool {
	if to.Height == from.Height {
		return to.Round-from.Round > maxStep
	}
	return to.Height-from.Height > maxStep || to.Round > maxStep
}

// checkDistance returns ErrImportDistance if last, the height of an imported state, is too far from now, the chain's
// current height, to be the validator's latest state.
func checkDistance(last, now int64) error {
	switch {
	case now-last > maxImportDistance:
		return fmt.Errorf("%w: the state is at height %d, but the chain is at %d. Import the latest state file or, "+
			"if there is none, run `baton-validator import --from-chain --rpc URL`", ErrImportDistance, last, now)
	case last-now > maxImportDistance:
		return fmt.Errorf("%w: the state is at height %d, but the node is at %d. If the node has caught up, the "+
			"state is wrong: import the correct state file", ErrImportDistance, last, now)
	}
	return nil
}

// mayAdvance reports whether the HRS in req, which is above the latest entry, may become the new latest entry. An
// entry blocks all signatures below it, so one compromised node could otherwise silence the validator with a huge
// height. A jump beyond the single-machine limit therefore requires requests from two machines: mayAdvance records the
// first as a claim and returns false, and accepts the second.
func (r rules) mayAdvance(c *Chain, req Chain) (bool, error) {
	want, by, now := req.LatestHRS(), req.Claim.By, unixSeconds(req.Since)
	latest := c.Entries[0]
	if c.IsFreshImport() && !r.anyImport {
		if err := checkDistance(latest.Height, want.Height); err != nil {
			return false, err
		}
	}
	claimed := HRS{Height: c.Claim.Height, Round: c.Claim.Round}
	skipped := want.Round
	if want.Height == latest.Height {
		skipped -= latest.Round
	}
	// Signing later rounds and steps of the current height cannot make the validator miss further blocks, so they are
	// exempt from the anchor's height limit.
	reachable := want.Height == latest.Height || c.anchor.allows(want.Height, now)
	switch {
	case reachable && skipped <= maxStep, r.anyJump:
		return true, nil
	case want.Height-latest.Height > maxJump:
		return false, fmt.Errorf("%w: a jump from %v to %v is implausible", ErrTooFarAhead, latest.HRS, want)
	case c.Claim.By != 0 && c.Claim.By != by && !isJump(claimed, want) && !isJump(want, claimed):
		c.anchor = anchor{max(c.anchor.height, min(want.Height, claimed.Height)), now, by}
		return true, nil
	}
	c.Claim = Claim{want.Height, want.Round, by}
	return false, nil
}

// DecidedEntry returns the entry that was decided at p, given the state that resulted from a SignRequest for p. It
// returns ErrTooFarAhead if the request was too far ahead and is waiting for confirmation by a second machine.
func DecidedEntry(state []byte, chain string, p HRS) (Entry, error) {
	c, _ := Find(state, chain)
	if e, ok := c.Find(p); ok {
		return e, nil
	}
	return Entry{}, fmt.Errorf("%s: %w: signing %v requires confirmation from a second machine's node",
		chain, ErrTooFarAhead, p)
}
