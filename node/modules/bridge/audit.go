package bridge

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"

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
	Divergence *Divergence    `json:"divergence,omitempty"`
	Assets     []AuditedAsset `json:"assets"`
	// Backed is true if there is no divergence, all sums agree, and the contract holds enough of every asset.
	Backed bool `json:"backed"`

	count api.BridgeCount
}

// Divergence has the events after the newest one that both chains have.
type Divergence struct {
	Common uint64 `json:"common"`
	// OnChain has at most the first [ledger.MaxUndoneEvents]. The sums of an audit know only of those.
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
	// Open is what open withdrawals will pay, and those that only the chain has as paid.
	Open string `json:"open"`
	// Deposited and Paid are in events that only the contract has.
	Deposited string `json:"deposited"`
	Paid      string `json:"paid"`
	// Held is what the contract holds. It should be Accounts + Open + Deposited - Paid. It may be more, if somebody has
	// sent assets that no account could receive.
	Held    string `json:"held"`
	Missing string `json:"missing"`
}

// AuditedNode is the source of an audit, such as a [client.Client].
type AuditedNode interface {
	BridgeCount(ctx context.Context, bridge string) (api.BridgeCount, error)
	UnprovenState(ctx context.Context, key []byte) (client.StateEntry, error)
	Withdrawal(ctx context.Context, bridge string, id uint64) (api.Withdrawal, error)
}

// auditTries is how often [NewAudit] begins again because one of the chains has changed meanwhile.
const auditTries = 10

var errChanged = errors.New("the chains changed during the audit")

// NewAudit reads both chains. contract must read the newest external block, whether it is final or not.
func NewAudit(ctx context.Context, node AuditedNode, name string, contract *evm.Client) (*Audit, error) {
	for try := 1; ; try++ {
		x := auditor{node: node, contract: contract, sums: map[ethsig.Address]*tokenSums{}}
		a, err := x.run(ctx, name)
		if !errors.Is(err, errChanged) || try == auditTries {
			return a, err
		}
	}
}

// Resolution returns the vote that ends the divergence, or books a loss if there is none. Of more than
// [ledger.MaxUndoneEvents] events it undoes the newest ones.
func (a *Audit) Resolution(lossAccount chain.PublicKey, holders []chain.PublicKey) ledger.ResolveMessage {
	b := &a.count.Bridge
	m := ledger.ResolveMessage{
		Bridge: b.Name, Resolutions: b.Resolutions, History: b.History, Keep: b.Events, Holders: holders,
		LossAccount: lossAccount,
	}
	if a.Divergence != nil {
		m.Keep -= min(b.Events-a.Divergence.Common, ledger.MaxUndoneEvents)
	}
	return m
}

// auditor is one attempt of an audit.
type auditor struct {
	node     AuditedNode
	contract *evm.Client
	bridge   *api.Bridge
	assets   ledger.Config // only the contracts, and the names and tokens of the assets
	sums     map[ethsig.Address]*tokenSums
}

// tokenSums has the numbers of an [AuditedAsset]. Invented balances may exceed a [chain.Amount].
type tokenSums struct{ accounts, open, deposited, paid big.Int }

func (x *auditor) sumsOf(token ethsig.Address) *tokenSums {
	if x.sums[token] == nil {
		x.sums[token] = &tokenSums{}
	}
	return x.sums[token]
}

func addDecimal(sum *big.Int, amount string) error {
	n, ok := new(big.Int).SetString(amount, 10)
	if !ok || n.Sign() < 0 {
		return fmt.Errorf("the node's answer: %q is no amount", amount)
	}
	sum.Add(sum, n)
	return nil
}

