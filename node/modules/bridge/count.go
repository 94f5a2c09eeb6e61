package bridge

import (
	"context"
	"errors"
	"math/big"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

func describeDivergence(b *ledger.Bridge, out *api.Bridge) {
	out.Stopped = b.Stopped()
	out.Unordered = b.Unordered
	out.Resolutions = b.Resolutions
	out.Unconfirmed = b.Unconfirmed != block.Hash{}
	if b.LossAccount != (chain.PublicKey{}) {
		out.LossAccount = b.LossAccount.String()
	}
	for _, a := range b.Disputes {
		out.Disputes = append(out.Disputes, a.String())
	}
	for i := range out.Assets {
		if loss, ok := b.Missing[out.Assets[i].Asset]; ok && loss.Sign() > 0 {
			out.Assets[i].Loss = loss.String()
		}
	}
}

// BridgeCount sums up the assets of a bridge in all accounts. It reads all of them, until ctx ends.
func (r *Reader) BridgeCount(ctx context.Context, bridge string, local bool) (api.BridgeCount, error) {
	st, b, err := r.bridge(ctx, bridge, local)
	if err != nil {
		return api.BridgeCount{}, err
	}
	out, err := CountBridge(ctx, st, b)
	if ctx.Err() != nil {
		return api.BridgeCount{}, ctx.Err()
	}
	return out, r.node.ClientError(st.State, err)
}

// CountBridge is [Reader.BridgeCount] for a state. It returns the errors of ctx and of the store.
func CountBridge(ctx context.Context, st *ledger.State, b *ledger.Bridge) (out api.BridgeCount, err error) {
	sums := map[string]*big.Int{} // invented balances may exceed an Amount
	for _, a := range b.Assets {
		sums[a.Asset] = new(big.Int)
	}
	failed := st.Balances(ctx, func(_ chain.PublicKey, asset string, amount chain.Amount) bool {
		if sum := sums[asset]; sum != nil {
			sum.Add(sum, amount.Big())
		}
		return true
	})
	if err := ctx.Err(); err != nil {
		return api.BridgeCount{}, err
	}
	out = api.BridgeCount{Height: st.Height(), BlockHash: st.BlockHash(), Accounts: map[string]string{}}
	for asset, sum := range sums {
		out.Accounts[asset] = sum.String()
	}
	if out.Bridge, err = describe(st, b); err == nil {
		out.EventsHeight, _, err = st.NewestEvents()
	}
	return out, errors.Join(failed, err)
}
