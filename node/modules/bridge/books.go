package bridge

import (
	"context"
	"fmt"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// backlog has the events of a contract after those that the chain has executed, final or not.
type backlog []ledger.Event

// read updates the backlog for a chain whose events up to after have this history. It returns errChanged unless the
// result leads from there to the history of held. It keeps what it has read before another error.
func (l *backlog) read(ctx context.Context, contract External, after uint64, history [32]byte, start uint64,
	held *evm.Holdings,
) error {
	*l = slices.DeleteFunc(*l, func(e ledger.Event) bool { return e.ID <= after })
	for after+uint64(len(*l)) < held.Events {
		events, err := contract.EventsUntil(ctx, after+uint64(len(*l)), start, held.Block, batch)
		if err != nil {
			return fmt.Errorf("read events: %w", err)
		}
		if len(events) == 0 {
			break
		}
		*l = append(*l, events...)
	}
	for i := range *l {
		history = (*l)[i].Extend(history)
	}
	if history != held.History {
		*l = nil
		return errChanged
	}
	return nil
}

func tokensOf(b *ledger.Config) (tokens []ethsig.Address) {
	for _, a := range b.Assets {
		tokens = append(tokens, a.Token)
	}
	return tokens
}

// books has what a contract owes, by token.
type books map[ethsig.Address]*tokenSums

// tokenSums has the numbers of an [AuditedAsset]. Invented balances may exceed a [chain.Amount].
type tokenSums struct{ accounts, open, deposited, paid big.Int }

func (b books) of(token ethsig.Address) *tokenSums {
	if b[token] == nil {
		b[token] = &tokenSums{}
	}
	return b[token]
}

func add(sum *big.Int, amount chain.Amount) { sum.Add(sum, amount.Big()) }

// addEvents adds events that only the contract has, and returns the payments among them that no open withdrawal has
// ordered. These do not lower the debt.
func (b books) addEvents(events []ledger.Event, open func(*ledger.Event) (*ledger.Withdrawal, error),
) (unordered []ledger.Event, err error) {
	for _, e := range events {
		if e.Kind == ledger.KindDeposit {
			add(&b.of(e.Token).deposited, e.Amount)
		}
		if !e.Paid {
			continue
		}
		switch w, err := open(&e); {
		case err != nil:
			return nil, err
		case w.Orders(&e):
			add(&b.of(e.Token).paid, e.Amount)
		default:
			unordered = append(unordered, e)
		}
	}
	return unordered, nil
}

// surplus returns what the contract holds, minus what it owes.
func (s *tokenSums) surplus(held chain.Amount) *big.Int {
	n := new(big.Int).Add(held.Big(), &s.paid)
	return n.Sub(n, &s.accounts).Sub(n, &s.open).Sub(n, &s.deposited)
}
