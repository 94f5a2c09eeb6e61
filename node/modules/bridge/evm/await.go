package evm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// UnknownOutcomeError is returned if a call gives up on a transaction that may have been mined, or may still be. It
// does not unwrap to Reason, which says nothing about the transaction's outcome.
type UnknownOutcomeError struct {
	// Hashes contains the hash of each version of the transaction. They differ in their fees, and share a nonce, so at
	// most one can be mined.
	Hashes []ethwire.Hash
	Reason error
}

func (e *UnknownOutcomeError) Error() string {
	var hashes []string
	for _, h := range e.Hashes {
		hashes = append(hashes, h.String())
	}
	return fmt.Sprintf("transaction %s may have been mined, or may still be: %v", strings.Join(hashes, " or "),
		e.Reason)
}

type receipt struct {
	Status          *ethwire.Quantity `json:"status"`
	TransactionHash ethwire.Hash      `json:"transactionHash"`
	BlockNumber     ethwire.Quantity  `json:"blockNumber"`
	ContractAddress *ethsig.Address   `json:"contractAddress"`
}

// check returns an error if the receipt does not say whether the transaction has succeeded.
func (r *receipt) check() error {
	if r.Status == nil {
		return errors.New("the receipt contains no status")
	}
	return nil
}

const (
	// receiptTimeout is how long we allow for a receipt to reach all servers of a provider.
	receiptTimeout = 3 * time.Second
	// acceptTimeout is how long a transaction is resent although no provider confirms that it has arrived.
	acceptTimeout = time.Minute

	// The interval between lookups of a receipt grows from firstPoll to maxPoll.
	firstPoll = 100 * time.Millisecond
	maxPoll   = time.Second
)

var errNonceLost = errors.New("another transaction has used the nonce")

// repetition says whether executing a transaction twice would do harm.
type repetition bool

const (
	once       repetition = false // such as a deposit
	repeatable repetition = true  // such as a signed call, which the contract accepts only once
)

// sendAndWait sends a transaction and waits until it is mined.
func (c *Client) sendAndWait(ctx context.Context, kind repetition, to *ethsig.Address, value *big.Int, data []byte,
) (*receipt, error) {
	task := txPurpose{call: c.calls.Add(1)}
	for {
		switch t, err := c.sendOrResend(ctx, task, to, value, data); {
		case t != nil:
			if r, err := c.awaitReceipt(ctx, kind, t, err); !errors.Is(err, errNonceLost) {
				return r, err
			}
		case !errors.Is(err, ErrEarlierRun):
			return nil, err
		case !wait.Sleep(ctx, refreshInterval):
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// awaitReceipt waits until t is mined, and resends it when necessary. last is the result of sending it. Once a provider
// may have t, no error counts as a rejection any more, because it could concern only a later copy.
//
// It returns errNonceLost if t is repeatable, every provider has refused it because its nonce is used, and lookups have
// then shown for a while that it has no receipt. That is no proof: a gateway may have sent t twice, and lag behind.
func (c *Client) awaitReceipt(ctx context.Context, kind repetition, t *transaction, last error) (*receipt, error) {
	nonceUsed := errors.Is(last, ErrNonceUsed)
	if last != nil && !nonceUsed && c.outbox.withdraw(t) {
		return nil, last
	}
	started := time.Now()
	absentSince := started
	for pause := firstPoll; ; pause = min(pause+pause/4, maxPoll) {
		state := c.outbox.state(t)
		r, err := c.findReceipt(ctx, state.hashes)
		switch {
		case r != nil && *r.Status != 1:
			return nil, &RevertError{Reason: "transaction " + r.TransactionHash.String() + " failed"}
		case r != nil:
			return r, nil
		case err != nil:
			absentSince, last = time.Now(), err
		case kind == repeatable && nonceUsed && !state.exposed && time.Since(absentSince) > receiptTimeout:
			return nil, errNonceLost
		}
		if !state.accepted && time.Since(started) > acceptTimeout || !wait.Sleep(ctx, pause) {
			return nil, c.unknownOutcome(t, errors.Join(ctx.Err(), last))
		}
		if state.isDue(c.config.ResendAfter) {
			if _, err := c.resendStalled(ctx, t.task); err != nil {
				last = err
			}
		}
	}
}

// unknownOutcome returns the error for giving up on t.
func (c *Client) unknownOutcome(t *transaction, reason error) error {
	state := c.outbox.state(t)
	if len(state.hashes) == 0 { // it stays in the outbox, so a later call may send it
		_, hash := state.tx.Sign(c.config.Key)
		state.hashes = []ethwire.Hash{hash}
	}
	return &UnknownOutcomeError{Hashes: state.hashes, Reason: reason}
}

// findReceipt returns the receipt for any of the hashes. Without one, it returns an error unless some provider has said
// of each hash that it has not been mined.
func (c *Client) findReceipt(ctx context.Context, hashes []ethwire.Hash) (_ *receipt, failed error) {
	for _, hash := range hashes {
		var r receipt
		err := c.tryProviders(ctx, func(p *provider) error {
			r = receipt{}
			return cmp.Or(p.callOnce(ctx, &r, "eth_getTransactionReceipt", hash), r.check())
		})
		if err == nil {
			r.TransactionHash = hash
			return &r, nil
		}
		if !errors.Is(err, errNull) {
			failed = err
		}
	}
	return nil, failed
}
