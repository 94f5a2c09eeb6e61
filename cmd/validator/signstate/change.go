package signstate

import (
	"errors"
	"fmt"
	"slices"
)

var (
	// ErrNotImported is returned when the last signed HRS of the chain was not imported yet, or the chain was
	// exported.
	ErrNotImported = errors.New("nothing may be signed until the last signed height/round/step is imported")
	// ErrPassed is returned for an HRS below the newest one.
	ErrPassed = errors.New("a later height/round/step has already been signed")
	// ErrConflict is returned when another message was decided for the HRS.
	ErrConflict = errors.New("another message was signed at this height/round/step")
	// ErrKey is returned when the request is for another key than the one of the chain.
	ErrKey = errors.New("the other machines have another key for this chain")
	// ErrOld is returned for an import of an HRS below the one where the chain was exported.
	ErrOld = errors.New("the imported height/round/step is older than the last one signed here")
	// ErrMoved is returned for an import or export that arrives after a later one.
	ErrMoved = errors.New("the chain was imported, exported or closed since the command began: check the status")
	// ErrFull is returned for an import when the state has MaxChains other chains.
	ErrFull = fmt.Errorf("there are %d other chains already: export and forget one that has ended", MaxChains)
	// ErrOpen is returned for a request to forget a chain that is still signed here.
	ErrOpen = errors.New("the chain is still signed here: export it first")
)

// kept is the number of entries of each chain. A signer that is a little late can still sign the steps of the present
// round.
const kept = 3

// Change returns the state after a request. It implements raftify's ChangeRegister.
func Change(state, request []byte) ([]byte, error) { return rules{}.change(state, request) }

func (r rules) change(state, request []byte) ([]byte, error) {
	s, err := Parse(state)
	if err != nil {
		return nil, err
	}
	op, ask, err := parseRequest(request)
	if err != nil {
		return nil, err
	}
	if (op == opSign) == ask.Imported() {
		return nil, fmt.Errorf("%w: only the request for a signature has a hash", ErrMalformed)
	}
	switch i, found := s.index(ask.ID); {
	case op == opForget:
		err = s.forget(ask)
	case !found && op == opImport:
		err = s.add(i, ask)
	case !found && op == opExport:
		s.forgotten = max(s.forgotten, ask.Moves)
	case !found:
		err = ErrNotImported
	case op == opSign:
		err = r.sign(&s.Chains[i], ask)
	case op == opImport:
		err = s.Chains[i].doImport(ask)
	case op == opLower:
		err = s.Chains[i].lower(ask)
	case op == opWitness:
		s.Chains[i].witness(ask)
	case op == opAlarm:
		r.alarm(&s.Chains[i], ask)
	default:
		err = s.Chains[i].export(ask)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", ask.ID, err)
	}
	return s.encode(), nil
}

// add imports a chain that the state does not have.
func (s *State) add(i int, ask Chain) error {
	switch {
	case ask.Moves != s.forgotten+1:
		return ErrMoved
	case len(s.Chains) == MaxChains:
		return ErrFull
	}
	s.Chains = slices.Insert(s.Chains, i, Chain{})
	s.Chains[i].open(ask)
	return nil
}

// open replaces the chain by an import, which ends an alarm.
func (c *Chain) open(ask Chain) {
	ask.floor = ask.Newest()
	ask.anchor = anchor{height: ask.floor.Height, time: seconds(ask.Since)}
	*c = ask
}

// forget removes an exported chain. A repeated request changes nothing.
func (s *State) forget(ask Chain) error {
	i, found := s.index(ask.ID)
	switch {
	case !found:
	case s.Chains[i].Open():
		return ErrOpen
	case s.Chains[i].Moves != ask.Moves:
		return ErrMoved
	default:
		s.forgotten = max(s.forgotten, ask.Moves)
		s.Chains = slices.Delete(s.Chains, i, i+1)
	}
	return nil
}

func (r rules) sign(c *Chain, ask Chain) error {
	want, newest := ask.Entries[0], c.Entries[0]
	switch {
	case c.Alarmed():
		return ErrForeign
	case !c.Open():
		return ErrNotImported
	case c.Key != ask.Key:
		return fmt.Errorf("%w: %v instead of %v", ErrKey, c.Key, ask.Key)
	case want.Compare(newest.HRS) > 0:
		if ok, err := r.mayAdvance(c, ask); !ok {
			return err
		}
		if want.Height > newest.Height || c.Imported() {
			c.author = ask.Claim.By
		}
		c.Claim = Claim{}
		c.Entries = slices.Insert(c.Entries, 0, want)
		c.Entries = c.Entries[:min(len(c.Entries), kept)]
		return nil
	}
	have, ok := c.Find(want.HRS)
	switch {
	case !ok:
		return fmt.Errorf("%w: %v is below %v", ErrPassed, want.HRS, newest.HRS)
	case have.Hash != want.Hash:
		return fmt.Errorf("%w: %v", ErrConflict, want.HRS)
	}
	return nil
}

// doImport opens the chain above the HRS in ask. A repeated import changes nothing.
func (c *Chain) doImport(ask Chain) error {
	last, newest := ask.Newest(), Later(c.Newest(), c.Foreign)
	ask.earlier = c.LastSigned()
	switch {
	case ask.Moves != c.Moves|1:
		return ErrMoved
	case c.Open() && c.Key != ask.Key:
		return fmt.Errorf("%w: %v instead of %v", ErrKey, c.Key, ask.Key)
	case last.Compare(newest) > 0:
		c.open(ask)
	case c.Open():
	case last.Compare(newest) < 0:
		return fmt.Errorf("%w: %v is below %v", ErrOld, last, newest)
	default:
		c.open(ask)
	}
	return nil
}

// lower replaces an import after which nothing was signed, and opens the chain above the HRS in ask (M12). It counts
// as an export and an import, so that a late copy of the wrong import has no effect.
func (c *Chain) lower(ask Chain) error {
	next := (ask.Moves + 1) | 1
	switch {
	case c.Moves == next: // repeated
		return nil
	case c.Moves != ask.Moves || !c.Imported():
		return ErrMoved
	case c.Open() && c.Key != ask.Key:
		return fmt.Errorf("%w: %v instead of %v", ErrKey, c.Key, ask.Key)
	case ask.Newest().Compare(Later(c.earlier, c.Foreign)) < 0:
		return fmt.Errorf("%w: %v is below %v", ErrOld, ask.Newest(), Later(c.earlier, c.Foreign))
	}
	ask.Moves = next
	ask.earlier = c.earlier
	c.open(ask)
	return nil
}

// export closes the chain. A repeated request changes nothing.
func (c *Chain) export(ask Chain) error {
	switch {
	case ask.Moves == c.Moves:
	case ask.Moves != (c.Moves|1)+1:
		return ErrMoved
	default:
		c.Moves, c.Entries = ask.Moves, c.Entries[:1]
	}
	return nil
}

// Find returns the entry at an HRS, if it is still kept.
func (c *Chain) Find(p HRS) (Entry, bool) {
	for _, e := range c.Entries {
		if e.HRS == p {
			return e, true
		}
	}
	return Entry{}, false
}

// Find returns a chain of a state. The state must be one that Change returned.
func Find(state []byte, id string) (Chain, bool) {
	s, _ := Parse(state)
	return s.Find(id)
}
