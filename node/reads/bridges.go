package reads

import (
	"context"
	"errors"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/bridge/evm/contract"
	"github.com/baton-ha/baton/node/chain"
)

// Orders returns the signed calls of the contract for approved withdrawals, by id. The withdrawals are sorted by id,
// and all of one bridge.
type Orders interface {
	Calls(ctx context.Context, st *chain.State, b *chain.Bridge, approved []chain.Withdrawal) (map[uint64][]byte, error)
}

// SignOrders returns the Orders of a processor with this key, which may be nil. The result is a pure function of the
// state, so all processors return the same bytes (PROTOCOL B7).
func SignOrders(key *ethsig.PrivateKey) Orders { return &paymentSigner{PrivateKey: key} }

// Calls implements Orders.
func (s *paymentSigner) Calls(
	_ context.Context, st *chain.State, b *chain.Bridge, approved []chain.Withdrawal,
) (map[uint64][]byte, error) {
	if s.PrivateKey == nil {
		return nil, errors.New("this processor has no key for bridges")
	}
	calls := make(map[uint64][]byte, len(approved))
	for i := range approved {
		order, ok := st.PaymentOrder(b, &approved[i], s)
		if !ok {
			return nil, errors.New("the chain has replaced this processor's key for bridges")
		}
		calls[order.ID] = contract.Withdraw(order)
	}
	return calls, nil
}

// rememberedSignatures bounds the memory of a paymentSigner to about 2 MB.
const rememberedSignatures = 1 << 14

// paymentSigner signs each payment once: clients and submitters read the same orders again and again, and a signature
// takes long.
type paymentSigner struct {
	*ethsig.PrivateKey

	mu     sync.Mutex
	signed map[[32]byte][ethsig.SignatureBytes]byte // by digest
}

// Sign implements [chain.PaymentSigner].
func (s *paymentSigner) Sign(digest [32]byte) [ethsig.SignatureBytes]byte {
	s.mu.Lock()
	signature, ok := s.signed[digest]
	s.mu.Unlock()
	if ok {
		return signature
	}
	signature = s.PrivateKey.Sign(digest)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.signed == nil || len(s.signed) == rememberedSignatures {
		s.signed = make(map[[32]byte][ethsig.SignatureBytes]byte)
	}
	s.signed[digest] = signature
	return signature
}

// Bridges returns all bridges.
func (r *Reader) Bridges(ctx context.Context, local bool) (wire.Bridges, error) {
	st, err := r.readable(ctx, local)
	if err != nil {
		return wire.Bridges{}, err
	}
	out := wire.Bridges{Height: st.Height(), Version: st.BridgeVersion(), Bridges: []wire.Bridge{}}
	all, err := st.Bridges()
	for i := 0; i < len(all) && err == nil; i++ {
		var b wire.Bridge
		b, err = describe(st, &all[i])
		out.Bridges = append(out.Bridges, b)
	}
	return out, r.ClientError(st, err)
}

func describe(st *chain.State, b *chain.Bridge) (wire.Bridge, error) {
	out := wire.Bridge{
		Name: b.Name, ChainID: b.ChainID, Contract: b.Contract.String(), Version: b.Version, Events: b.Events,
		History: b.History,
		At:      max(b.At, b.Start),
		Assets:  []wire.BridgeAsset{}, Listeners: []wire.BridgeListener{}, Approvers: []string{},
	}
	pending := map[string]chain.Amount{}
	err := eachWithdrawal(st, b.Name, 0, func(w *chain.Withdrawal) bool {
		out.Open++
		pending[w.Asset], _ = pending[w.Asset].Add(w.Amount) // no overflow: the contract holds the sum
		return true
	})
	if err != nil {
		return out, err
	}
	for _, a := range b.Assets {
		supply, err := st.Supply(a.Asset)
		if err != nil {
			return out, err
		}
		out.Assets = append(out.Assets, wire.BridgeAsset{
			Asset: a.Asset, Token: a.Token.String(), Supply: supply.String(), Open: pending[a.Asset].String(),
			MinWithdraw: a.MinWithdraw.String(), Fee: a.Fee.String(),
		})
	}
	for _, k := range st.Listeners().PublicKeys {
		votes, err := st.Votes(b.Name, k)
		if err != nil {
			return out, err
		}
		attested := b.Events
		for id := range votes {
			attested = max(attested, id)
		}
		out.Listeners = append(out.Listeners, wire.BridgeListener{PublicKey: k.String(), Attested: attested})
	}
	for _, k := range st.Approvers().PublicKeys {
		out.Approvers = append(out.Approvers, k.String())
	}
	return out, nil
}