func (x *auditor) run(ctx context.Context, name string) (*Audit, error) {
	count, err := x.node.BridgeCount(ctx, name)
	if err != nil {
		return nil, err
	}
	b := &count.Bridge
	x.bridge = b
	tokens := make([]ethsig.Address, len(b.Assets))
	for i := range b.Assets {
		if tokens[i], err = ethsig.ParseAddress(b.Assets[i].Token); err != nil {
			return nil, fmt.Errorf("asset %s: %w", b.Assets[i].Asset, err)
		}
		x.assets.Assets = append(x.assets.Assets, ledger.Asset{Asset: b.Assets[i].Asset, Token: tokens[i]})
	}
	if err := x.readContracts(); err != nil {
		return nil, fmt.Errorf("the node's answer: %w", err)
	}
	d, held, err := x.compare(ctx, tokens)
	if err == nil {
		err = x.sumEvents(ctx, d)
	}
	if err != nil {
		return nil, err
	}
	a := &Audit{
		Bridge: b.Name, Height: uint64(count.Height), Hash: count.BlockHash, Block: held.Block, Executed: b.Events,
		Events: held.Events, Backed: d.Common == b.Events, count: count,
	}
	if !a.Backed {
		a.Divergence = d
	}
	for i, token := range tokens {
		out, err := x.sumsOf(token).audit(&b.Assets[i], count.Accounts[b.Assets[i].Asset], held.Amounts[token])
		if err != nil {
			return nil, err
		}
		a.Assets = append(a.Assets, out)
		a.Backed = a.Backed && out.Missing == "0" && out.Accounts == out.Supply
	}
	return a, nil
}

// audit adds the numbers of the node and of the contract to those of the events, and returns the result.
func (s *tokenSums) audit(a *api.BridgeAsset, accounts string, held chain.Amount) (AuditedAsset, error) {
	if err := errors.Join(addDecimal(&s.accounts, accounts), addDecimal(&s.open, a.Open)); err != nil {
		return AuditedAsset{}, fmt.Errorf("asset %s: %w", a.Asset, err)
	}
	missing := new(big.Int).Add(&s.accounts, &s.open)
	missing.Add(missing, &s.deposited).Sub(missing, &s.paid).Sub(missing, held.Big())
	if missing.Sign() < 0 {
		missing.SetInt64(0)
	}
	return AuditedAsset{
		Asset: a.Asset, Supply: a.Supply, Accounts: accounts, Open: s.open.String(), Deposited: s.deposited.String(),
		Paid: s.paid.String(), Held: held.String(), Missing: missing.String(),
	}, nil
}

func (x *auditor) readContracts() error {
	err := x.assets.Contract.UnmarshalText([]byte(x.bridge.Contract))
	for _, m := range x.bridge.Moves {
		from, err1 := ethsig.ParseAddress(m.From)
		to, err2 := ethsig.ParseAddress(m.To)
		err = errors.Join(err, err1, err2)
		x.assets.Moves = append(x.assets.Moves, ledger.Move{Version: m.Version, From: from, To: to})
	}
	return err
}

func (x *auditor) record(ctx context.Context, id uint64) (*ledger.Record, error) {
	r, err := x.chainRecord(ctx, id)
	if errors.Is(err, chain.ErrBadState) { // undone meanwhile
		err = errors.Join(errChanged, err)
	}
	return r, err
}

// newestCommon returns the newest event that both chains have in the same external block, nil if there is none.
func (x *auditor) newestCommon(ctx context.Context) (common *ledger.Record, err error) {
	same, differs := uint64(0), x.bridge.Events+1
	for id := x.bridge.Events; id > same; id = (same + differs) / 2 {
		r, err := x.record(ctx, id)
		if err != nil {
			return nil, err
		}
		history, err := x.contract.At(x.assets.ContractAt(r.Version())).History(ctx, id, r.Event.At)
		switch {
		case err == nil && history == r.History():
			same = id
			common = r
		case err == nil || errors.Is(err, evm.ErrNoEvent) || errors.Is(err, evm.ErrNotFinal):
			differs = id
		default:
			return nil, fmt.Errorf("read the history of events: %w", err)
		}
	}
	return common, nil
}

