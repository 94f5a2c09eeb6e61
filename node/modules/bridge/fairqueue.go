package bridge

import (
	"cmp"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// fairQueue chooses the next payments (PROTOCOL B18). Every second one is the oldest, so each has its turn. The others
// go to the accounts in turn, and among these to the larger amounts, so a flood of small withdrawals delays nobody
// else.
type fairQueue struct{ taken int }

// choose returns the ids of at most n withdrawals. waiting is sorted by id.
func (t *fairQueue) choose(b *ledger.Bridge, waiting []*ledger.Withdrawal, n int) []uint64 {
	lists := [2][]*ledger.Withdrawal{waiting, waiting}
	if len(waiting) > n {
		lists[0] = fairOrder(b, waiting)
	}
	var ids []uint64
	chosen := make(map[uint64]bool)
	for len(ids) < min(n, len(waiting)) {
		list := &lists[t.taken%2]
		if id := (*list)[0].ID; !chosen[id] {
			chosen[id] = true
			ids = append(ids, id)
			t.taken++
		}
		*list = (*list)[1:]
	}
	return ids
}

// fairOrder sorts by the number of earlier withdrawals of the same account, and then by the amount in multiples of its
// asset's smallest withdrawal.
func fairOrder(b *ledger.Bridge, waiting []*ledger.Withdrawal) []*ledger.Withdrawal {
	number := func(a chain.Amount) float64 {
		f, _ := a.Big().Float64()
		return f
	}
	least := make(map[string]float64)
	for i := range b.Assets {
		least[b.Assets[i].Asset] = max(1, number(b.Assets[i].MinWithdraw))
	}
	type place struct {
		earlier int
		size    float64
	}
	places := make(map[uint64]place, len(waiting))
	count := make(map[chain.PublicKey]int)
	for _, w := range waiting {
		places[w.ID] = place{count[w.Account], (number(w.Amount) + number(w.Fee)) / least[w.Asset]}
		count[w.Account]++
	}
	return slices.SortedFunc(slices.Values(waiting), func(x, y *ledger.Withdrawal) int {
		p, q := places[x.ID], places[y.ID]
		return cmp.Or(cmp.Compare(p.earlier, q.earlier), cmp.Compare(q.size, p.size), cmp.Compare(x.ID, y.ID))
	})
}
