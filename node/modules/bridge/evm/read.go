package evm

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

const latest = "latest"

// view calls a function of a contract that returns n words.
func (p *provider) view(ctx context.Context, to ethsig.Address, data []byte, block any, n int,
) (*contract.Words, error) {
	var out ethwire.Data
	err := p.call(ctx, &out, "eth_call", map[string]any{"to": to, "data": ethwire.Data(data)}, block)
	if err == nil && len(out) != 32*n {
		err = fmt.Errorf("eth_call: malformed result: %d bytes, want %d", len(out), 32*n)
	}
	return &contract.Words{Data: out}, err
}

// views calls functions of a contract that have no arguments and return one word, and returns these words.
func (p *provider) views(ctx context.Context, to ethsig.Address, block any, names ...string) (*contract.Words, error) {
	all := &contract.Words{}
	for _, name := range names {
		w, err := p.view(ctx, to, contract.View(name), block, 1)
		if err != nil {
			return all, err
		}
		all.Data = append(all.Data, w.Data...)
	}
	return all, nil
}

// checked returns the error of a call, or else one if its result had a word that is too large for its type.
func checked(w *contract.Words, err error) error {
	if err == nil && w.Failed {
		return errors.New("eth_call: malformed result: a number or an address is too long")
	}
	return err
}

func (p *provider) viewUint(ctx context.Context, to ethsig.Address, name string) (uint64, error) {
	w, err := p.views(ctx, to, latest, name)
	v := w.Uint(0)
	return v, checked(w, err)
}

// PaidAll reports for each withdrawal whether the contract has ended it, also if the receiver refused it. It reads the
// newest block, final or not, with a request for each 256 successive ids.
func (c *Client) PaidAll(ctx context.Context, ids []uint64) (map[uint64]bool, error) {
	paid := make(map[uint64]bool, len(ids))
	err := c.try(ctx, func(p *provider) error {
		words := make(map[uint64]*big.Int)
		for _, id := range ids {
			bits := words[id/256]
			if bits == nil {
				w, err := p.view(ctx, c.config.Contract, contract.Paid(id/256), latest, 1)
				if err != nil {
					return err
				}
				bits = w.Amount(0).Big()
				words[id/256] = bits
			}
			paid[id] = bits.Bit(int(id%256)) == 1
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return paid, nil
}

// Check returns an error if the contract does not belong to the bridge: if it is of another baton chain, or has other
// sets. While a rotation is on its way, the contract may have a later version of the sets than b. Then the sets are not
// compared. The code may be that of another release: see [Client.CheckDeployment].
func (c *Client) Check(ctx context.Context, b *ledger.Bridge, sets ledger.Sets) error {
	return c.try(ctx, func(p *provider) error {
		var code ethwire.Data
		if err := p.call(ctx, &code, "eth_getCode", c.config.Contract, latest); err != nil {
			return err
		}
		if len(code) == 0 {
			return fmt.Errorf("there is no contract at %s", c.config.Contract)
		}
		w, err := p.views(ctx, c.config.Contract, latest, "chain", "version", "sets")
		owner := w.Word(0)
		got := w.Uint(1)
		hash := w.Word(2)
		if err := checked(w, err); err != nil {
			return err
		}
		if owner != contract.ChainHash(c.config.Chain) {
			return fmt.Errorf("the contract at %s is of another baton chain than %q", c.config.Contract, c.config.Chain)
		}
		if got < b.KeysVersion {
			return fmt.Errorf("the contract has version %d of the keys, and the baton chain has version %d",
				got, b.KeysVersion)
		}
		if got == b.KeysVersion && hash != sets.Hash() {
			return errors.New("the contract has other keys or settings than the baton chain")
		}
		return nil
	})
}

// Balance returns how much Ether (token zero) or how much of a token the address has.
func (c *Client) Balance(ctx context.Context, token, owner ethsig.Address) (chain.Amount, error) {
	return ask(ctx, c, func(p *provider) (chain.Amount, error) { return p.balance(ctx, token, owner, latest) })
}

func (p *provider) balance(ctx context.Context, token, owner ethsig.Address, block any) (chain.Amount, error) {
	if !token.IsZero() {
		w, err := p.view(ctx, token, contract.BalanceOf(owner), block, 1)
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

// Holdings is the contract after an external block.
type Holdings struct {
	// Block is the number of the newest external block, final or not.
	Block uint64
	// Events and History are the id of the newest event, and the running hash.
	Events  uint64
	History [32]byte
	// Amounts are those that the contract holds, by token. A token whose call fails is absent, and so counts as 0: it
	// must not hide the other assets.
	Amounts map[ethsig.Address]chain.Amount
}

// Holdings reads all values after the same block. With the final events up to [Holdings.Events], they show whether the
// baton chain's assets are backed.
func (c *Client) Holdings(ctx context.Context, tokens []ethsig.Address) (*Holdings, error) {
	return ask(ctx, c, func(p *provider) (*Holdings, error) {
		head, err := p.final(ctx, finality{tag: latest})
		if err != nil {
			return nil, err
		}
		all, err := c.history(ctx, p, math.MaxUint64, head)
		h := &Holdings{Block: head, Events: all.Events, History: all.Hash, Amounts: map[ethsig.Address]chain.Amount{}}
		for i := 0; i < len(tokens) && err == nil; i++ {
			amount, failed := p.balance(ctx, tokens[i], c.config.Contract, ethwire.Quantity(head))
			if failed == nil {
				h.Amounts[tokens[i]] = amount
			} else if tokens[i].IsZero() || ctx.Err() != nil {
				err = failed
			}
		}
		return h, err
	})
}
