package bridge

import (
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
)

// Lookups of clients use the provider of the roles, so they must not use up its quota. Each takes a few requests.
const (
	lookupsPerSecond = 1
	lookupBurst      = 30
	lookupTimeout    = 3 * time.Second
)

// ExecutedChain is the node in this process.
type ExecutedChain interface {
	// ExecutedBlock returns a final block, the newest one for height 0. It returns an error unless the node has
	// computed its state itself, see [Chain.CheckExecuted].
	ExecutedBlock(h block.Height) (block.Height, block.Hash, error)
}

// LookupConfig configures a [Lookup].
type LookupConfig struct {
	ChainID string
	Chain   ExecutedChain
	// Approver is nil without the role.
	Approver *ethsig.PrivateKey
	// Providers has the ways to the external chains, by bridge. The contracts are those of the state.
	Providers map[string]evm.Config
}

// Lookup implements a part of [server.Bridges]. It has its own connections, so clients do not change which provider a
// role uses.
type Lookup struct {
	cfg   LookupConfig
	limit *rate.Limiter
}

// NewLookup returns a Lookup. It is safe for concurrent use.
func NewLookup(cfg LookupConfig) *Lookup {
	return &Lookup{cfg: cfg, limit: rate.NewLimiter(lookupsPerSecond, lookupBurst)}
}

// ask runs a question with a client of the contract. Errors of providers may contain secrets, so none is passed on.
func (l *Lookup) ask(ctx context.Context, b *api.Bridge, question func(context.Context, *evm.Client) error) error {
	cfg, ok := l.cfg.Providers[b.Name]
	if !ok {
		return api.NotFound(
			"this node does not read the external chain of this bridge: ask a listener, an approver or a submitter")
	}
	if !l.limit.Allow() {
		return api.Overloaded(time.Second)
	}
	cfg.ChainID = b.ChainID
	if err := cfg.Contract.UnmarshalText([]byte(b.Contract)); err != nil {
		return err
	}
	c, err := evm.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if question(ctx, c) != nil {
		return api.Unavailable("no provider of the external chain has the answer")
	}
	return nil
}

// Deposit implements a part of [server.Bridges].
func (l *Lookup) Deposit(ctx context.Context, b *api.Bridge, tx block.Hash) (d api.Deposit, err error) {
	err = l.ask(ctx, b, func(ctx context.Context, c *evm.Client) error {
		d, err = c.TrackDeposit(ctx, b, tx)
		return err
	})
	return d, err
}

// ExternalTx implements a part of [server.Bridges].
func (l *Lookup) ExternalTx(ctx context.Context, b *api.Bridge, w *api.Withdrawal) (tx string, err error) {
	err = l.ask(ctx, b, func(ctx context.Context, c *evm.Client) error {
		tx, err = ExternalTx(ctx, c, w)
		return err
	})
	return tx, err
}

// ExternalTx returns the transaction that has closed a withdrawal. It returns an error if only the chain reports a
// payment. The transaction of a returned withdrawal may have paid a thief under the same number.
func ExternalTx(ctx context.Context, c *evm.Client, w *api.Withdrawal) (string, error) {
	end, err := c.Ending(ctx, w.ID, w.ExternalBlock, w.ExternalBlock)
	if err == nil && w.State == api.WithdrawalPaid && !end.Paid {
		return "", errors.New("the contract has another result than the chain, in transaction " + end.Tx)
	}
	return end.Tx, err
}

// Statement implements a part of [server.Bridges].
func (l *Lookup) Statement(h block.Height) (api.Statement, error) {
	if l.cfg.Approver == nil {
		return api.Statement{}, api.NotFound("this node is no approver")
	}
	h, hash, err := l.cfg.Chain.ExecutedBlock(h)
	if err != nil {
		return api.Statement{}, api.NotFound(err.Error())
	}
	signature := l.cfg.Approver.Sign(statementDigest(l.cfg.ChainID, h, hash))
	return api.Statement{Height: h, Hash: hash, Signature: signature}, nil
}