// compare returns the events after the newest common one, and what the newest contract holds after them.
func (x *auditor) compare(ctx context.Context, tokens []ethsig.Address) (*Divergence, *evm.Holdings, error) {
	common, err := x.newestCommon(ctx)
	if err != nil {
		return nil, nil, err
	}
	d := &Divergence{}
	last := position{at: x.bridge.Start}
	contract := x.assets.ContractAt(0)
	if common != nil {
		d.Common = common.Event.ID
		last = position{common.Event.ID, common.Event.At, common.History()}
		contract = x.assets.ContractAt(common.Version())
	}
	if d.Common == x.bridge.Events && last.history != x.bridge.History {
		return nil, nil, errChanged
	}
	for id := d.Common + 1; id <= min(x.bridge.Events, d.Common+ledger.MaxUndoneEvents); id++ {
		r, err := x.record(ctx, id)
		if err != nil {
			return nil, nil, err
		}
		d.OnChain = append(d.OnChain, r)
	}
	for {
		c := x.contract.At(contract)
		held, err := c.Holdings(ctx, tokens)
		if err != nil {
			return nil, nil, fmt.Errorf("read the contract: %w", err)
		}
		events, err := last.advance(ctx, c, held)
		d.OnContract = append(d.OnContract, events...)
		if contract = held.Successor; err != nil || contract.IsZero() {
			return d, held, err
		}
	}
}

// position is an event of a contract, with its block and the history after it.
type position struct {
	id, at  uint64
	history [32]byte
}

// advance returns the events up to those of held, and verifies that they lead to its history.
func (p *position) advance(ctx context.Context, c *evm.Client, held *evm.Holdings) ([]ledger.Event, error) {
	var all []ledger.Event
	for p.id < held.Events {
		events, err := c.Events(ctx, p.id, p.at, int(min(batch, held.Events-p.id)))
		if err != nil {
			return nil, fmt.Errorf("read events: %w", err)
		}
		if len(events) == 0 {
			return nil, errChanged
		}
		for i := range events {
			*p = position{events[i].ID, events[i].At, events[i].Extend(p.history)}
		}
		all = append(all, events...)
	}
	if p.history != held.History {
		return nil, fmt.Errorf("%w: the contract has the history %x, and its events give %x", errChanged, held.History,
			p.history)
	}
	return all, nil
}

// sumEvents adds up the events that only one chain has. An event that a fork has only moved counts for neither.
func (x *auditor) sumEvents(ctx context.Context, d *Divergence) error {
	own := slices.Clone(d.OnChain)
	for _, e := range d.OnContract {
		i := slices.IndexFunc(own, func(r *ledger.Record) bool {
			o := &r.Event
			return o.Kind == e.Kind && o.Account == e.Account && o.Token == e.Token && o.Amount == e.Amount &&
				o.Withdrawal == e.Withdrawal && o.Paid == e.Paid
		})
		switch {
		case i >= 0:
			own = slices.Delete(own, i, i+1)
		case e.Kind == ledger.KindDeposit:
			sum := &x.sumsOf(e.Token).deposited
			sum.Add(sum, e.Amount.Big())
		case e.Kind == ledger.KindDone && e.Paid:
			if err := x.addPaid(ctx, e.Withdrawal); err != nil {
				return err
			}
		}
	}
	for _, r := range own {
		if w := r.Withdrawal(&x.assets); w != nil && r.Event.Paid {
			sum := &x.sumsOf(w.Token).open
			sum.Add(sum, w.Amount.Big())
		}
	}
	return nil
}

// addPaid adds a withdrawal that the contract has paid, if it is open. For any other one the amount is missing.
func (x *auditor) addPaid(ctx context.Context, id uint64) error {
	w, err := x.node.Withdrawal(ctx, x.bridge.Name, id)
	if client.IsCode(err, api.CodeNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read withdrawal %d: %w", id, err)
	}
	for _, a := range x.assets.Assets {
		if a.Asset == w.Asset { // a closed one has none
			return addDecimal(&x.sumsOf(a.Token).paid, w.Amount)
		}
	}
	switch _, err := x.chainRecord(ctx, x.bridge.Events+1); {
	case err == nil:
		return errChanged // the chain may have executed the event
	case errors.Is(err, chain.ErrBadState):
		return nil
	default:
		return err
	}
}

// chainRecord returns an event that the chain has executed. It returns [chain.ErrBadState] if the chain has not.
func (x *auditor) chainRecord(ctx context.Context, id uint64) (*ledger.Record, error) {
	e, err := x.node.UnprovenState(ctx, ledger.RecordKey(x.bridge.Name, id))
	if err != nil {
		return nil, err
	}
	return ledger.DecodeRecord(id, e.Value)
}
