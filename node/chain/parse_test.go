package chain

import (
	"errors"
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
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
		for _, got := range [][]Parsed{e.ParseRequest(raw[:n]), e.ParseAll(raw[:n])} {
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
