package statemachine

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/node/chain"
)

// Parsing a batch gives each transaction the same result as parsing it alone, even when the batch is parsed a second
// time.
func TestParseAllMatchesParse(t *testing.T) {
	ws := newWallets(2*block.MaxBatch + 5)
	raw := make([]*block.Tx, len(ws))
	for i, w := range ws {
		raw[i] = w.transfer(0, ws[0].pub, "1")
	}
	raw[3].Signature[40] ^= 1
	raw[4] = ws[4].sign("{}")
	raw[5] = &block.Tx{Payload: raw[6].Payload, Signature: raw[7].Signature}
	raw[len(raw)-1].Signature = block.Signature{}
	// The all-zero signature satisfies the verification equation for the all-zero key, which has order 4.
	raw[8] = &block.Tx{Payload: wallet{key: ws[8].key}.transfer(0, ws[0].pub, "1").Payload}
	if !raw[8].Verify(make([]byte, 32)) {
		t.Fatal("the example for a key of small order has no valid signature")
	}
	invalid := []int{3, 4, 5, 8, len(raw) - 1}
	single := newExecutor(t, testGenesis(ws))
	for _, n := range []int{0, 1, 9, len(raw)} {
		e := newExecutor(t, testGenesis(ws))
		for _, got := range [][]ParseResult{e.ParseRequest(raw[:n]), e.ParseAll(raw[:n])} {
			if len(got) != n {
				t.Fatalf("%d results for %d transactions", len(got), n)
			}
			for i, p := range got {
				_, err := single.Parse(raw[i])
				want, refused := errors.AsType[*TxError](err)
				switch {
				case refused != slices.Contains(invalid, i):
					t.Errorf("transaction %d alone: %v", i, err)
				case refused && (p.Tx != nil || p.Fault == nil || p.Fault.Error() != want.Error()):
					t.Errorf("transaction %d of %d: %+v, want %v", i, n, p, want)
				case !refused && (p.Fault != nil || p.Tx.Raw() != raw[i]):
					t.Errorf("transaction %d of %d: %+v", i, n, p)
				}
			}
		}
	}
}

func TestSplitForParsing(t *testing.T) {
	const minPart, minPartBytes = 16, 16 << 10
	txs := func(n, bytes int) []*block.Tx { return slices.Repeat([]*block.Tx{{Payload: make([]byte, bytes)}}, n) }
	for _, c := range []struct {
		name    string
		raw     []*block.Tx
		workers int
		want    []int
	}{
		{"one small batch", txs(31, 300), 8, []int{0, 31}},
		{"smallest batches", txs(64, 300), 8, []int{0, 16, 32, 48, 64}},
		{"one batch for each worker", txs(64, 300), 2, []int{0, 32, 64}},
		{"equal batches", txs(150, 300), 2, []int{0, 50, 100, 150}},
		{"large transactions", txs(7, minPartBytes/2), 2, []int{0, 2, 4, 7}},
		{"one core", txs(7, minPartBytes), 1, []int{0, 7}},
		{"one transaction", txs(1, 8*minPartBytes), 2, []int{0, 1}},
		{"mixed sizes", append(txs(2, minPartBytes), txs(9, 300)...), 2, []int{0, 1, 11}},
	} {
		got := splitForParsing(c.raw, parallel.Workers{Count: c.workers, MinPart: minPart})
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestParseAllVerifiesEveryLargeTransaction(t *testing.T) {
	ws := newWallets(12)
	messages := strings.Join(slices.Repeat([]string{transferJSON(ws[0].pub, chain.NativeAsset, "1")},
		chain.MaxMessages), ",")
	raw := make([]*block.Tx, len(ws))
	for i, w := range ws {
		raw[i] = w.messages(0, 0, messages)
		raw[i].Signature[40] ^= byte(i % 2)
	}
	e := newExecutor(t, testGenesis(ws))
	e.SetWorkers(parallel.Workers{Count: 4, MinPart: 16})
	for i, p := range e.ParseAll(raw) {
		if forged := i%2 == 1; p.Raw != raw[i] || (p.Fault != nil) != forged || (p.Tx == nil) != forged {
			t.Errorf("transaction %d: %+v", i, p)
		}
	}
}
