package signstate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

var (
	// ErrNotImported is returned when the last signed place of the chain was not imported yet, or the chain was
	// exported.
	ErrNotImported = errors.New("nothing may be signed before an import of the last signed place")
	// ErrPassed is returned for a place below the newest one.
	ErrPassed = errors.New("a later place was signed already")
	// ErrConflict is returned when another message was decided for the place.
	ErrConflict = errors.New("another message was signed at this place")
	// ErrKey is returned when the request is for another key than the one of the chain.
	ErrKey = errors.New("the other machines have another key for this chain")
	// ErrOld is returned for an import of a place below the one where the chain was exported.
	ErrOld = errors.New("the imported place is older than the last one that was signed here")
	// ErrMoved is returned for an import or export that arrives after a later one.
	ErrMoved = errors.New("the chain was imported or exported since the command began: check the status")
	// ErrFull is returned for an import when the state has MaxChains other chains.
	ErrFull = fmt.Errorf("there are %d other chains already", MaxChains)
)

// kept is the number of entries of each chain. A signer that is a little late can still sign the steps of the present
// round.
const kept = 3

// Change returns the state after a request. It implements raftify's ChangeRegister.
func Change(state, request []byte) ([]byte, error) { return rules{}.change(state, request) }

func (r rules) change(state, request []byte) ([]byte, error) {
	chains, err := Parse(state)
	if err != nil {
		return nil, err
	}
	op, ask, err := parseRequest(request)
	if err != nil {
		return nil, err
	}
	i, found := slices.BinarySearchFunc(chains, ask.ID, func(c Chain, id string) int {
		return strings.Compare(c.ID, id)
	})
	if !found {
		switch {
		case op != opImport:
			return nil, fmt.Errorf("%s: %w", ask.ID, ErrNotImported)
		case len(chains) == MaxChains:
			return nil, fmt.Errorf("%s: %w", ask.ID, ErrFull)
		case ask.Moves != 1:
			return nil, fmt.Errorf("%w: import %d of a new chain", ErrMalformed, ask.Moves)
		}
		return appendState(nil, slices.Insert(chains, i, ask)), nil
	}
	change := map[operation]func(*Chain, Chain) error{
		opSign: r.sign, opImport: (*Chain).doImport,
		opExport: (*Chain).export,
	}[op]
	if err := change(&chains[i], ask); err != nil {
		return nil, fmt.Errorf("%s: %w", ask.ID, err)
	}
	return appendState(nil, chains), nil
}

func (r rules) sign(c *Chain, ask Chain) error {
	want, newest := ask.Entries[0], c.Entries[0]
	switch {
	case !c.Open():
		return ErrNotImported
	case c.Key != ask.Key:
		return fmt.Errorf("%w: %v instead of %v", ErrKey, c.Key, ask.Key)
	case want.Compare(newest.Place) > 0:
		if ok, err := r.mayAdvance(c, want.Place, ask.Claim.By); !ok {
			return err
		}
		c.Claim = Claim{}
		c.Entries = slices.Insert(c.Entries, 0, want)
		c.Entries = c.Entries[:min(len(c.Entries), kept)]
		return nil
	}
	have, ok := c.Find(want.Place)
	switch {
	case !ok:
		return fmt.Errorf("%w: %v is below %v", ErrPassed, want.Place, newest.Place)
	case have.Hash != want.Hash:
		return fmt.Errorf("%w: %v", ErrConflict, want.Place)
	}
	return nil
}

// doImport opens the chain above the place in ask. A repeated import changes nothing.
func (c *Chain) doImport(ask Chain) error {
	last, newest := ask.Entries[0].Place, c.Entries[0].Place
	switch {
	case ask.Moves != c.Moves|1:
		return ErrMoved
	case c.Open() && c.Key != ask.Key:
		return fmt.Errorf("%w: %v instead of %v", ErrKey, c.Key, ask.Key)
	case last.Compare(newest) > 0:
		*c = ask
	case c.Open():
	case last.Compare(newest) < 0:
		return fmt.Errorf("%w: %v is below %v", ErrOld, last, newest)
	default:
		*c = ask
	}
	return nil
}

// export closes the chain. A repeated export changes nothing.
func (c *Chain) export(ask Chain) error {
	switch {
	case !c.Open():
	case ask.Moves != c.Moves+1:
		return ErrMoved
	default:
		c.Moves, c.Entries = ask.Moves, c.Entries[:1]
	}
	return nil
}

// Find returns the entry at a place, if it is still kept.
func (c *Chain) Find(p Place) (Entry, bool) {
	for _, e := range c.Entries {
		if e.Place == p {
			return e, true
		}
	}
	return Entry{}, false
}

// Find returns a chain of a state. The state must be one that Change returned.
func Find(state []byte, id string) (Chain, bool) {
	chains, _ := Parse(state)
	for _, c := range chains {
		if c.ID == id {
			return c, true
		}
	}
	return Chain{}, false
}
