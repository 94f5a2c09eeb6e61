package processor

import (
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/submit"
)

// TestOldBinaryDoesNotRejectAsMalformed verifies that once the chain has switched to a version that a binary does not
// know, that binary redirects unknown transactions to other nodes instead of rejecting them as malformed.
func TestOldBinaryDoesNotRejectAsMalformed(t *testing.T) {
	g := &chain.Genesis{
		ChainID: "test", ChainVersion: "1", Created: time.Unix(1, 0),
		Processor: chain.Processor{PublicKey: pub(testKey(1))},
	}
	both, err := statemachine.New(g, workerApp("2", nil, nil), workerApp("1", nil, nil))
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{}
	if n.ex, err = statemachine.New(g, workerApp("1", nil, nil)); err != nil {
		t.Fatal(err)
	}
	genesis, st, err := both.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	unknown, err := client.Build(client.Chain{ID: "test"}, testKey(2), 0, 0,
		json.RawMessage(`{"type":"new in version 2"}`))
	if err != nil {
		t.Fatal(err)
	}
	parse := func(raw *block.Tx) error {
		n.finals = execution.NewFinalChain(nil, genesis, st)
		return submit.InvalidTxError(n.ex, n.finals, n.ex.ParseAll([]*block.Tx{raw})[0].Fault)
	}
	for _, typ := range []string{statemachine.ProposeUpgrade, statemachine.InitiateUpgrade} {
		if fault, ok := errors.AsType[*statemachine.TxError](parse(unknown)); !ok ||
			fault.Kind != statemachine.Malformed {
			t.Errorf("block %d: %v", st.Height(), fault)
		}
		tx, err := both.SignUpgrade(st, testKey(1), statemachine.UpgradeMessage{Type: typ, Version: "2"})
		if err != nil {
			t.Fatal(err)
		}
		if _, st, _, err = both.Build(st, statemachine.BuildSpec{}, []*statemachine.Tx{tx}); err != nil {
			t.Fatal(err)
		}
	}
	if refused, ok := errors.AsType[*api.Error](parse(unknown)); !ok || refused.Code != api.CodeNoLeader {
		t.Errorf("block %d: %v", st.Height(), refused)
	}
}
