package bridge

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"iter"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Accounts is the source of a proposal, such as a [client.Client].
type Accounts interface {
	Account(ctx context.Context, key ed25519.PublicKey) (client.Account, error)
	Withdrawals(ctx context.Context, bridge string, q api.WithdrawalQuery) (api.Withdrawals, error)
	AppEvents(ctx context.Context, from block.Height, f client.AppFilter) iter.Seq2[*client.BlockEvents, error]
}

// ErrNotTraced is returned with a proposal that lacks the accounts to which wrong credits were moved.
var ErrNotTraced = errors.New("the transfers since the wrong credits could not be read")

// Propose returns the votes that end the stop of the audited bridge, in their order. They undo the events that only the
// chain has. Each wrong credit is taken from the balance of its account, then from that account's open withdrawals,
// and then in the same way from the receivers of its newest transfers. No account loses more than it has received of
// a wrong credit. Only the balance of the loss account is taken for the rest.
//
// The chain does not depend on this order: the voters read the lists, and may change them.
func (a *Audit) Propose(ctx context.Context, node Accounts, loss chain.PublicKey) ([]ledger.ResolveMessage, error) {
	p := &proposal{audit: a, node: node, holders: map[holderKey]*holder{}}
	p.books.Missing = map[string]*big.Int{}
	for _, x := range a.count.Bridge.Assets {
		p.books.Missing[x.Asset] = new(big.Int)
		if err := addDecimal(p.books.Missing[x.Asset], cmp.Or(x.Loss, "0")); err != nil {
			return nil, err
		}
	}
	var untraced error
	if d := a.Divergence; d != nil {
		if err := p.readWithdrawals(ctx, d); err != nil {
			return nil, fmt.Errorf("read open withdrawals: %w", err)
		}
		if err := a.eachMovement(ctx, node, d.OnChain[0].Height, p.noteTransfer); err != nil {
			untraced = fmt.Errorf("%w: %w", ErrNotTraced, err)
		}
		if err := p.traceCredits(ctx, d); err != nil {
			return nil, err
		}
	}
	for _, x := range a.config.Assets {
		h := p.holder(loss, x.Asset)
		if err := p.readBalance(ctx, h); err != nil {
			return nil, err
		}
		p.take(h, &h.balance, new(big.Int).Set(&h.balance))
	}
	return p.votes(loss), untraced
}

// proposal is the work of [Audit.Propose].
type proposal struct {
	audit *Audit
	node  Accounts
	books ledger.Divergence // has what is missing after the votes so far

	holders map[holderKey]*holder
	losers  []*holder // in the order of the list
	void    []uint64
	later   bool // the list has amounts that arrive only after the undo
}

type holderKey struct {
	account chain.PublicKey
	asset   string
}

// holder has what can still be taken from an account, of one asset.
type holder struct {
	holderKey
	known       bool // the balance has been read
	balance     big.Int
	arriving    big.Int // by events that only the contract has, and by void withdrawals
	withdrawals []*ledger.Withdrawal
	transfers   []*claim // from this account, the oldest first
	taken       big.Int
}

// claim is an amount that a holder has received.
type claim struct {
	to     *holder
	amount *big.Int
}

func (p *proposal) holder(account chain.PublicKey, asset string) *holder {
	key := holderKey{account, asset}
	if p.holders[key] == nil {
		p.holders[key] = &holder{holderKey: key}
	}
	return p.holders[key]
}

func (p *proposal) readBalance(ctx context.Context, h *holder) error {
	if h.known {
		return nil
	}
	h.known = true
	account, err := p.node.Account(ctx, h.account[:])
	if err != nil {
		return fmt.Errorf("read account %s: %w", h.account, err)
	}
	return addDecimal(&h.balance, cmp.Or(account.Balances[h.asset], "0"))
}

// readWithdrawals notes the withdrawals that are open after the undo, and that the contract has not paid.
func (p *proposal) readWithdrawals(ctx context.Context, d *Divergence) error {
	paid := map[uint64]bool{}
	for _, e := range d.OnContract {
		paid[e.Withdrawal] = e.Paid && !slices.Contains(p.audit.Unordered, e)
	}
	note := func(w *ledger.Withdrawal) {
		if w != nil && !paid[w.ID] {
			h := p.holder(w.Account, w.Asset)
			h.withdrawals = append(h.withdrawals, w)
		}
	}
	for _, r := range d.OnChain {
		note(r.Withdrawal(&p.audit.config))
	}
	for q := (api.WithdrawalQuery{Limit: pageOfWithdrawals}); ; {
		page, err := p.node.Withdrawals(ctx, p.audit.Bridge, q)
		if err != nil || len(page.Withdrawals) == 0 {
			return err
		}
		for _, open := range page.Withdrawals {
			w := &ledger.Withdrawal{ID: open.ID, Asset: open.Asset}
			if err := errors.Join(w.Account.UnmarshalText([]byte(open.Account)),
				w.Amount.UnmarshalText([]byte(open.Amount))); err != nil {
				return err
			}
			note(w)
			q.After = w.ID
		}
	}
}

