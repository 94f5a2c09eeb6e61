package bridge

import (
	"context"
	"errors"
	"fmt"
	"math/big"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Audit compares the assets in the state of one node with what the contract of a bridge holds (PROTOCOL B1, B25).
type Audit struct {
	Bridge string `json:"bridge"`
	// Height and Hash are those of the block of this chain, and Block is the height of the external chain.
	Height uint64     `json:"height"`
	Hash   block.Hash `json:"hash"`
	Block  uint64     `json:"block"`
	// Executed is the newest event that the chain has executed, and Events the newest one of the contract.
	Executed uint64 `json:"executed"`
	Events   uint64 `json:"events"`
	// Divergence is nil if the contract has all events that the chain has executed.
	Divergence *Divergence `json:"divergence,omitempty"`
	// Unordered has the payments that the chain did not order, and that no resolution has examined.
	Unordered []ledger.Event `json:"unordered,omitempty"`
	Assets    []AuditedAsset `json:"assets"`
	// Backed is true if there is neither a divergence nor an unordered payment, all sums agree, and the contract holds
	// enough of every asset.
	Backed bool `json:"backed"`

	count  api.BridgeCount
	config ledger.Config // only the contract, and the names and tokens of the assets
	common block.Hash    // the history of the events that both chains have
}

// Divergence has the events after the newest one that both chains have.
type Divergence struct {
	Common     uint64           `json:"common"`
	OnChain    []*ledger.Record `json:"on_chain"`
	OnContract []ledger.Event   `json:"on_contract"`
}

// AuditedAsset has the sums of one asset, decimal.
type AuditedAsset struct {
	Asset string `json:"asset"`
	// Supply is the total that the chain has on record. Accounts is the sum of all balances, and Blocks that of all
	// mints and burns, if they were read. All must be the same.
	Supply   string `json:"supply"`
	Accounts string `json:"accounts"`
	Blocks   string `json:"blocks,omitempty"`
	// Open is what open withdrawals will pay, and those that only the chain has ended.
	Open string `json:"open"`
	// Deposited and Paid are in events that only the contract has. Paid lacks the unordered payments.
	Deposited string `json:"deposited"`
	Paid      string `json:"paid"`
	// Held is what the contract holds. It should be Accounts + Open + Deposited - Paid. It may be more, if somebody has
	// sent assets that no account could receive.
	Held    string `json:"held"`
	Missing string `json:"missing"`
	// Unreadable is true if the token has not returned a balance. Held is 0 then.
	Unreadable bool `json:"unreadable,omitempty"`
}

// AuditedNode is the source of an audit, such as a [client.Client].
type AuditedNode interface {
	BridgeCount(ctx context.Context, bridge string) (api.BridgeCount, error)
	UnprovenState(ctx context.Context, key []byte) (client.StateEntry, error)
}

// auditTries is how often [NewAudit] begins again because one of the chains has changed meanwhile.
const auditTries = 10

var errChanged = errors.New("the contract's events do not continue those of the chain, or have changed meanwhile")

// NewAudit reads both chains. contract must read the newest external block, whether it is final or not.
func NewAudit(ctx context.Context, node AuditedNode, name string, contract *evm.Client) (*Audit, error) {
	for try := 1; ; try++ {
		x := auditor{node: node, contract: contract, sums: books{}}
		a, err := x.run(ctx, name)
		if !errors.Is(err, errChanged) || try == auditTries {
			return a, err
		}
	}
}

// auditor is one attempt of an audit.
type auditor struct {
	Audit
	node     AuditedNode
	contract *evm.Client
	sums     books
}

func addDecimal(sum *big.Int, amount string) error {
	n, ok := new(big.Int).SetString(amount, 10)
	if !ok || n.Sign() < 0 {
		return fmt.Errorf("the node's answer: %q is no amount", amount)
	}
	sum.Add(sum, n)
	return nil
}

func (x *auditor) run(ctx context.Context, name string) (_ *Audit, err error) {
	if x.count, err = x.node.BridgeCount(ctx, name); err != nil {
		return nil, err
	}
	b := &x.count.Bridge
	x.config.Contract, err = ethsig.ParseAddress(b.Contract)
	for i := 0; i < len(b.Assets) && err == nil; i++ {
		x.config.Assets = append(x.config.Assets, ledger.Asset{Asset: b.Assets[i].Asset})
		x.config.Assets[i].Token, err = ethsig.ParseAddress(b.Assets[i].Token)
	}
	if err != nil {
		return nil, fmt.Errorf("the node's answer: %w", err)
	}
	x.Bridge = b.Name
	x.Height = uint64(x.count.Height)
	x.Hash = x.count.BlockHash
	x.Executed = b.Events
	d, held, err := x.compare(ctx)
	if err == nil {
		err = x.sumEvents(ctx, d)
	}
	if err != nil {
		return nil, err
	}
	x.Block = held.Block
	x.Events = held.Events
	if d.Common < b.Events {
		x.Divergence = d
	}
	x.Backed = x.Divergence == nil && len(x.Unordered) == 0
	for i, a := range x.config.Assets {
		amount, read := held.Amounts[a.Token]
		out, err := x.sums.of(a.Token).audit(&b.Assets[i], x.count.Accounts[a.Asset], amount)
		if err != nil {
			return nil, err
		}
		out.Unreadable = !read
		x.Assets = append(x.Assets, out)
		x.Backed = x.Backed && out.Missing == "0" && out.Accounts == out.Supply
	}
	return &x.Audit, nil
}

// audit adds the numbers of the node and of the contract to those of the events, and returns the result.
func (s *tokenSums) audit(a *api.BridgeAsset, accounts string, held chain.Amount) (AuditedAsset, error) {
	if err := errors.Join(addDecimal(&s.accounts, accounts), addDecimal(&s.open, a.Open)); err != nil {
		return AuditedAsset{}, fmt.Errorf("asset %s: %w", a.Asset, err)
	}
	missing := new(big.Int).Neg(s.surplus(held))
	if missing.Sign() < 0 {
		missing.SetInt64(0)
	}
	return AuditedAsset{
		Asset: a.Asset, Supply: a.Supply, Accounts: accounts, Open: s.open.String(), Deposited: s.deposited.String(),
		Paid: s.paid.String(), Held: held.String(), Missing: missing.String(),
	}, nil
}

// record returns an event that the chain has executed.
func (x *auditor) record(ctx context.Context, id uint64) (*ledger.Record, error) {
	e, err := x.node.UnprovenState(ctx, ledger.RecordKey(x.Bridge, id))
	if err != nil {
		return nil, err
	}
	if len(e.Value) == 0 { // undone meanwhile
		return nil, errChanged
	}
	return ledger.DecodeRecord(id, e.Value)
}

// newestCommon returns the newest event that both chains have, and sets the history up to it.
func (x *auditor) newestCommon(ctx context.Context) (same uint64, err error) {
	differs := x.Executed + 1
	for id := x.Executed; id > same; id = (same + differs) / 2 {
		r, err := x.record(ctx, id)
		if err != nil {
			return 0, err
		}
		switch history, err := x.contract.History(ctx, id, x.count.Bridge.Start); {
		case err != nil:
			return 0, fmt.Errorf("read the history of events: %w", err)
		case history.Hash == r.History():
			same = id
			x.common = history.Hash
		default:
			differs = id
		}
	}
	return same, nil
}

// compare returns the events after the newest common one, and what the contract holds after them.
func (x *auditor) compare(ctx context.Context) (*Divergence, *evm.Holdings, error) {
	common, err := x.newestCommon(ctx)
	if err != nil {
		return nil, nil, err
	}
	d := &Divergence{Common: common}
	history := x.common
	for id := common + 1; id <= x.Executed; id++ {
		r, err := x.record(ctx, id)
		if err != nil {
			return nil, nil, err
		}
		d.OnChain = append(d.OnChain, r)
		history = r.Event.Extend(history)
	}
	if history != x.count.Bridge.History {
		return nil, nil, errChanged
	}
	held, err := x.contract.Holdings(ctx, tokensOf(&x.config))
	if err != nil {
		return nil, nil, fmt.Errorf("read the contract: %w", err)
	}
	return d, held, (*backlog)(&d.OnContract).read(ctx, x.contract, common, x.common, x.count.Bridge.Start, held)
}

// sumEvents adds up the events that only one chain has, as if the chain had undone its own and executed those of the
// contract. It also sets the unordered payments.
func (x *auditor) sumEvents(ctx context.Context, d *Divergence) error {
	ids := x.count.Bridge.Unordered
	for i, id := 0, uint64(0); i < len(ids); {
		if id++; i != 1 || len(ids) < ledger.MaxListed || id >= ids[i] { // a full list has a gap after its first event
			id = ids[i]
			i++
		}
		r, err := x.record(ctx, id)
		if err != nil {
			return err
		}
		if id <= d.Common && r.Unordered(&x.config) {
			x.Unordered = append(x.Unordered, r.Event)
		}
	}
	reopened := map[uint64]*ledger.Withdrawal{}
	for _, r := range d.OnChain {
		if w := r.Withdrawal(&x.config); w != nil {
			reopened[w.ID] = w
			add(&x.sums.of(w.Token).open, w.Amount)
		}
	}
	unordered, err := x.sums.addEvents(d.OnContract, func(e *ledger.Event) (*ledger.Withdrawal, error) {
		if w := reopened[e.Withdrawal]; w != nil {
			return w, nil
		}
		return x.withdrawalOf(ctx, e)
	})
	x.Unordered = append(x.Unordered, unordered...)
	return err
}

// withdrawalOf returns the withdrawal that an event ends, nil if there is none. The chain may have executed the event
// since the audit began.
func (x *auditor) withdrawalOf(ctx context.Context, e *ledger.Event) (*ledger.Withdrawal, error) {
	entry, err := x.node.UnprovenState(ctx, ledger.WithdrawalKey(x.Bridge, e.Withdrawal))
	if w, open := x.config.DecodeWithdrawal(e.Withdrawal, entry.Value); open || err != nil {
		return w, err
	}
	switch r, err := x.record(ctx, e.ID); {
	case errors.Is(err, errChanged): // not executed
	case err != nil:
		return nil, err
	case r.Event.Withdrawal == e.Withdrawal:
		return r.Withdrawal(&x.config), nil
	}
	return nil, nil
}
