package apptest

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// BenchmarkQueue sends the transfers of one account to three nodes, with a given number in flight. It compares a
// [client.Queue] with batches whose nonces are assigned by hand. The two take turns, so that they see the same machine.
//
//	go test -run '^$' -bench Queue -benchtime 5x ./node/apptest
func BenchmarkQueue(b *testing.B) {
	const transfers = 8192
	c := NewCluster(b, 3, chain.Ledger(), Options{Balances: Balances{"ann": {chain.NativeAsset: 1 << 40}}})
	a := &busyAccount{b: b, cluster: c, key: Key("ann")}
	var err error
	if a.message, err = chain.EncodeMessage(chain.Ledger(), payBob(1)); err != nil {
		b.Fatal(err)
	}
	for _, inFlight := range []int{16, 256, 1024} {
		b.Run(fmt.Sprint(inFlight, " in flight"), func(b *testing.B) {
			var took [2]time.Duration
			for b.Loop() {
				for i, send := range []func(count, inFlight int){a.sendQueued, a.sendBatches} {
					start := time.Now()
					send(transfers, inFlight)
					took[i] += time.Since(start)
				}
			}
			for i, unit := range []string{"queued/s", "batched/s"} {
				b.ReportMetric(float64(b.N*transfers)/took[i].Seconds(), unit)
			}
			b.ReportMetric(took[1].Seconds()/took[0].Seconds(), "queued/batched")
		})
	}
}

// busyAccount sends the same transfer many times.
type busyAccount struct {
	b       *testing.B
	cluster *Cluster
	key     ed25519.PrivateKey
	message json.RawMessage
}

func (a *busyAccount) check(err error) {
	if err != nil {
		a.b.Error(err)
	}
}

func (a *busyAccount) sendQueued(count, inFlight int) {
	q := a.cluster.Client().NewSender(a.key).NewQueue(a.b.Context(), inFlight)
	calls := make([]*client.Pending[client.Receipt], count)
	for i := range count + inFlight {
		var err error
		if i >= inFlight {
			_, err = calls[i-inFlight].Wait()
		}
		if err == nil && i < count {
			calls[i], err = q.Send(a.message)
		}
		if a.check(err); err != nil {
			return
		}
	}
}

// signer returns a function that signs the account's next transfers, by their index.
func (a *busyAccount) signer() func(i int) *block.Tx {
	id, idErr := a.cluster.Client().Chain(a.b.Context())
	account, err := a.cluster.Client().Account(a.b.Context(), a.key.Public().(ed25519.PublicKey))
	a.check(cmp.Or(idErr, err))
	return func(i int) *block.Tx {
		tx, err := client.Draft{
			Chain: id, Nonce: account.Nonce + uint64(i), Salt: rand.Text(), Messages: []json.RawMessage{a.message},
		}.Sign(a.key)
		a.check(err)
		return tx
	}
}

func (a *busyAccount) sendBatches(count, inFlight int) {
	sign := a.signer()
	for first := 0; first < count; first += inFlight {
		batch := make([]*block.Tx, inFlight)
		for i := range batch {
			batch[i] = sign(first + i)
		}
		for _, got := range a.cluster.Client().SubmitAll(a.b.Context(), batch, api.WaitFinal) {
			a.check(got.Err)
		}
	}
}
