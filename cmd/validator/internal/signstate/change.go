package signstate

import (
	"errors"
	"fmt"
	"slices"
)

var (
	// ErrNotImported is returned for a sign request if the chain's last signed HRS has not been imported yet, or if
	// the chain has been exported.
	ErrNotImported = errors.New("cannot sign until the last signed height/round/step has been imported")
	// ErrRegression is returned for a sign request whose HRS is below the latest entry and matches no retained entry.
	ErrRegression = errors.New("a later height/round/step has already been signed")
	// ErrConflict is returned for a sign request if a different message has already been decided for the same HRS.
	ErrConflict = errors.New("a different message was already signed at this height/round/step")
	// ErrKeyMismatch is returned when a request uses a different validator key than the chain was imported with.
	ErrKeyMismatch = errors.New("validator key mismatch")
	// errStaleImport is returned for an import whose HRS is below the HRS at which the cluster stopped signing.
	errStaleImport = errors.New("the imported height/round/step is older than the cluster's last signature")
	// errStaleRequest is returned for a stale import, export or forget request: the chain was opened or closed after
	// the request had been created.
	errStaleRequest = errors.New("the chain was imported, exported or closed while this command was running: check " +
		"`baton-validator status`")
	// errTooManyChains is returned for an import of a new chain if the state already contains MaxChains chains.
	errTooManyChains = fmt.Errorf("limit of %d chains reached: export and forget a chain that has ended", MaxChains)
	// errChainOpen is returned for a request to forget a chain that the cluster is still signing for.
	errChainOpen = errors.New("the cluster is still signing for this chain: export the chain first")
)

// maxEntries is the number of entries retained per chain. Three cover a full round (proposal, prevote and precommit),
// so a machine that is slightly behind can still sign the steps of the current round.
const maxEntries = 3

// Change applies an encoded request to an encoded state and returns the new state. It implements raftify's
// ChangeRegister.
func Change(state, request []byte) ([]byte, error) { return rules{}.change(state, request) }

func (r rules) change(state, request []byte) ([]byte, error) {
	s, err := Parse(state)
	if err != nil {
		return nil, err
	}
	op, req, err := parseRequest(request)
	if err != nil {
		return nil, err
	}
	if (op == opSign) == req.IsFreshImport() {
		return nil, fmt.Errorf("%w: sign requests must have a hash, and other requests must not", errMalformed)
	}
	switch i, found := s.index(req.ID); {
	case op == opForget:
		err = s.forgetChain(req)
	case !found && op == opImport:
		err = s.addChain(i, req)
	case !found && op == opExport:
		s.forgotten = max(s.forgotten, req.Generation)
	case !found:
		err = ErrNotImported
	case op == opSign:
		err = r.sign(&s.Chains[i], req)
	case op == opImport:
		err = s.Chains[i].applyImport(req)
	case op == opLower:
		err = s.Chains[i].lowerImportedHRS(req)
	case op == opWitness:
		s.Chains[i].applyWitness(req)
	case op == opAlarm:
		r.raiseAlarm(&s.Chains[i], req)
	default:
		err = s.Chains[i].export(req)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", req.ID, err)
	}
	return s.encode(), nil
}

// addChain imports a chain that is not in the state yet, inserting it at index i.
func (s *State) addChain(i int, req Chain) error {
	switch {
	case req.Generation != s.forgotten+1:
		return errStaleRequest
	case len(s.Chains) == MaxChains:
		return errTooManyChains
	}
	s.Chains = slices.Insert(s.Chains, i, Chain{})
	s.Chains[i].open(req)
	return nil
}

// open resets the chain to the state in an import request, which also clears any foreign-signature alarm.
func (c *Chain) open(req Chain) {
	req.floor = req.LatestHRS()
	req.anchor = anchor{height: req.floor.Height, time: unixSeconds(req.Since)}
	*c = req
}

// forgetChain removes an exported chain from the state. It is idempotent.
func (s *State) forgetChain(req Chain) error {
	i, found := s.index(req.ID)
	switch {
	case !found:
	case s.Chains[i].IsOpen():
		return errChainOpen
	case s.Chains[i].Generation != req.Generation:
		return errStaleRequest
	default:
		s.forgotten = max(s.forgotten, req.Generation)
		s.Chains = slices.Delete(s.Chains, i, i+1)
	}
	return nil
}

