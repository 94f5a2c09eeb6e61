package evm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/big"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/bridge/evm/contract"
	"github.com/baton-ha/baton/node/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/chain"
)

const latest = "latest"

// view calls a function of a contract that returns one word.
func (p *provider) view(ctx context.Context, to ethsig.Address, data []byte, block any) (word [32]byte, err error) {
	var out ethwire.Hash
	err = p.call(ctx, &out, "eth_call", map[string]any{"to": to, "data": ethwire.Data(data)}, block)
	return out, err
}

func (p *provider) viewUint(ctx context.Context, to ethsig.Address, name string) (uint64, error) {
	w, err := p.view(ctx, to, contract.View(name), latest)
	if err != nil {
		return 0, err
	}
	v, ok := contract.ParseUint(w)
	if !ok {
		return 0, fmt.Errorf("%s has more than 64 bits", name)
	}
	return v, nil
}

// Paid reports whether the contract has ended the withdrawal, also if the receiver refused it. It reads the newest
// block, final or not.
func (c *Client) Paid(ctx context.Context, id uint64) (bool, error) {
	paid, err := c.PaidAll(ctx, []uint64{id})
	return paid[id], err
}

// PaidAll is [Client.Paid] for many withdrawals. It sends a request for each 256 successive ids.
func (c *Client) PaidAll(ctx context.Context, ids []uint64) (map[uint64]bool, error) {
	paid := make(map[uint64]bool, len(ids))
	err := c.try(ctx, func(p *provider) error {
		words := make(map[uint64]*big.Int)
		for _, id := range ids {
			bits := words[id/256]
			if bits == nil {
				w, err := p.view(ctx, c.config.Contract, contract.Paid(id/256), latest)
				if err != nil {
					return err
				}
				bits = new(big.Int).SetBytes(w[:])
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

// Version returns the version of the keys that the contract has in the newest block, final or not.
func (c *Client) Version(ctx context.Context) (version uint64, err error) {
	err = c.try(ctx, func(p *provider) error {
		version, err = p.viewUint(ctx, c.config.Contract, "version")
		return err
	})
	return version, err
}

// Check returns an error if the contract does not belong to the bridge: if it has wrong code, or other sets than the
// baton chain. While a rotation is on its way, the contract may have a later version of the sets than b. Then the sets
// are not compared.
func (c *Client) Check(ctx context.Context, b *chain.Bridge, sets chain.BridgeSets) error {
	return c.try(ctx, func(p *provider) error {
		var code ethwire.Data
		if err := p.call(ctx, &code, "eth_getCode", c.config.Contract, latest); err != nil {
			return err
		}
		if len(code) == 0 {
			return fmt.Errorf("there is no contract at %s", c.config.Contract)
		}
		if !bytes.Equal(code, contract.Deployed(contract.ChainHash(c.config.Chain))) {
			return fmt.Errorf("the contract at %s is of another version, or of another baton chain than %q",
				c.config.Contract, c.config.Chain)
		}
		got, err := p.viewUint(ctx, c.config.Contract, "version")
		if err != nil {
			return err
		}
		hash, err := p.view(ctx, c.config.Contract, contract.View("sets"), latest)
		if err != nil {
			return err
		}
		if got < b.Version {
			return fmt.Errorf("the contract has version %d of the keys, and the baton chain has executed version %d",
				got, b.Version)
		}
		if got == b.Version && hash != sets.Hash() {
			return errors.New("the contract has other keys or tokens than the baton chain")
		}
		return nil
	})
}

// Balance returns how much Ether (token zero) or how much of a token the address has.
func (c *Client) Balance(ctx context.Context, token, owner ethsig.Address) (amount chain.Amount, err error) {
	err = c.try(ctx, func(p *provider) error {
		amount, err = p.balance(ctx, token, owner, latest)
		return err
	})
	return amount, err
}

func (p *provider) balance(ctx context.Context, token, owner ethsig.Address, block any) (chain.Amount, error) {
	if !token.IsZero() {
		w, err := p.view(ctx, token, contract.BalanceOf(owner), block)
		return chain.AmountFromBytes32(w), err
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
	// Amounts are those that the contract holds, by token.
	Amounts map[ethsig.Address]chain.Amount
}

// Holdings reads all values after the same block. With the final events up to [Holdings.Events], they show whether the
// baton chain's assets are backed.
func (c *Client) Holdings(ctx context.Context, tokens []ethsig.Address) (*Holdings, error) {
	var h Holdings
	err := c.try(ctx, func(p *provider) error {
		head, err := p.head(ctx, latest)
		if err != nil {
			return err
		}
		block := ethwire.Quantity(head)
		events, err := p.view(ctx, c.config.Contract, contract.View("events"), block)
		if err != nil {
			return err
		}
		h = Holdings{Block: head, Amounts: make(map[ethsig.Address]chain.Amount)}
		if h.History, err = p.view(ctx, c.config.Contract, contract.View("history"), block); err != nil {
			return err
		}
		var ok bool
		if h.Events, ok = contract.ParseUint(events); !ok {
			return errors.New("the number of events has more than 64 bits")
		}
		for _, token := range tokens {
			if h.Amounts[token], err = p.balance(ctx, token, c.config.Contract, block); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &h, nil
}

// Sent returns the number of transactions of the config's key that are in blocks. Refused ones count.
func (c *Client) Sent(ctx context.Context) (uint64, error) {
	if c.config.Key == nil {
		return 0, errNoKey
	}
	var n ethwire.Quantity
	err := c.try(ctx, func(p *provider) error {
		return p.call(ctx, &n, "eth_getTransactionCount", c.config.Key.Address(), latest)
	})
	return uint64(n), err
}
