package checker

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/load"
)

// CheckReceipts checks the outcomes of payments against the chain. Each acknowledged payment must be in the chain
// exactly once, at the position in its receipt. A rejected payment must not be in the chain, unless its client
// resubmitted it. violations lists the incorrect responses that the clients detected themselves; they are added to the
// verdict.
func (c *Chain) CheckReceipts(ops []load.Op, violations []string) *Verdict {
	v := NewVerdict("each acknowledged payment is in the chain exactly once, and no rejected one is", "I16 I18")
	for _, b := range violations {
		v.Fail("%s", b)
	}
	sent := map[block.Hash]bool{}
	last := map[block.Hash]time.Duration{} // time of the last submission
	for _, op := range ops {
		if op.Kind == load.Transfer {
			last[op.Hash] = max(last[op.Hash], op.Call)
		}
	}
	acked := 0
	refused := 0
	unknown := 0
	for _, op := range ops {
		if op.Kind != load.Transfer {
			continue
		}
		sent[op.Hash] = true
		at, found := c.txs[op.Hash]
		switch op.Outcome {
		case load.Done:
			acked++
			switch {
			case !found:
				c.Lost++
				v.Fail("I16: payment %s was acknowledged in block %d, but is in no block", op.Hash, op.Receipt.Height)
			case at != (position{op.Receipt.Height, op.Receipt.Index}) || c.hashes[at.height] != op.Receipt.BlockHash:
				c.Misplaced++
				v.Fail("I16: payment %s was acknowledged at %d/%d in %s, but is at %d/%d in %s", op.Hash,
					op.Receipt.Height, op.Receipt.Index, op.Receipt.BlockHash, at.height, at.index, c.hashes[at.height])
			case c.ForkAt > 0 && at.height >= c.ForkAt:
				c.Lost++ // Missing on another node. CheckChains has already reported the fork.
			}
		case load.Rejected:
			refused++
			if found && last[op.Hash] < op.Return {
				c.Refused++
				v.Fail("I18: payment %s was rejected, but is in block %d", op.Hash, at.height)
			}
		case load.Unknown:
			unknown++
		}
	}
	for _, e := range c.order {
		if !sent[e.hash] {
			c.Unexpected++
			v.Fail("I16: block %d has payment %s, which no client sent", e.at.height, e.hash)
		}
	}
	return v.Describe("%d acknowledged, %d rejected, %d without an answer", acked, refused, unknown)
}

// oldestReceipts is the number of payments that CheckOldestReceipts looks up.
const oldestReceipts = 20

// CheckOldestReceipts asks each node for the receipts of the oldest acknowledged payments, and compares them, including
// their events, with the receipts that the clients received. A backfill reaches these payments last, so they are the
// first to be lost if nodes discard history. The nodes must retain all blocks.
func CheckOldestReceipts(ctx context.Context, ops []load.Op, nodes []Source) *Verdict {
	v := NewVerdict("the nodes still return the oldest receipts, with their events", "I22")
	var oldest []client.Receipt
	for _, op := range ops {
		if op.Kind == load.Transfer && op.Outcome == load.Done {
			oldest = append(oldest, op.Receipt)
		}
	}
	slices.SortFunc(oldest, func(a, b client.Receipt) int { return cmp.Compare(a.Height, b.Height) })
	oldest = oldest[:min(len(oldest), oldestReceipts)]
	for _, n := range nodes {
		for _, want := range oldest {
			got, err := n.Client.Receipt(ctx, want.Hash)
			if err != nil {
				v.Fail("I22: %s has no receipt for payment %s in block %d: %v", n.ID, want.Hash, want.Height, err)
				break
			}
			if got != want {
				v.Fail("I22: %s returns the receipt %+v, but the client received %+v", n.ID, got, want)
			}
		}
	}
	return v.Describe("%d receipts on %d nodes", len(oldest), len(nodes))
}

// step is an operation with its position in the chain.
type step struct {
	at position
	op *load.Op
}

// CheckOrder checks that the chain is a linearization of the history: if one operation finished before another
// started, it must come first in the chain. A read is ordered right after the block whose height it returned, and must
// have returned exactly the state at that height. The check is exact and covers all groups at once.
func (c *Chain) CheckOrder(ops []load.Op, accounts []load.Account, fund map[string]uint64) *Verdict {
	v := NewVerdict("reads and payments are linearizable in the order of the chain", "I13")
	var steps []step
	reads := 0
	for i := range ops {
		op := &ops[i]
		switch {
		case op.Outcome != load.Done:
		case op.Kind == load.Transfer:
			if at, ok := c.txs[op.Hash]; ok {
				steps = append(steps, step{at: at, op: op})
			}
		case op.Kind == load.Read:
			reads++
			if op.GotHeight > uint64(c.Height) {
				v.Fail("I13: a read returned height %d, but the chain ends at %d", op.GotHeight, c.Height)
				continue
			}
			steps = append(steps, step{at: position{block.Height(op.GotHeight), ^uint32(0)}, op: op})
		}
	}
	slices.SortStableFunc(steps, func(a, b step) int { return a.at.compare(b.at) })
	checkRealTime(v, steps)
	c.checkReads(v, steps, accounts, fund)
	return v.Describe("%d payments and %d reads in the order of the chain", len(steps)-reads, reads)
}

// checkRealTime checks that no operation ended before the start of an operation that precedes it in the chain.
func checkRealTime(v *Verdict, steps []step) {
	var latest *step // of the steps at earlier positions, the one that started last
	for i := 0; i < len(steps); {
		j := i
		for j < len(steps) && steps[j].at == steps[i].at {
			if s := &steps[j]; latest != nil && s.op.Return < latest.op.Call {
				v.Fail("I13: %s comes after %s in the chain, but ended %v before that one started",
					describe(s), describe(latest), latest.op.Call-s.op.Return)
			}
			j++
		}
		for k := i; k < j; k++ {
			if latest == nil || steps[k].op.Call > latest.op.Call {
				latest = &steps[k]
			}
		}
		i = j
	}
}

// checkReads executes the chain's payments and compares each read with the state at its height.
func (c *Chain) checkReads(v *Verdict, steps []step, accounts []load.Account, fund map[string]uint64) {
	l := newLedger(fund)
	scratch := NewVerdict("", "")
	next := 0
	for i := range steps {
		s := &steps[i]
		if s.op.Kind != load.Read {
			continue
		}
		for next < len(c.order) && c.order[next].at.compare(s.at) < 0 {
			l.apply(scratch, c.order[next])
			next++
		}
		key := accounts[s.op.Account].Pub
		if l.nonce[key] != s.op.GotNonce || l.balance[key] != int64(s.op.GotBalance) {
			v.Fail("I13: %s returned balance %d and nonce %d, but at that height they are %d and %d",
				describe(s), s.op.GotBalance, s.op.GotNonce, l.balance[key], l.nonce[key])
		}
	}
}

func describe(s *step) string {
	when := fmt.Sprintf("(%v to %v)", s.op.Call.Round(time.Millisecond), s.op.Return.Round(time.Millisecond))
	if s.op.Kind == load.Read {
		return fmt.Sprintf("the read of account %d at height %d %s", s.op.Account, s.op.GotHeight, when)
	}
	return fmt.Sprintf("payment %.12s in block %d %s", s.op.Hash, s.at.height, when)
}