// pageOfWithdrawals is how many withdrawals are in memory at a time.
const pageOfWithdrawals = 1000

// eachWithdrawal calls fn for the open withdrawals with ids above after, until fn returns false.
func eachWithdrawal(st *chain.State, bridge string, after uint64, fn func(w *chain.Withdrawal) bool) error {
	for {
		page, err := st.Withdrawals(bridge, after, pageOfWithdrawals)
		if err != nil {
			return err
		}
		for i := range page {
			if !fn(&page[i]) {
				return nil
			}
		}
		if len(page) < pageOfWithdrawals {
			return nil
		}
		after = page[len(page)-1].ID
	}
}

// Withdrawals returns open withdrawals of a bridge. Ready withdrawals have their orders.
func (r *Reader) Withdrawals(ctx context.Context, bridge string, q wire.WithdrawalQuery, local bool) (wire.Withdrawals,
	error,
) {
	st, b, err := r.bridge(ctx, bridge, local)
	if err != nil {
		return wire.Withdrawals{}, err
	}
	var list []chain.Withdrawal
	err = eachWithdrawal(st, bridge, q.After, func(w *chain.Withdrawal) bool {
		if q.Tx == nil || *q.Tx == w.Tx {
			list = append(list, *w)
		}
		return len(list) < q.Limit
	})
	if err != nil {
		return wire.Withdrawals{}, r.ClientError(st, err)
	}
	out, err := r.withdrawals(ctx, st, b, list)
	return wire.Withdrawals{Height: st.Height(), Withdrawals: out}, err
}

// Withdrawal returns one withdrawal.
func (r *Reader) Withdrawal(ctx context.Context, bridge string, id uint64, local bool) (wire.Withdrawal, error) {
	st, b, err := r.bridge(ctx, bridge, local)
	if err != nil {
		return wire.Withdrawal{}, err
	}
	if id == 0 || id >= b.NextWithdrawal {
		return wire.Withdrawal{}, api.NotFound("there is no withdrawal with this id yet")
	}
	w, err := st.Withdrawal(bridge, id)
	if err != nil {
		return wire.Withdrawal{}, r.ClientError(st, err)
	}
	if w == nil {
		return wire.Withdrawal{ID: id, State: wire.WithdrawalClosed}, nil
	}
	out, err := r.withdrawals(ctx, st, b, []chain.Withdrawal{*w})
	if err != nil {
		return wire.Withdrawal{}, err
	}
	return out[0], nil
}

// bridge returns a state and one of its bridges.
func (r *Reader) bridge(ctx context.Context, name string, local bool) (*chain.State, *chain.Bridge, error) {
	st, err := r.readable(ctx, local)
	if err != nil {
		return nil, nil, err
	}
	b, err := st.Bridge(name)
	if err == nil && b == nil {
		return nil, nil, api.NotFound("the chain has no such bridge")
	}
	return st, b, r.ClientError(st, err)
}

// withdrawals returns withdrawals as clients see them.
func (r *Reader) withdrawals(ctx context.Context, st *chain.State, b *chain.Bridge,
	list []chain.Withdrawal,
) ([]wire.Withdrawal, error) {
	sets, err := st.BridgeSets(b.Name)
	if err != nil {
		return nil, r.ClientError(st, err)
	}
	out := make([]wire.Withdrawal, len(list))
	var approved []chain.Withdrawal
	for i := range list {
		w := &list[i]
		out[i] = wire.Withdrawal{
			ID: w.ID, State: wire.WithdrawalApproving, Account: w.Account.String(), Asset: w.Asset,
			Amount: w.Amount.String(), To: w.To.String(),
			Tx: &w.Tx, Approvals: sets.Approvals(w),
		}
		if out[i].Approvals >= sets.ApproverQuorum {
			out[i].State = wire.WithdrawalReady
			approved = append(approved, *w)
		}
	}
	if len(approved) == 0 {
		return out, nil
	}
	calls, err := r.cfg.Orders.Calls(ctx, st, b, approved)
	if err != nil {
		r.cfg.Logger.Warn().Err(err).Str("bridge", b.Name).Msg("no signed payments")
		return nil, api.Unavailable("no processor has signed the payment: " + err.Error())
	}
	for i := range out {
		if call, ok := calls[out[i].ID]; ok {
			out[i].Order = &wire.Order{To: b.Contract.String(), Data: call}
		}
	}
	return out, nil
}

// WaitHeight returns the state when this node has a final block of this height or above. Its only errors are those of
// ctx.
func (r *Reader) WaitHeight(ctx context.Context, h block.Height) (*chain.State, error) {
	return r.cfg.Final.Wait(ctx, h)
}
