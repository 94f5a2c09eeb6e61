package roles

import (
	"cmp"
	"context"
	"slices"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// StateSource provides access to a node's final chain state.
type StateSource interface {
	// State returns the state after the node's latest final block.
	State() *statemachine.State
	// ConsistentState returns a state that includes everything that was final on any node before the call.
	ConsistentState(ctx context.Context) (*statemachine.State, error)
	// ClientError converts an error from reading st into the error to return to an API client. It returns nil if err
	// is nil.
	ClientError(st *statemachine.State, err error) error
}

// reader serves client queries about bridges. It is safe for concurrent use.
type reader struct {
	node     StateSource
	payments paymentSource
	log      zerolog.Logger
}

// state returns a final state. Unless local is set, it includes everything that was final before the call.
func (r *reader) state(ctx context.Context, local bool) (*ledger.State, error) {
	st := r.node.State()
	if !local {
		var err error
		if st, err = r.node.ConsistentState(ctx); err != nil {
			return nil, err
		}
	}
	bridges, err := ledger.Open(st)
	return bridges, r.node.ClientError(st, err)
}

// Bridges returns all bridges.
func (r *reader) Bridges(ctx context.Context, local bool) (api.Bridges, error) {
	st, err := r.state(ctx, local)
	if err != nil {
		return api.Bridges{}, err
	}
	out := api.Bridges{Height: st.Height(), Bridges: []api.Bridge{}}
	all, err := st.Bridges()
	for i := 0; i < len(all) && err == nil; i++ {
		var b api.Bridge
		b, err = toAPIBridge(st, &all[i])
		out.Bridges = append(out.Bridges, b)
	}
	if err == nil && len(all) > 0 {
		out.Keys = new(toAPIKeys(st.PaymentKey(), st.Listeners(), st.Approvers()))
	}
	return out, r.node.ClientError(st.State, err)
}

// toAPIKeys returns the JSON form of the keys of the three groups.
func toAPIKeys(processor chain.PublicKey, listeners, approvers chain.SignerSet) api.BridgeKeys {
	group := func(s chain.SignerSet) api.BridgeGroup {
		g := api.BridgeGroup{Quorum: s.Quorum}
		for _, k := range s.PublicKeys {
			g.PublicKeys = append(g.PublicKeys, k.String())
		}
		slices.Sort(g.PublicKeys)
		return g
	}
	return api.BridgeKeys{Processor: processor.String(), Listeners: group(listeners), Approvers: group(approvers)}
}

func toAPIBridge(st *ledger.State, b *ledger.Bridge) (api.Bridge, error) {
	out := api.Bridge{
		Name: b.Name, ChainID: b.ChainID, Contract: b.Contract.String(), Version: b.Version, Events: b.Events,
		History: b.History, Start: b.Start, At: max(b.At, b.Start), KeysVersion: b.KeysVersion,
		Closed: b.Closed, Delay: b.Delay, PayGas: b.PayGas,
		Stopped: b.Stopped(), Resolutions: b.Resolutions, Unconfirmed: b.Unconfirmed != [32]byte{},
		Assets: []api.BridgeAsset{}, Listeners: []api.BridgeListener{}, Approvers: []string{},
	}
	sets := st.Sets(b)
	var unapproved *ledger.Withdrawal // the oldest
	err := forEachWithdrawal(st, b.Name, 0, func(w *ledger.Withdrawal) bool {
		out.Open++
		if isApproved(w, &sets) {
			out.Approved++
		} else if unapproved == nil {
			unapproved = w
		}
		return true
	})
	if err != nil {
		return out, err
	}
	if out.Unmatched, err = st.UnmatchedPayouts(b.Name); err != nil {
		return out, err
	}
	for i, a := range b.Assets {
		supply, err := st.Supply(a.Asset)
		if err != nil {
			return out, err
		}
		out.Assets = append(out.Assets, api.BridgeAsset{
			Asset: a.Asset, Token: a.Token.String(), Supply: supply.String(), Open: b.Funds[i].Open.String(),
			MinWithdraw: a.MinWithdraw.String(), Fee: a.Fee.String(), Limit: a.Limit.String(),
			Shortfall: b.Shortfalls[i].String(), Returned: b.Funds[i].Returned,
		})
	}
	for _, k := range st.Listeners().PublicKeys {
		l := api.BridgeListener{PublicKey: k.String()}
		if l.Attested, err = st.LastAttestedID(b, k); err != nil {
			return out, err
		}
		if l.Outvoted, err = st.LastOutvotedID(b.Name, k); err != nil {
			return out, err
		}
		out.Listeners = append(out.Listeners, l)
	}
	for _, k := range st.Approvers().PublicKeys {
		out.Approvers = append(out.Approvers, k.String())
	}
	if unapproved != nil && !out.Stopped { // approvers do not sign while the bridge is stopped
		out.Waiting = append(out.Waiting, approverVote(st, &sets, unapproved))
	}
	vote, err := nextEventVote(st, b)
	if vote != nil {
		out.Waiting = append(out.Waiting, *vote)
	}
	return out, err
}

// approverVote returns the state of the approvers' vote on an open withdrawal.
func approverVote(st *ledger.State, sets *ledger.Sets, w *ledger.Withdrawal) api.BridgeVote {
	vote := api.BridgeVote{Group: "approvers", ID: w.ID, Votes: sets.CountApprovals(w), Quorum: sets.ApproverQuorum}
	for _, k := range st.Approvers().PublicKeys {
		signed := func(a ledger.Approval) bool { return chain.EVMAccount(a.Approver) == k }
		if !slices.ContainsFunc(w.Approvals, signed) {
			vote.Missing = append(vote.Missing, k.String())
		}
	}
	return vote
}

// nextEventVote returns the vote that the next contract event is waiting for, or nil if the chain has no evidence that
// the event exists.
func nextEventVote(st *ledger.State, b *ledger.Bridge) (*api.BridgeVote, error) {
	listeners := st.Listeners()
	vote := &api.BridgeVote{Group: "listeners", ID: b.Events + 1, Quorum: listeners.Quorum}
	agreeing := map[ledger.Event]int{}
	for _, k := range listeners.PublicKeys {
		votes, err := st.Votes(b.Name, k)
		if err != nil {
			return nil, err
		}
		if e, voted := votes[vote.ID]; voted {
			agreeing[e]++
			vote.Votes = max(vote.Votes, agreeing[e])
		} else {
			vote.Missing = append(vote.Missing, k.String())
		}
	}
	// Even without a vote, we know that the contract emitted an event when it was deployed or installed new keys.
	if vote.Votes == 0 && b.Version >= b.KeysVersion {
		return nil, nil
	}
	if vote.Votes >= vote.Quorum { // only a key change stays pending with a quorum (PROTOCOL B21)
		return &api.BridgeVote{Group: "processors", ID: vote.ID, Quorum: 1}, nil
	}
	return vote, nil
}

// withdrawalsPageSize is the number of withdrawals that forEachWithdrawal loads into memory at a time.
const withdrawalsPageSize = 1000

// forEachWithdrawal calls fn for the open withdrawals with ids above after, until fn returns false.
func forEachWithdrawal(st *ledger.State, bridge string, after uint64, fn func(w *ledger.Withdrawal) bool) error {
	for {
		page, err := st.Withdrawals(bridge, after, withdrawalsPageSize)
		if err != nil {
			return err
		}
		for i := range page {
			if !fn(&page[i]) {
				return nil
			}
		}
		if len(page) < withdrawalsPageSize {
			return nil
		}
		after = page[len(page)-1].ID
	}
}

// Withdrawals returns the open withdrawals of a bridge that match q. Those approved by a quorum include their signed
// contract call.
func (r *reader) Withdrawals(ctx context.Context, bridge string, q api.WithdrawalQuery, local bool) (api.Withdrawals,
	error,
) {
	st, b, err := r.bridge(ctx, bridge, local)
	if err != nil {
		return api.Withdrawals{}, err
	}
	var list []ledger.Withdrawal
	err = forEachWithdrawal(st, bridge, q.After, func(w *ledger.Withdrawal) bool {
		if q.Tx == nil || *q.Tx == w.Tx {
			list = append(list, *w)
		}
		return len(list) < q.Limit
	})
	if err != nil {
		return api.Withdrawals{}, r.node.ClientError(st.State, err)
	}
	out, err := r.toAPIWithdrawals(ctx, st, b, list)
	return api.Withdrawals{Height: st.Height(), Withdrawals: out}, err
}

// Withdrawal returns one withdrawal, open or closed. An approved withdrawal is returned without its signed contract
// call if no processor can sign it, for example right after a key rotation.
func (r *reader) Withdrawal(ctx context.Context, bridge string, id uint64, local bool) (api.Withdrawal, error) {
	st, b, err := r.bridge(ctx, bridge, local)
	if err != nil {
		return api.Withdrawal{}, err
	}
	if id == 0 || id >= b.NextWithdrawal {
		return api.Withdrawal{}, apierror.NotFound("no withdrawal with this id exists yet")
	}
	return r.withdrawal(ctx, st, b, id)
}

// Payout is like Withdrawal, but takes a payout id. If no withdrawal has that id, it describes the contract's event.
func (r *reader) Payout(ctx context.Context, bridge string, id block.Hash, local bool) (api.Withdrawal, error) {
	st, b, err := r.bridge(ctx, bridge, local)
	if err != nil {
		return api.Withdrawal{}, err
	}
	record, err := st.Payout(bridge, id)
	switch {
	case err != nil:
		return api.Withdrawal{}, r.node.ClientError(st.State, err)
	case record.Withdrawal != 0:
		return r.withdrawal(ctx, st, b, record.Withdrawal)
	case record.Event == nil:
		return api.Withdrawal{}, apierror.NotFound("no withdrawal or executed contract event has this payout id")
	case record.Event.Paid:
		return completedPayout(b, record.Event, api.WithdrawalUnmatched), nil
	}
	return completedPayout(b, record.Event, api.WithdrawalReturned), nil
}

func (r *reader) withdrawal(
	ctx context.Context, st *ledger.State, b *ledger.Bridge, id uint64,
) (api.Withdrawal, error) {
	w, err := st.Withdrawal(b.Name, id)
	if err != nil {
		return api.Withdrawal{}, r.node.ClientError(st.State, err)
	}
	if w == nil {
		out, err := closedWithdrawal(st, b, id)
		return out, r.node.ClientError(st.State, err)
	}
	out, err := r.toAPIWithdrawals(ctx, st, b, []ledger.Withdrawal{*w})
	if len(out) == 0 {
		return api.Withdrawal{}, err
	}
	return out[0], nil
}

// toAPIWithdrawal converts an open withdrawal to its API form, leaving out the approvals.
func toAPIWithdrawal(w *ledger.Withdrawal) api.Withdrawal {
	return api.Withdrawal{
		ID: w.ID, State: api.WithdrawalOpen, Account: w.Account.String(), Asset: w.Asset, Amount: w.Amount.String(),
		To: w.To.String(), Tx: &w.Tx, Payout: w.Payout,
	}
}

// closedWithdrawal returns the API form of a withdrawal that is no longer open.
func closedWithdrawal(st *ledger.State, b *ledger.Bridge, id uint64) (api.Withdrawal, error) {
	end, err := st.WithdrawalResult(b.Name, id)
	if err != nil {
		return api.Withdrawal{}, err
	}
	if end == nil {
		return api.Withdrawal{}, apierror.NotFound("no result is recorded for this withdrawal id")
	}
	record, err := st.Payout(b.Name, end.Payout)
	if err != nil || record.Event == nil {
		return api.Withdrawal{}, cmp.Or(err, statemachine.ErrBadState)
	}
	out := completedPayout(b, record.Event, map[ledger.Outcome]api.WithdrawalState{
		ledger.OutcomePaid: api.WithdrawalPaid, ledger.OutcomeReturned: api.WithdrawalReturned,
		ledger.OutcomeConflict: api.WithdrawalConflict,
	}[end.Outcome])
	out.ID = id
	return out, nil
}

// completedPayout returns the API form of the event with which the contract completed a payout id.
func completedPayout(b *ledger.Bridge, e *ledger.Event, state api.WithdrawalState) api.Withdrawal {
	out := api.Withdrawal{Payout: e.Payout, State: state, ExternalBlock: e.At}
	if e.Paid {
		out.To, out.Amount = e.To.String(), e.Amount.String()
		if i := slices.IndexFunc(b.Assets, func(a ledger.Asset) bool { return a.Token == e.Token }); i >= 0 {
			out.Asset = b.Assets[i].Asset
		}
	}
	return out
}

// bridge returns a final state and the named bridge in that state.
func (r *reader) bridge(ctx context.Context, name string, local bool) (*ledger.State, *ledger.Bridge, error) {
	st, err := r.state(ctx, local)
	if err != nil {
		return nil, nil, err
	}
	b, err := st.Bridge(name)
	if err == nil && b == nil {
		return nil, nil, apierror.NotFound("the chain has no such bridge")
	}
	return st, b, r.node.ClientError(st.State, err)
}

// toAPIWithdrawals converts list to its API form, and attaches the signed contract call to each approved withdrawal. If
// no processor can sign, it returns the withdrawals without calls, together with an error.
func (r *reader) toAPIWithdrawals(ctx context.Context, st *ledger.State, b *ledger.Bridge,
	list []ledger.Withdrawal,
) ([]api.Withdrawal, error) {
	sets := st.Sets(b)
	out := make([]api.Withdrawal, len(list))
	var approved []ledger.Withdrawal
	for i := range list {
		w := &list[i]
		out[i] = toAPIWithdrawal(w)
		out[i].Approvals = sets.CountApprovals(w)
		if out[i].Approvals >= sets.ApproverQuorum {
			out[i].State = api.WithdrawalApproved
			approved = append(approved, *w)
		}
	}
	if len(approved) == 0 {
		return out, nil
	}
	calls, err := r.payments.Calls(ctx, st, b, approved)
	if err != nil {
		r.log.Warn().Err(err).Str("bridge", b.Name).Msg("failed to get signed payments")
		return out, apierror.Unavailable("no processor has signed the payment: " + err.Error())
	}
	for i := range out {
		if call, ok := calls[out[i].ID]; ok {
			out[i].Order = &api.Order{To: b.Contract.String(), Data: call}
		}
	}
	return out, nil
}
