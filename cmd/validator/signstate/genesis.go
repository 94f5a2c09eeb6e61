package signstate

import (
	"errors"
	"fmt"
	"time"
)

var (
	// ErrNeedsReset is returned for a genesis file that begins below the state of its chain.
	ErrNeedsReset = errors.New("the cluster has passed the first height of this genesis file")
	// ErrSameGenesis is returned for a reset with a genesis file that may be the one of the present chain.
	ErrSameGenesis = errors.New("a reset needs the genesis file of a new chain")
	// ErrStarted is returned when a node is past the first height of a genesis file, and no RPC shows that chain.
	ErrStarted = errors.New("a node is past the first height of this genesis file")
)

// resetAdvice ends the errors that a reset of the chain may have caused.
const resetAdvice = "If the chain has begun again under the same id, import with --genesis FILE --reset"

// Genesis is the beginning of a chain.
type Genesis struct {
	Height int64
	// Time is in Unix nanoseconds. No node votes before it.
	Time int64
	// Reset permits giving up the state of an earlier chain with the same id.
	Reset bool
}

// genesisRequest returns the request for a chain that has no block yet, or that was reset (M15).
func (r rules) genesisRequest(i Import, have Chain, state []byte) ([]byte, error) {
	g := i.Genesis
	last := Place{Height: g.Height}
	ask := Chain{ID: i.Chain, Key: i.Key, Since: i.Time, genesis: g.Time, Entries: imported(last)}
	known := max(have.Since, have.LastVote)
	draft := have.Open() && have.Imported() && have.genesis != 0
	switch {
	case have.Alarmed(): // M14; the vote may be of the chain of this very file
		return nil, fmt.Errorf("%w at %v. Stop that signer, and import with --from-chain", ErrForeign, have.Foreign)
	case i.Sight == nil && i.Asked > g.Height:
		return nil, fmt.Errorf("%w: it asks for %d. Stop it if it has an earlier chain, or name its RPC with --rpc",
			ErrStarted, i.Asked)
	case i.Sight == nil && have.Open() && have.Newest() == last && (!draft || have.genesis == g.Time):
		return nil, nil
	case i.Sight == nil && draft && last.Compare(have.earlier) >= 0:
		ask.Moves = have.Moves
		return request(opLower, ask), nil
	case !g.Reset && last.Compare(have.Newest()) < 0:
		return nil, fmt.Errorf("%w: it is at %v. %s", ErrNeedsReset, have.Newest(), resetAdvice)
	case g.Reset && len(have.Entries) == 0:
		return nil, fmt.Errorf("%w: the cluster has no state to give up, so leave out --reset", ErrNotImported)
	case g.Reset && (g.Time <= known || g.Time == have.genesis) && !r.anyGenesis:
		return nil, fmt.Errorf("%w: its genesis_time must be after %s, the last vote or import here, and not "+
			"that of the file before", ErrSameGenesis, time.Unix(0, known).UTC().Format(time.RFC3339Nano))
	case have.LastVote > i.Time-int64(i.Quiet):
		return nil, fmt.Errorf("%w: the cluster has voted at %v less than %v ago. Stop the nodes of the earlier chain "+
			"on all machines, and wait that long", ErrStarted, have.LastSigned(), i.Quiet)
	case !g.Reset:
		ask.Moves = movesOf(state, i.Chain) | 1
		return request(opImport, ask), nil
	case i.Sight != nil:
		if err := i.check(Chain{}, true); err != nil {
			return nil, err
		}
		ask.Entries = imported(r.lastPlace(i))
		ask.genesis = 0
	}
	ask.Moves = have.Moves
	ask.earlier = have.Newest()
	return request(opReset, ask), nil
}

// reset opens the chain at any place, if nothing was signed, imported or exported since the request was made. It counts
// as an export and an import.
func (c *Chain) reset(ask Chain) error {
	next := (ask.Moves + 1) | 1
	switch {
	case c.Moves == next && c.floor == ask.Newest(): // repeated
		return nil
	case c.Moves != ask.Moves || c.Newest() != ask.earlier:
		return ErrMoved
	}
	ask.Moves = next
	ask.earlier = Place{}
	c.open(ask)
	return nil
}
