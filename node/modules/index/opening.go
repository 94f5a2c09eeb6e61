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

// openingRows is how many opening balances are in memory at a time.
const openingRows = 10_000

// kindOpening is the kind of the change of balance that brings an opening balance.
const kindOpening = "opening"

// mayBegin reports whether the node will execute the blocks that follow. A new node may install a snapshot first, and a
// program without the code of the present version installs one after another (PROTOCOL U4).
func (j *blockJob) mayBegin(ctx context.Context) bool {
	s := j.node.Status()
	if !slices.Contains(s.CodeVersions, s.ChainVersion) {
		return false
	}
	if s.Height > 0 {
		return true
	}
	newest, err := j.node.ReadIndex(ctx)
	return err == nil && newest == 0
}

// begin writes the balances at the oldest height after which the node has all blocks and events: block 0, unless the
// node has pruned blocks or installed a snapshot. It computes them from the newest state and the events before it. So
// it needs neither old states nor the code of old versions.
func (j *blockJob) begin(ctx context.Context) error {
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
	err = j.db.write(ctx, func(tx *writeTx) error {
		if err := tx.lockSchema(ctx); err != nil {
			return err
		}
		if p, err := j.readPosition(ctx, tx); err != nil || p.begun() {
			return cmp.Or(err, errFenced)
		}
		b := newBatch()
		b.addHeader(opening.Block.Header, opening.Block.Hash())
		if err := b.addOpenWithdrawals(st, first); err != nil {
			return err
		}
		if err := writeOpening(ctx, tx, b, st, first, since); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `UPDATE index_info SET first_height = $1`, int64(first)); err != nil {
			return err
		}
		return tx.addCursor(ctx, cursorBlocks, first)
	})
	if err == nil {
		j.cfg.Logger.Info().Uint64("height", uint64(first)).Str("database", j.db.name).
			Msg("a new index begins with the balances after this block")
	}
	return err
}

// changes holds the sums of the changes of balances, and the assets that were minted.
type changes struct {
	balances map[holding]*big.Int
	minted   map[string]bool
}

// rewind goes back from a height while the node has the events. It returns where it has ended, and the changes since.
func (j *blockJob) rewind(ctx context.Context, h block.Height) (block.Height, changes, error) {
	since := changes{map[holding]*big.Int{}, map[string]bool{}}
	add := func(of *chain.PublicKey, asset string, amount *big.Int) {
		if of != nil {
			sum := since.balances[holding{*of, asset}]
			if sum == nil {
				sum = new(big.Int)
				since.balances[holding{*of, asset}] = sum
			}
			sum.Add(sum, amount)
		}
	}
	for oldest := j.oldest(); h > oldest; h-- {
		events, err := j.chain.Events(h)
		if eventsMissing(err) {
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

// writeOpening writes b with the balances of a state minus the changes since a height, as mints of that height.
func writeOpening(ctx context.Context, tx *writeTx, b *batch, st *chain.State, first block.Height,
	since changes,
) error {
	supplies, err := st.Supplies()
	if err != nil {
		return err
	}
	for asset := range supplies {
		if !since.minted[asset] { // otherwise it appears with a balance, or with its first mint
			b.supplies[asset] = &assetRow{}
		}
	}
	var failed error
	add := func(h holding, now *big.Int) bool {
		if change := since.balances[h]; change != nil {
			now.Sub(now, change)
			delete(since.balances, h)
		}
		if now.Sign() < 0 || now.BitLen() > 8*chain.AmountBytes {
			failed = fmt.Errorf("the events do not fit the balance of %s in %s", h.account, h.asset)
			return false
		}
		if now.Sign() > 0 {
			amount := chain.AmountFromBytes32([chain.AmountBytes]byte(now.FillBytes(make([]byte, chain.AmountBytes))))
			b.moves = append(b.moves, move{
				Movement: chain.Movement{To: &h.account, Asset: h.asset, Amount: amount}, kind: kindOpening,
				height: int64(first), event: -1,
			})
		}
		if len(b.moves) >= openingRows {
			failed = b.write(ctx, tx)
			b = newBatch()
		}
		return failed == nil
	}
	err = st.Balances(ctx, func(of chain.PublicKey, asset string, amount chain.Amount) bool {
		return add(holding{of, asset}, amount.Big())
	})
	for h := range since.balances { // these are zero in the state
		if err != nil || failed != nil || !add(h, new(big.Int)) {
			break
		}
	}
	if err := cmp.Or(err, failed); err != nil {
		return err
	}
	return b.write(ctx, tx)
}

// addOpenWithdrawals adds the withdrawals of a state that were opened up to a height.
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