func (r rules) sign(c *Chain, req Chain) error {
	want, latest := req.Entries[0], c.Entries[0]
	switch {
	case c.Alarmed():
		return ErrForeignSignature
	case !c.IsOpen():
		return ErrNotImported
	case c.Key != req.Key:
		return fmt.Errorf("%w: the cluster uses %v, but this machine uses %v", ErrKeyMismatch, c.Key, req.Key)
	case want.Compare(latest.HRS) > 0:
		if ok, err := r.mayAdvance(c, req); !ok {
			return err
		}
		if want.Height > latest.Height || c.IsFreshImport() {
			c.author = req.Claim.By
		}
		c.Claim = Claim{}
		c.Entries = slices.Insert(c.Entries, 0, want)
		c.Entries = c.Entries[:min(len(c.Entries), maxEntries)]
		return nil
	}
	have, ok := c.Find(want.HRS)
	switch {
	case !ok:
		return fmt.Errorf("%w: %v is below %v", ErrRegression, want.HRS, latest.HRS)
	case have.Hash != want.Hash:
		return fmt.Errorf("%w: %v", ErrConflict, want.HRS)
	}
	return nil
}

// applyImport applies an import request to an existing chain, so that signing resumes above the imported HRS. It is
// idempotent.
func (c *Chain) applyImport(req Chain) error {
	last, latest := req.LatestHRS(), MaxHRS(c.LatestHRS(), c.Foreign)
	req.signedBeforeImport = c.LastSigned()
	switch {
	case req.Generation != c.Generation|1:
		return errStaleRequest
	case c.IsOpen() && c.Key != req.Key:
		return fmt.Errorf("%w: the cluster uses %v, but this machine uses %v", ErrKeyMismatch, c.Key, req.Key)
	case last.Compare(latest) > 0:
		c.open(req)
	case c.IsOpen():
	case last.Compare(latest) < 0:
		return fmt.Errorf("%w: %v is below %v", errStaleImport, last, latest)
	default:
		c.open(req)
	}
	return nil
}

// lowerImportedHRS corrects an import whose HRS was too high, provided that nothing has been signed since, and opens
// the chain above the HRS in req (M12). It advances Generation as an export followed by an import would, so that a
// delayed duplicate of the wrong import has no effect.
func (c *Chain) lowerImportedHRS(req Chain) error {
	next := (req.Generation + 1) | 1
	switch {
	case c.Generation == next: // duplicate of a request that was already applied
		return nil
	case c.Generation != req.Generation || !c.IsFreshImport():
		return errStaleRequest
	case c.IsOpen() && c.Key != req.Key:
		return fmt.Errorf("%w: the cluster uses %v, but this machine uses %v", ErrKeyMismatch, c.Key, req.Key)
	case req.LatestHRS().Compare(MaxHRS(c.signedBeforeImport, c.Foreign)) < 0:
		return fmt.Errorf("%w: %v is below %v",
			errStaleImport, req.LatestHRS(), MaxHRS(c.signedBeforeImport, c.Foreign))
	}
	req.Generation = next
	req.signedBeforeImport = c.signedBeforeImport
	c.open(req)
	return nil
}

// export closes the chain, so that nothing is signed until the next import. It is idempotent.
func (c *Chain) export(req Chain) error {
	switch {
	case req.Generation == c.Generation:
	case req.Generation != (c.Generation|1)+1:
		return errStaleRequest
	default:
		c.Generation, c.Entries = req.Generation, c.Entries[:1]
	}
	return nil
}

// Find returns the entry at an HRS, if it is still retained.
func (c *Chain) Find(p HRS) (Entry, bool) {
	for _, e := range c.Entries {
		if e.HRS == p {
			return e, true
		}
	}
	return Entry{}, false
}

// Find looks up a chain by ID in an encoded state, which must have been returned by Change.
func Find(state []byte, id string) (Chain, bool) {
	s, _ := Parse(state)
	return s.Find(id)
}
