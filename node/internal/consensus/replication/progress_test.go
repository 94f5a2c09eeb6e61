package replication

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestAckLag(t *testing.T) {
	const limit = time.Second
	var lag ackLag
	for _, step := range []struct {
		what          string
		at            time.Duration
		acked, commit block.Height
		within        bool
	}{
		{"the first Ack is behind, so nothing is known", 0, 10, 5000, false},
		{"catching up took long", 9 * time.Second, 5000, 9000, false},
		{"the next commit was reached promptly", 9*time.Second + limit, 9000, 9900, true},
		{"a lag of many blocks does not matter", 10*time.Second + limit/2, 9001, 20_000, true},
		{"the awaited commit is overdue", 11*time.Second + limit/2, 9899, 20_000, false},
		{"everything is acknowledged", 20 * time.Second, 20_000, 20_000, true},
		{"idle time does not count", time.Hour, 20_000, 20_001, true},
		{"one missing block is enough", time.Hour + 2*limit, 20_000, 20_001, false},
	} {
		lag.update(at(step.at), step.acked, step.commit)
		if got := lag.isWithin(at(step.at), limit); got != step.within {
			t.Errorf("%s: within the limit: %t, want %t", step.what, got, step.within)
		}
	}
}

func TestInflightsLimitBytes(t *testing.T) {
	large := []*block.Tx{{Payload: make([]byte, 1<<20)}}
	for _, test := range []struct {
		txs  []*block.Tx
		want block.Height
	}{{nil, maxBodies}, {large, maxInflightBytes >> 20}} {
		var window inflights
		sent := block.Height(0)
		for !window.isFull() {
			sent++
			window.add(block.New(block.Header{Height: sent}, test.txs))
		}
		if sent != test.want {
			t.Errorf("%d blocks with %d transactions fill the window, want %d", sent, len(test.txs), test.want)
		}
		if window.freeUpTo(1); window.isFull() {
			t.Error("the window is still full after an acknowledgement")
		}
		if window.freeUpTo(sent); window.cost != 0 {
			t.Errorf("an empty window has the cost %d", window.cost)
		}
	}
}
