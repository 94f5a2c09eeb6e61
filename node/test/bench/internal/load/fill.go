package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

// FillSenders is the number of accounts from which Fill sends concurrently.
const FillSenders = 64

// Fill creates the accounts of package aged numbered first to end-1, with a balance of 1. Each transaction creates as
// many accounts as possible, and the transactions are spread over all nodes. nonces contains the next nonce of each of
// the FillSenders accounts, and Fill updates it.
func Fill(ctx context.Context, chainID string, addrs []string, nonces []uint64, first, end int) error {
	errs := make([]error, FillSenders)
	var next atomic.Int64
	next.Store(int64(first))
	var wg sync.WaitGroup
	for i := range FillSenders {
		wg.Go(func() { nonces[i], errs[i] = fill(ctx, chainID, i, addrs[i%len(addrs)], nonces[i], end, &next) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func fill(ctx context.Context, chainID string, i int, addr string, nonce uint64, n int, next *atomic.Int64) (
	uint64, error,
) {
	p, err := NewProbe(chainID, i, addr, nonce)
	if err != nil {
		return 0, err
	}
	defer p.Close()
	for {
		end := int(next.Add(chain.MaxMessages))
		first := end - chain.MaxMessages
		if first >= n {
			return p.Nonce(), nil
		}
		var messages [][]byte
		for k := first; k < min(end, n); k++ {
			account := aged.Account(k)
			messages = append(messages, transferMessage(account[:], 1))
		}
		if _, err := p.send(ctx, messages...); err != nil {
			return p.Nonce(), fmt.Errorf("create accounts: %w", err)
		}
	}
}
