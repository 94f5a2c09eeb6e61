package statemachine

import (
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/node/chain"
)

const (
	// maxPreloadBytes limits the size of the tree's leaves that are preloaded for one block. Anyone can inflate an
	// account to a megabyte, and name 64 such accounts in a transaction that is rejected before it reads any of them.
	maxPreloadBytes = 2 << 20
	// maxPreloadAccounts limits the number of preloaded accounts. A block of the default size names fewer.
	maxPreloadAccounts = 1 << 14
	// preloadRun is the number of consecutive accounts that a worker takes at a time.
	preloadRun = 8
)

// preloadedAccount is an account that a block will probably read.
type preloadedAccount struct {
	accountCell
	tx     int // index of the first transaction that names the account
	loaded bool
}

// preload reads the accounts of the n transactions' senders, and of the recipients of their built-in transfers, on
// several goroutines. It must be called before the first transaction. meter may be nil.
//
// It only fills the overlay's cache, which affects neither results nor access counts. It ignores read errors, because a
// transaction that needs the account reads it again, and any other account must not fail the block.
func (o *overlay) preload(n int, tx func(i int) *Tx, meter Meter) {
	accounts := o.planPreload(n, tx)
	if len(accounts) == 0 {
		return
	}
	if meter != nil {
		meter.Begin()
		defer meter.EndPreload()
	}
	var bytes atomic.Int64
	runs := (len(accounts) + preloadRun - 1) / preloadRun
	parallel.Run(runs, o.workers.ForKeys(len(accounts)), func(run int) {
		var a *preloadedAccount
		read := func() { o.preloadAccount(a, &bytes) }
		for i := run * preloadRun; i < min((run+1)*preloadRun, len(accounts)) && bytes.Load() <= maxPreloadBytes; i++ {
			if a = &accounts[i]; meter != nil {
				meter.Preload(a.tx, read)
			} else {
				read()
			}
		}
	})
	for i := range accounts {
		if a := &accounts[i]; !a.loaded {
			delete(o.accounts, a.key)
		}
	}
}

// planPreload lists the accounts to preload, without duplicates, and adds their empty cells to the cache. It returns
// nil if the block is too small to be worth a second goroutine.
func (o *overlay) planPreload(n int, tx func(i int) *Tx) []preloadedAccount {
	most := 0
	for i := range n {
		most += 1 + len(tx(i).messages)
	}
	if most = min(most, maxPreloadAccounts); o.workers.ForKeys(most) == 1 {
		return nil
	}
	accounts := make([]preloadedAccount, 0, most) // never grows, because the cache points into it
	o.accounts = make(map[chain.PublicKey]*accountCell, most)
	add := func(key chain.PublicKey, i int) {
		if len(accounts) < most && o.accounts[key] == nil {
			accounts = append(accounts, preloadedAccount{accountCell: accountCell{key: key}, tx: i})
			o.accounts[key] = &accounts[len(accounts)-1].accountCell
		}
	}
	for i := range n {
		add(tx(i).sender, i)
		for _, m := range tx(i).messages {
			if t, ok := m.Value.(chain.Transfer); ok {
				add(t.To, i)
			}
		}
	}
	return accounts
}

// preloadAccount reads a, and adds the size of its leaf to bytes. It discards a if that exceeds maxPreloadBytes.
func (o *overlay) preloadAccount(a *preloadedAccount, bytes *atomic.Int64) {
	data, exists, size, err := o.base.Lookup(AccountKey(a.key))
	if err != nil || bytes.Add(int64(size)) > maxPreloadBytes {
		return
	}
	if exists {
		a.account, err = decodeAccount(data)
	}
	a.loaded = err == nil
}
