package statemachine

import (
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/node/chain"
)

const (
	// maxPreloadBytes limits the size of the tree's leaves that are preloaded for one block. Anyone can inflate an
	// account to a megabyte, and name 64 such accounts in a transaction that is rejected before it reads any of them.
	maxPreloadBytes = 2 << 20
	// maxPreloadAccounts limits the number of preloaded accounts. A block of the default size names fewer.
	maxPreloadAccounts = 1 << 14
	// minPreloadRun is the smallest number of consecutive accounts that a worker takes at a time.
	minPreloadRun = 8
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
	p := &preloader{base: o.base, meter: meter}
	workers := o.workers.ForKeys(len(accounts))
	size := min(max(len(accounts)/workers, minPreloadRun), merkle.BatchKeys)
	parallel.Run((len(accounts)+size-1)/size, workers, func(run int) {
		p.readRun(accounts[run*size : min((run+1)*size, len(accounts))])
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

// preloader holds the state that the workers of one [overlay.preload] call share.
type preloader struct {
	base      *merkle.Map
	meter     Meter        // may be nil
	bytes     atomic.Int64 // total size of the leaves that have been read
	outOfTime atomic.Bool  // the meter has refused a read
}

func (p *preloader) withinLimits() bool {
	return p.bytes.Load() <= maxPreloadBytes && !p.outOfTime.Load()
}

// readRun reads up to [merkle.BatchKeys] accounts. It first searches the nodes in memory for all of them at once, which
// takes little time whatever their size, and is billed with the rest at [Meter.EndPreload]. Decoding and reading from
// the store can be slow, so the limits are checked again for each account.
func (p *preloader) readRun(accounts []preloadedAccount) {
	if !p.withinLimits() {
		return
	}
	var keyBytes [merkle.BatchKeys][len(accountPrefix) + len(chain.PublicKey{})]byte
	var keys [merkle.BatchKeys][]byte
	var results [merkle.BatchKeys]merkle.LookupResult
	for i := range accounts {
		keys[i] = appendAccountKey(keyBytes[i][:0], accounts[i].key)
	}
	p.base.LookupCached(keys[:len(accounts)], results[:])

	var a *preloadedAccount
	var cached merkle.LookupResult
	var tried bool
	read := func() {
		tried = true
		p.readAccount(a, cached)
	}
	for i := 0; i < len(accounts) && p.withinLimits(); i++ {
		a, cached, tried = &accounts[i], results[i], false
		if p.meter == nil {
			read()
		} else if p.meter.Preload(a.tx, read); !tried {
			p.outOfTime.Store(true)
		}
	}
}

// readAccount decodes a from r, or looks it up if r is not complete. It counts the size of the account's leaf, and
// discards the account if the total exceeds maxPreloadBytes.
func (p *preloader) readAccount(a *preloadedAccount, r merkle.LookupResult) {
	var err error
	if !r.Complete {
		r, err = p.base.Lookup(AccountKey(a.key))
	}
	if err != nil || p.bytes.Add(int64(r.NodeBytes)) > maxPreloadBytes {
		return
	}
	if r.Found {
		a.account, err = decodeAccount(r.Value)
	}
	a.loaded = err == nil
}
