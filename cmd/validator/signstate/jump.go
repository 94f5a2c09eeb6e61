package signstate

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
)

var (
	// ErrJump is returned for an HRS that is too far above the newest one to be signed on the word of one node (M9).
	ErrJump = errors.New("the height/round/step is far above the last signature")
	// ErrImportDistance is returned when an imported HRS is far from the height that a node asks for (M10).
	ErrImportDistance = errors.New("the imported state does not fit the height of the chain")
)

const (
	// maxStep is how many heights, and how many rounds, the node of one machine may skip.
	maxStep = 100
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

// mayAdvance reports whether want, which is above the newest entry, may become an entry. Every entry ends the signing
// of every HRS below it, so a jump needs the nodes of two machines. For the first of them mayAdvance records a claim.
func (r rules) mayAdvance(c *Chain, want HRS, by Machine) (bool, error) {
	newest := c.Entries[0]
	if c.Imported() && !r.anyImport {
		if err := checkDistance(newest.Height, want.Height); err != nil {
			return false, err
		}
	}
	claimed := HRS{Height: c.Claim.Height, Round: c.Claim.Round}
	switch {
	case !skips(newest.HRS, want) || r.anyJump:
		return true, nil
	case want.Height-newest.Height > maxJump:
		return false, fmt.Errorf("%w: no chain gets from %v to %v", ErrJump, newest.HRS, want)
	case c.Claim.By != 0 && c.Claim.By != by && !skips(claimed, want) && !skips(want, claimed):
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
