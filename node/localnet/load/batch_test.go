package load

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/node/client"
)

// The chaos tests rely on batches to reach the parallel paths of the production binary.
func TestBatchIsLargeEnoughToBeSplit(t *testing.T) {
	l := New(Config{Members: 2, Bursts: 2})
	l.chain.Store(&client.Chain{ID: "test"})
	txs, err := (&burstAccount{l: l}).nextBatch()
	if err != nil {
		t.Fatal(err)
	}
	bytes := 0
	for _, tx := range txs {
		bytes += len(tx.Payload)
	}
	workers := parallel.Workers{Count: 4, MinPart: parallel.Default().MinPart}
	if workers.For(len(txs)) == 1 || workers.For(bytes>>10) == 1 || workers.ForKeys(len(txs)*transfersPerPayment) == 1 {
		t.Errorf("%d payments of %d bytes in total are too few for the workers %+v", len(txs), bytes, workers)
	}
}