// noteTransfer notes a transfer or a fee.
func (p *proposal) noteTransfer(m *chain.Movement) {
	if m.From != nil && m.To != nil {
		h := p.holder(*m.From, m.Asset)
		h.transfers = append(h.transfers, &claim{p.holder(*m.To, m.Asset), m.Amount.Big()})
	}
}

// traceCredits follows the credits of the undone events to the accounts that have them now.
func (p *proposal) traceCredits(ctx context.Context, d *Divergence) error {
	config := &p.audit.config
	for _, e := range d.OnContract { // such as a deposit that a fork has only moved
		c := (&ledger.Record{Event: e, Credited: e.Account}).Credit(config)
		add(&p.holder(c.Account, c.Asset).arriving, c.Amount)
	}
	var claims, last []claim
	for _, r := range d.OnChain {
		p.books.BookUndone(config, r)
		switch c := r.Credit(config); {
		case c.Amount.IsZero():
		case c.Account.String() == p.audit.count.Bridge.LossAccount: // the chain may have burnt this credit
			last = append(last, claim{p.holder(c.Account, c.Asset), c.Amount.Big()})
		default:
			claims = append(claims, claim{p.holder(c.Account, c.Asset), c.Amount.Big()})
		}
	}
	return cmp.Or(p.collect(ctx, claims), p.collect(ctx, last))
}

// collect takes each claim from its holder, and the rest from the receivers of that holder's transfers.
func (p *proposal) collect(ctx context.Context, claims []claim) error {
	for ; len(claims) > 0; claims = claims[1:] {
		h := claims[0].to
		rest := claims[0].amount
		if err := p.readBalance(ctx, h); err != nil {
			return err
		}
		p.take(h, &h.balance, rest)
		for n := len(h.withdrawals); n > 0 && h.arriving.Cmp(rest) < 0; n-- {
			p.void = append(p.void, h.withdrawals[n-1].ID)
			add(&h.arriving, h.withdrawals[n-1].Amount)
			h.withdrawals = h.withdrawals[:n-1]
		}
		p.later = p.take(h, &h.arriving, rest) || p.later
		for _, t := range slices.Backward(h.transfers) {
			if part := subtractLeast(rest, t.amount); part.Sign() > 0 {
				claims = append(claims, claim{t.to, part})
			}
		}
	}
	return nil
}

// take lists as much of rest as is missing and in the funds of a holder. It reports whether that is anything.
func (p *proposal) take(h *holder, funds, rest *big.Int) bool {
	missing := p.books.Missing[h.asset]
	if missing == nil || missing.Sign() < 0 {
		return false
	}
	part := subtractLeast(missing, funds, rest)
	if part.Sign() > 0 && h.taken.Sign() == 0 {
		p.losers = append(p.losers, h)
	}
	h.taken.Add(&h.taken, part)
	return part.Sign() > 0
}

// subtractLeast subtracts the least of the numbers from each, and returns it.
func subtractLeast(numbers ...*big.Int) *big.Int {
	least := new(big.Int).Set(slices.MinFunc(numbers, (*big.Int).Cmp))
	for _, n := range numbers {
		n.Sub(n, least)
	}
	return least
}

// votes splits the proposal into as few votes as the chain allows.
func (p *proposal) votes(loss chain.PublicKey) (votes []ledger.ResolveMessage) {
	a := p.audit
	d := cmp.Or(a.Divergence, &Divergence{Common: a.Executed})
	left := uint64(len(d.OnChain)) // to undo
	var m *ledger.ResolveMessage
	next := func() {
		votes = append(votes, ledger.ResolveMessage{
			Bridge: a.Bridge, Resolutions: a.count.Bridge.Resolutions + uint64(len(votes)),
			Events: d.Common + left, History: a.common,
		})
		m = &votes[len(votes)-1]
		if left > 0 {
			m.History = d.OnChain[left-1].History()
		}
		left -= min(left, ledger.MaxUndoneEvents)
		m.Keep = d.Common + left
	}
	for m == nil || left > 0 {
		next()
	}
	for _, id := range p.void {
		if len(m.Void) == ledger.MaxListed {
			next()
		}
		m.Void = append(m.Void, id)
	}
	for i, h := range p.losers {
		if i == 0 && p.later || len(m.Take) == ledger.MaxListed {
			next()
		}
		amount, _ := chain.ParseAmount(h.taken.String()) // all credits together fit
		m.Take = append(m.Take, ledger.Holding{Account: h.account, Asset: h.asset, Amount: amount})
	}
	m.LossAccount = loss // in an earlier vote, its deposits would cover what the list is to take
	return votes
}
