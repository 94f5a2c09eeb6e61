package sqlindex

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// BenchmarkSQLite indexes payments between 2,048 accounts. It uses two batch sizes: a small one, as when the index
// follows the chain, and the maximum, as when it is first built. One operation is one payment.
func BenchmarkSQLite(b *testing.B) {
	for _, size := range []int{256, batchTxs} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			db, err := openDatabase(nil, "sqlite:"+filepath.Join(b.TempDir(), "index.sqlite"), "", true)
			if err == nil {
				defer db.close() //nolint:errcheck // the benchmark is over
				_, err = db.writer.ExecContext(b.Context(), db.dialect.Replace(migrations[0]))
			}
			for done := 0; done < b.N && err == nil; done += size {
				b.StopTimer()
				next, events := payments(done, min(done+size, b.N))
				b.StartTimer()
				var final *chain.FinalBlock
				rows := newBatch()
				if final, err = statemachine.NewFinalBlock(next, events); err == nil {
					err = rows.addBlock(final)
				}
				if err == nil {
					err = db.withWriteTx(b.Context(), func(tx *writeTx) error { return rows.write(b.Context(), tx) })
				}
			}
			if err != nil {
				b.Fatal(err)
			}
		})
	}
}

// payments returns a block that passes an amount along a sequence of accounts, and the block's events.
func payments(first, end int) (*block.Block, *block.Events) {
	account := func(i int) chain.PublicKey { return sha256.Sum256(fmt.Append(nil, i%2048)) }
	var txs []*block.Tx
	events := &block.Events{}
	if first == 0 {
		fields := fmt.Appendf(nil, `{"to":"%s","asset":"native","amount":"9"}`, account(0))
		events.List = append(events.List, block.Event{Type: chain.EventMint, Fields: fields})
	}
	for i := first; i < end; i++ {
		payment := fmt.Sprintf(`"to":"%s","asset":"native","amount":"1"}`, account(i+1))
		txs = append(txs, &block.Tx{Payload: fmt.Appendf(nil,
			`{"chain_id":"bench","public_key":"%s","nonce":%d,"messages":[{"type":"transfer",%s]}`, account(i), i,
			payment)})
		fields := fmt.Appendf(nil, `{"from":"%s",%s`, account(i), payment)
		events.List = append(events.List, block.Event{Tx: uint32(i - first), Type: chain.EventTransfer, Fields: fields})
	}
	return block.New(block.Header{Height: block.Height(first + 1)}, txs), events
}
