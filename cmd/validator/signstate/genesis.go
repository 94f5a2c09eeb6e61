package signstate

import (
	"errors"
	"fmt"
)

var (
	// ErrPassedGenesis is returned for a genesis file that begins below the state of its chain.
	ErrPassedGenesis = errors.New("the cluster has passed the first height of this genesis file")
	// ErrStarted is returned for a genesis file while a node, or the cluster, votes on a chain with that id.
	ErrStarted = errors.New("a chain with this id is running")
)

// AheadAdvice ends every message about a cluster that may have signed above the chain's height. An attacker who has
// obtained such votes can turn them into evidence as soon as the validator signs one of those heights again.
const AheadAdvice = "If the cluster has signed above the chain's real height, someone may hold those votes: do not " +
	"forget the chain or delete the state, and wait until the chain has passed that height"

// resetAdvice ends the errors that a reset of the chain may have caused.
const resetAdvice = "Only a testnet that has restarted under the same id may be exported and forgotten, because " +
	"anyone who holds the old votes could then prove a double sign"

// Genesis is the beginning of a chain.
type Genesis struct {
	Height int64
	// Time is in Unix nanoseconds. No node votes before it.
	Time int64
}

// genesisRequest returns the request for a chain that has no block yet. It never lowers an HRS (M15).
func genesisRequest(i Import, have Chain, state []byte) ([]byte, error) {
	first := HRS{Height: i.Genesis.Height}
	switch {
	case have.Alarmed(): // M14; the vote may be of the chain of this very file
		return nil, fmt.Errorf("%w at %v. Stop that signer, and import with --from-chain", ErrForeign, have.Foreign)
	case i.Asked > first.Height:
		return nil, fmt.Errorf("%w: a node asks for height %d. Stop it if it has an earlier chain, or name its RPC "+
			"with --rpc", ErrStarted, i.Asked)
	case first.Compare(have.Newest()) < 0:
		return nil, fmt.Errorf("%w: it is at %v. %s", ErrPassedGenesis, have.Newest(), resetAdvice)
	case have.Open() && !have.Imported(): // a higher HRS would silence the validator on the present chain
		return nil, fmt.Errorf("%w: the cluster has signed %v. If that chain has ended, export it first", ErrStarted,
			have.Newest())
	case have.Open() && have.Newest() == first:
		return nil, nil
	}
	return ImportRequest(state, i.Chain, i.Key, first, i.Time), nil
}
