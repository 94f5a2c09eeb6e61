package evm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

const latest = "latest"

// callView calls a read-only contract function at the given block, and checks that the result is n words long.
func (p *provider) callView(ctx context.Context, to ethsig.Address, data []byte, block any, n int,
) (*contract.Words, error) {
	var out ethwire.Data
	err := p.call(ctx, &out, "eth_call", map[string]any{"to": to, "data": ethwire.Data(data)}, block)
	if err == nil && len(out) != 32*n {
		err = fmt.Errorf("eth_call: malformed result: %d bytes, want %d", len(out), 32*n)
	}
	return &contract.Words{Data: out}, err
}

// callGetters calls the named contract getters, each of which takes no arguments and returns one word, and returns the
// results in order.
func (p *provider) callGetters(
	ctx context.Context, to ethsig.Address, block any, names ...string,
) (*contract.Words, error) {
	all := &contract.Words{}
	for _, name := range names {
		w, err := p.callView(ctx, to, contract.EncodeView(name), block, 1)
		if err != nil {
			return all, err
		}
		all.Data = append(all.Data, w.Data...)
	}
	return all, nil
}

// checkDecoded returns err if it is not nil. Otherwise it returns an error if a word of w failed to decode, for example
// because it was too large for its type.
func checkDecoded(w *contract.Words, err error) error {
	if err == nil && w.Failed {
		return errors.New("eth_call: malformed result: a number or an address is too long")
	}
	return err
}

func (p *provider) viewUint(ctx context.Context, to ethsig.Address, name string) (uint64, error) {
	w, err := p.callGetters(ctx, to, latest, name)
	v := w.Uint(0)
	return v, checkDecoded(w, err)
}

// payoutsPerCall is the number of payout ids that [Client.ArePaid] checks in one request, which takes about 700,000
// gas.
const payoutsPerCall = 256

// ArePaid reports for each payout id whether the contract has completed it, even if the receiver refused the payment.
// It reads the latest block, final or not.
func (c *Client) ArePaid(ctx context.Context, payouts []ledger.PayoutID) (map[ledger.PayoutID]bool, error) {
	return query(ctx, c, func(p *provider) (map[ledger.PayoutID]bool, error) {
		paid := make(map[ledger.PayoutID]bool, len(payouts))
		for part := range slices.Chunk(payouts, payoutsPerCall) {
			w, err := p.callView(ctx, c.config.Contract, contract.EncodeArePaid(part), latest, 2+len(part))
			if err != nil {
				return nil, err
			}
			for i, payout := range part {
				paid[payout] = !w.Amount(2 + i).IsZero()
			}
		}
		return paid, nil
	})
}

// Check returns an error if the contract does not match bridge b, because it belongs to a different baton chain or has
// different keys or settings. During a rotation the contract may be at a later version than b, in which case the keys
// and settings are not compared. Check does not verify the contract's code, which may come from another release; see
// [Client.CheckDeployment].
func (c *Client) Check(ctx context.Context, b *ledger.Bridge, sets ledger.Sets) error {
	return c.tryProviders(ctx, func(p *provider) error {
		var code ethwire.Data
		if err := p.call(ctx, &code, "eth_getCode", c.config.Contract, latest); err != nil {
			return err
		}
		if len(code) == 0 {
			return fmt.Errorf("there is no contract at %s", c.config.Contract)
		}
		w, err := p.callGetters(ctx, c.config.Contract, latest, "chain", "version", "sets")
		owner := w.Word(0)
		got := w.Uint(1)
		hash := w.Word(2)
		if err := checkDecoded(w, err); err != nil {
			return err
		}
		if owner != contract.ChainHash(c.config.Chain) {
			return fmt.Errorf("the contract at %s belongs to another baton chain, not %q",
				c.config.Contract, c.config.Chain)
		}
		if bytes.Contains(code, contract.Selector("withdraw(uint64,address,address,uint256,bytes)")) {
			return fmt.Errorf("the contract at %s is from a development version without payout IDs: deploy a new one",
				c.config.Contract)
		}
		if got < b.KeysVersion {
			return fmt.Errorf("the contract's key version %d is older than the baton chain's key version %d",
				got, b.KeysVersion)
		}
		if got == b.KeysVersion && hash != sets.Hash() {
			return errors.New("the contract's keys or settings differ from those on the baton chain")
		}
		return nil
	})
}

// Balance returns owner's balance of a token, or of Ether if token is the zero address.
func (c *Client) Balance(ctx context.Context, token, owner ethsig.Address) (chain.Amount, error) {
	return query(ctx, c, func(p *provider) (chain.Amount, error) { return p.balance(ctx, token, owner, latest) })
}

func (p *provider) balance(ctx context.Context, token, owner ethsig.Address, block any) (chain.Amount, error) {
	if !token.IsZero() {
		w, err := p.callView(ctx, token, contract.EncodeBalanceOf(owner), block, 1)
		return w.Amount(0), err
	}
	var text string
	if err := p.call(ctx, &text, "eth_getBalance", owner, block); err != nil {
		return chain.Amount{}, err
	}
	n, ok := new(big.Int).SetString(text, 0)
	if !ok || n.Sign() < 0 || n.BitLen() > 256 {
		return chain.Amount{}, errors.New("eth_getBalance: malformed result")
	}
	return chain.AmountFromBytes32([32]byte(n.FillBytes(make([]byte, 32)))), nil
}

// Holdings is a snapshot of the contract's balances and event history at one external block.
type Holdings struct {
	// Block is the number of the latest external block, final or not.
	Block uint64
	// Events is the id of the latest event, and History is the running hash up to that event.
	Events  uint64
	History [32]byte
	// Amounts contains the contract's balance of each token that reports one.
	Amounts map[ethsig.Address]chain.Amount
	// Unreadable contains the error for each other token. One broken token must not prevent an audit of the rest.
	Unreadable map[ethsig.Address]error
}

// Holdings reads the contract's balances and event history, all at the same block. Together with the events up to
// [Holdings.Events], they show whether the baton chain's assets are backed. If no provider can read all balances, it
// returns the most complete result.
func (c *Client) Holdings(ctx context.Context, tokens []ethsig.Address) (*Holdings, error) {
	var best *Holdings
	err := c.tryProviders(ctx, func(p *provider) error {
		h, err := p.holdings(ctx, c.config.Contract, tokens)
		if err != nil {
			return err
		}
		if best == nil || len(h.Unreadable) < len(best.Unreadable) {
			best = h
		}
		if len(h.Unreadable) > 0 {
			return errors.New("a balance is unreadable")
		}
		return nil
	})
	if best == nil {
		return nil, err
	}
	return best, nil
}

func (p *provider) holdings(ctx context.Context, bridge ethsig.Address, tokens []ethsig.Address) (*Holdings, error) {
	head, err := p.finalBlock(ctx, finality{tag: latest})
	if err != nil {
		return nil, err
	}
	all, err := p.history(ctx, bridge, math.MaxUint64, head)
	if err != nil {
		return nil, err
	}
	h := &Holdings{
		Block: head, Events: all.Events, History: all.Hash,
		Amounts: map[ethsig.Address]chain.Amount{}, Unreadable: map[ethsig.Address]error{},
	}
	for _, token := range tokens {
		if amount, err := p.balance(ctx, token, bridge, ethwire.Quantity(head)); err == nil {
			h.Amounts[token] = amount
		} else {
			h.Unreadable[token] = err
		}
	}
	return h, nil
}
