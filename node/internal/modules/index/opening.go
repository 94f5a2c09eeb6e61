package index

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// openingRows is the maximum number of opening balances that are buffered in memory before being written.
const openingRows = 10_000

// kindOpening is the kind of the balance_changes rows that record opening balances, that is, the balances at the
// index's first block.
const kindOpening = "opening"

// canInitialize reports whether a new index can be started, which requires that the node will execute every block from
// now on. A new node may first install a snapshot, and a binary that lacks the chain's current code version keeps
// installing snapshots instead of executing blocks (PROTOCOL U4).
func (j *blockJob) canInitialize(ctx context.Context) bool {
	s := j.node.Status()
	if !slices.Contains(s.CodeVersions, s.ChainVersion) {
		return false
	}
	if s.Height > 0 {
		return true
	}
	latest, err := j.node.ReadIndex(ctx)
	return err == nil && latest == 0
}

// initialize initializes a new index by writing the opening balances. It starts at the oldest height after which the
// node has all blocks and events, which is 0 unless the node has pruned blocks or installed a snapshot. It computes
// those balances by undoing events backwards from the latest state, so it needs neither old states nor old code
// versions.
func (j *blockJob) initialize(ctx context.Context) error {
	defer j.chain.HoldStates()()
	st := j.chain.State()
	first, since, err := j.rewind(ctx, st.Height())
	if err != nil {
		return err
	}
	opening, err := j.node.Final(ctx, first)
	if err != nil {
		return fmt.Errorf("read block %d: %w", first, err)
	}
	err = j.db.withWriteTx(ctx, func(tx *writeTx) error {
		if err := tx.lockSchema(ctx); err != nil {
			return err
		}
		if p, err := j.readPosition(ctx, tx); err != nil || p.initialized() {
			return cmp.Or(err, errFenced)
		}
		b := newBatch()
		b.addHeader(opening.Block.Header, opening.Block.Hash())
		if err := b.addOpenWithdrawals(st, first); err != nil {
			return err
		}
		if err := writeOpeningBalances(ctx, tx, b, st, first, since); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `UPDATE index_info SET first_height = $1`, int64(first)); err != nil {
			return err
		}
		return tx.addCursor(ctx, cursorBlocks, first)
	})
	if err == nil {
		j.cfg.Logger.Info().Uint64("height", uint64(first)).Str("database", j.db.name).
			Msg("initialized new index with the balances at this height")
	}
	return err
}

// balanceDeltas holds the net change of each balance over a range of blocks, and the assets that were minted in that
// range.
type balanceDeltas struct {
	balances map[balanceKey]*big.Int
	minted   map[string]bool
}

// rewind walks backwards from height h for as long as the node has the blocks' events. It returns the height at which
// it stopped, and the net changes between that height and h.
func (j *blockJob) rewind(ctx context.Context, h block.Height) (block.Height, balanceDeltas, error) {
	since := balanceDeltas{map[balanceKey]*big.Int{}, map[string]bool{}}
	add := func(of *chain.PublicKey, asset string, amount *big.Int) {
		if of != nil {
			sum := since.balances[balanceKey{*of, asset}]
			if sum == nil {
				sum = new(big.Int)
				since.balances[balanceKey{*of, asset}] = sum
			}
			sum.Add(sum, amount)
		}
	}
	for oldest := j.lowestStartHeight(); h > oldest; h-- {
		events, err := j.chain.Events(h)
		if isEventsMissing(err) {
			break
		}
		if err != nil || ctx.Err() != nil {
			return 0, since, fmt.Errorf("read the events of block %d: %w", h, cmp.Or(err, ctx.Err()))
		}
		for i := 0; events != nil && i < len(events.List); i++ {
			var m chain.Movement
			if !chain.IsMovement(events.List[i].Type) {
				continue
			}
			if err := json.Unmarshal(events.List[i].Fields, &m); err != nil {
				return 0, since, fmt.Errorf("event %d of block %d: %w", i, h, err)
			}
			amount := m.Amount.Big()
			add(m.To, m.Asset, amount)
			add(m.From, m.Asset, amount.Neg(amount))
			since.minted[m.Asset] = since.minted[m.Asset] || m.From == nil
		}
	}
	return h, since, nil
}

// writeOpeningBalances writes b together with the opening balances at height first. Each opening balance is the balance
// in st minus its net change in since, and is recorded like a mint at that height.
func writeOpeningBalances(ctx context.Context, tx *writeTx, b *batch, st *chain.State, first block.Height,
	since balanceDeltas,
) error {
	supplies, err := st.Supplies()
	if err != nil {
		return err
	}
	for asset := range supplies {
		// An asset that was minted after the opening height may not exist yet. It gets its row from an opening balance
		// or from its first mint.
		if !since.minted[asset] {
			b.supplies[asset] = &assetRow{}
		}
	}
	var failed error
	add := func(h balanceKey, now *big.Int) bool {
		if change := since.balances[h]; change != nil {
			now.Sub(now, change)
			delete(since.balances, h)
		}
		if now.Sign() < 0 || now.BitLen() > 8*chain.AmountBytes {
			failed = fmt.Errorf("events are inconsistent with the balance of %s in asset %s", h.account, h.asset)
			return false
		}
		if now.Sign() > 0 {
			amount := chain.AmountFromBytes32([chain.AmountBytes]byte(now.FillBytes(make([]byte, chain.AmountBytes))))
			b.balanceChanges = append(b.balanceChanges, balanceChange{
				Movement: chain.Movement{To: &h.account, Asset: h.asset, Amount: amount}, kind: kindOpening,
				height: int64(first), event: -1,
			})
		}
		if len(b.balanceChanges) >= openingRows {
			failed = b.write(ctx, tx)
			b = newBatch()
		}
		return failed == nil
	}
	err = st.Balances(ctx, func(of chain.PublicKey, asset string, amount chain.Amount) bool {
		return add(balanceKey{of, asset}, amount.Big())
	})
	for h := range since.balances { // the remaining balances are zero in the latest state
		if err != nil || failed != nil || !add(h, new(big.Int)) {
			break
		}
	}
	if err := cmp.Or(err, failed); err != nil {
		return err
	}
	return b.write(ctx, tx)
}

// addOpenWithdrawals adds the withdrawals that are open in state and were created at or below height upTo.
func (b *batch) addOpenWithdrawals(state *chain.State, upTo block.Height) error {
	st, err := ledger.Open(state)
	if err != nil {
		return err
	}
	bridges, err := st.Bridges()
	if err != nil {
		return err
	}
	for i := range bridges {
		open, err := st.Withdrawals(bridges[i].Name, 0, math.MaxInt)
		if err != nil {
			return err
		}
		for k := range open {
			if w := &open[k]; w.Height <= upTo {
				b.opened.add(bridges[i].Name, int64(w.ID), w.Account.String(), w.Asset, w.Amount.String(),
					w.To.String(), int64(w.Height), "open")
			}
		}
	}
	return nil
}
