package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

var (
	// ErrNoSigners is returned when a client without Options.Signers is asked to verify something.
	ErrNoSigners = errors.New("verification requires Options.Signers: set the option from the genesis file")
	// ErrReplacedKey is returned for a proof whose block predates the latest rotation of the processor key. Either the
	// node is lagging, or someone else holds the old key.
	ErrReplacedKey = errors.New("the proof is signed by a processor key that has since been replaced")
)

const (
	// keyRefreshInterval is how long the cached key list is used before it is fetched from all nodes again.
	keyRefreshInterval = time.Minute
	// keysTimeout is the timeout for fetching the key list from one node.
	keysTimeout     = 2 * time.Second
	maxKeysResponse = 4 * block.MaxRotations * block.MaxRotationBytes
)

// signerCache caches the latest list of processor keys that a client has seen.
type signerCache struct {
	mu        sync.Mutex
	list      block.Signers
	fetchedAt time.Time // when the list was last fetched from all nodes
}

func (c *signerCache) merge(genesis block.Hash, rotations []block.Rotation) (_ block.Signers, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list, err = c.list.Merge(genesis, rotations)
	return c.list, err
}

// Signers asks all nodes for the keys that sign blocks, verifies their lists against Options.Signers, and returns the
// latest list that this client has ever seen. One honest node is enough to learn about a rotation. Store the result and
// pass it as Options.Signers after a restart, so that no node can trick the client into accepting a replaced key.
//
// The error is [ErrNoSigners], [block.ErrKeyConflict], [ErrChainMismatch], or [ErrUnavailable] if no node returns a
// valid list.
func (c *Client) Signers(ctx context.Context) (block.Signers, error) {
	if c.opts.Signers.First == (block.Key{}) {
		return block.Signers{}, ErrNoSigners
	}
	own, err := c.Chain(ctx)
	if err != nil {
		return block.Signers{}, fmt.Errorf("read chain: %w", err)
	}
	lists, failure := c.fetchKeys(ctx, own.Genesis)
	if c.opts.Chain.Genesis.IsZero() && errors.Is(failure, ErrChainMismatch) {
		// The genesis hash came from a node. If an attacker made it up, the grants from the honest nodes would appear
		// invalid, and we would miss the rotation.
		return block.Signers{}, fmt.Errorf("the nodes report different genesis blocks (%w): "+
			"set Options.Chain to select the chain", failure)
	}
	// Merge the list with the highest serial first, because a later root-key grant resolves conflicts between the other
	// lists.
	slices.SortFunc(lists, func(a, b block.Signers) int { return cmp.Compare(b.Latest().Serial, a.Latest().Serial) })
	var signers block.Signers
	valid := false
	for _, l := range lists {
		if signers, err = c.signers.merge(own.Genesis, l.Rotations); errors.Is(err, block.ErrKeyConflict) {
			return signers, err
		}
		valid = valid || err == nil
		failure = errors.Join(failure, err)
	}
	if !valid {
		return signers, fmt.Errorf("get /v1/keys: %w: %w", ErrUnavailable, failure)
	}
	c.signers.mu.Lock()
	defer c.signers.mu.Unlock()
	c.signers.fetchedAt = time.Now()
	return signers, nil
}

// fetchKeys fetches the key list from all nodes in parallel. It returns the lists that it received, unverified, and
// the errors from the other nodes.
func (c *Client) fetchKeys(ctx context.Context, genesis block.Hash) (lists []block.Signers, err error) {
	responses := make([]api.Keys, len(c.urls))
	errs := make([]error, len(c.urls))
	var requests sync.WaitGroup
	for i, url := range c.urls {
		requests.Go(func() {
			ctx, cancel := netutil.WithTimeout(ctx, keysTimeout)
			defer cancel()
			errs[i] = c.do(ctx, http.MethodGet, url+"/v1/keys", nil, maxKeysResponse, &responses[i])
		})
	}
	requests.Wait()
	for i := range responses {
		if errs[i] == nil && responses[i].Genesis != genesis {
			errs[i] = fmt.Errorf("%s: %w (genesis hash %s)", c.urls[i], ErrChainMismatch, responses[i].Genesis)
		}
		if errs[i] == nil {
			lists = append(lists, block.Signers{Rotations: responses[i].Rotations()})
		}
	}
	return lists, errors.Join(errs...)
}

// recentSigners returns the client's chain and its key list. It refreshes the list if it is older than
// keyRefreshInterval.
func (c *Client) recentSigners(ctx context.Context) (Chain, block.Signers, error) {
	c.signers.mu.Lock()
	signers, asked := c.signers.list, c.signers.fetchedAt
	c.signers.mu.Unlock()
	if asked.IsZero() || time.Since(asked) > keyRefreshInterval {
		var err error
		if signers, err = c.Signers(ctx); err != nil {
			return Chain{}, signers, err
		}
	}
	own, err := c.Chain(ctx)
	return own, signers, err
}

// VerifyBlock verifies b's hash, that b belongs to the client's chain, and that it is signed by the key that is valid
// at its height. It discovers key rotations automatically. It returns the errors of [api.Block.Verify] and
// [Client.Signers].
func (c *Client) VerifyBlock(ctx context.Context, b *Block) error {
	own, signers, err := c.recentSigners(ctx)
	if err != nil {
		return err
	}
	if err = b.Verify(own.Genesis, signers); !errors.Is(err, api.ErrBlockSignature) {
		return err
	}
	if signers, err = c.Signers(ctx); err != nil {
		return err
	}
	return b.Verify(own.Genesis, signers)
}

// verifyProof verifies a proof of the current state against the client's chain and latest processor key.
func (c *Client) verifyProof(ctx context.Context, p *StateProof) error {
	own, signers, err := c.recentSigners(ctx)
	if err != nil {
		return err
	}
	if err := p.Verify(own.Genesis, signers); err != nil {
		return err
	}
	if signers, err = c.signers.merge(own.Genesis, p.Rotations); err != nil {
		return err
	}
	if from := signers.Latest().From; p.Header.Height < from {
		return fmt.Errorf("block %d: %w (the key was rotated at block %d)", p.Header.Height, ErrReplacedKey, from)
	}
	return nil
}
