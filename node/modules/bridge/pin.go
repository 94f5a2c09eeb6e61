package bridge

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// statementDigest returns what an approver signs for a block that it has executed. Signed calls for the contract and
// transactions begin with the byte 0x19, so a statement is never one of them.
func statementDigest(chainID string, h block.Height, hash block.Hash) [32]byte {
	height := binary.BigEndian.AppendUint64(nil, uint64(h))
	return ethsig.Keccak256([]byte("baton/executed/v1\n"), height, hash[:], []byte(chainID))
}

// Witness is the API of a node that may be an approver.
type Witness interface {
	// Statement returns the node's statement for a height, for its newest one if that is 0.
	Statement(ctx context.Context, h block.Height) (api.Statement, error)
}

// Pin is a block that a quorum of the approvers has executed.
type Pin struct {
	Height    block.Height     `json:"height"`
	Hash      block.Hash       `json:"hash"`
	Approvers []ethsig.Address `json:"approvers"`
}

// ErrNoPin is returned when too few approvers have signed the same block.
var ErrNoPin = errors.New("no quorum of the approvers has signed the same block")

// witnessTimeout bounds a question, so that a silent witness does not stop the others.
const witnessTimeout = 5 * time.Second

// AgreeOnPin returns the newest block for which a quorum of these approvers signs (PROTOCOL B26). Neither the witnesses
// nor the way to them need be trusted. It returns [ErrNoPin], with the problem of each witness.
func AgreeOnPin(ctx context.Context, chainID string, approvers chain.SignerSet, witnesses []Witness) (*Pin, error) {
	if approvers.Quorum < 1 {
		return nil, fmt.Errorf("%w: their quorum is %d", ErrNoPin, approvers.Quorum)
	}
	newest, problems := askWitnesses(ctx, chainID, approvers, witnesses, 0)
	for _, candidate := range slices.Backward(newest) {
		pins, _ := askWitnesses(ctx, chainID, approvers, witnesses, candidate.Height) // some have not reached it
		for i := range pins {
			if len(pins[i].Approvers) >= approvers.Quorum {
				return &pins[i], nil
			}
		}
	}
	for _, p := range newest {
		problems = errors.Join(problems, fmt.Errorf("%v: block %d is %s", p.Approvers, p.Height, p.Hash))
	}
	return nil, errors.Join(fmt.Errorf("%w: %d are needed", ErrNoPin, approvers.Quorum), problems)
}

// askWitnesses returns the blocks that approvers have signed, the lowest first. Each key counts once for a block.
func askWitnesses(ctx context.Context, chainID string, approvers chain.SignerSet, witnesses []Witness,
	h block.Height,
) ([]Pin, error) {
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	statements := make([]api.Statement, len(witnesses))
	errs := make([]error, len(witnesses))
	var wg sync.WaitGroup
	for i, w := range witnesses {
		wg.Go(func() { statements[i], errs[i] = w.Statement(ctx, h) })
	}
	wg.Wait()
	var pins []Pin
	for i, s := range statements {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("node %d: %w", i+1, errs[i])
			continue
		}
		signer, ok := ethsig.Recover(statementDigest(chainID, s.Height, s.Hash), s.Signature)
		if !ok || s.Height == 0 || !slices.Contains(approvers.PublicKeys, chain.EVMAccount(signer)) {
			errs[i] = fmt.Errorf("node %d: no approver has signed a block above 0", i+1)
			continue
		}
		at := slices.IndexFunc(pins, func(p Pin) bool { return p.Height == s.Height && p.Hash == s.Hash })
		if at < 0 {
			pins = append(pins, Pin{Height: s.Height, Hash: s.Hash, Approvers: []ethsig.Address{signer}})
		} else if !slices.Contains(pins[at].Approvers, signer) {
			pins[at].Approvers = append(pins[at].Approvers, signer)
		}
	}
	slices.SortFunc(pins, func(a, b Pin) int { return cmp.Compare(a.Height, b.Height) })
	return pins, errors.Join(errs...)
}
