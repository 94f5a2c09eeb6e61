package submit

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// capturingPool keeps the transactions that reach the leader's pool.
type capturingPool struct {
	Pool
	txs []*statemachine.Tx
}

func (p *capturingPool) Add(tx *statemachine.Tx, _ execution.Attempt, _ time.Duration) error {
	p.txs = append(p.txs, tx)
	return nil
}

func TestClientsCannotSendLeaderMessages(t *testing.T) {
	b := newTrackerFixture(t)
	captured := &capturingPool{Pool: b.cfg.Pool}
	b.cfg.Pool = captured
	b.lead("node1", 1)
	tx, err := b.exec.SignUpgrade(b.State(), b.keys[0],
		statemachine.UpgradeMessage{Type: statemachine.InitiateUpgrade, Version: "2"})
	if err != nil {
		t.Fatal(err)
	}
	const want = "only the leader can send"
	if err := b.track(t.Context(), b.parsed(tx.Raw()), api.WaitAccepted)[0].Err; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("submitted: %v", err)
	}
	stamp := peerapi.ForwardStamp{Inc: core.Inc{2}, Term: 1, Number: 1}
	b.Forward(t.Context(), "node2", stamp, []peerapi.ForwardedTx{{Tx: tx.Raw()}})
	_, _, results, err := b.exec.Build(b.State(), statemachine.BuildSpec{Proposer: "node1", Term: 1}, captured.txs)
	if err != nil || len(results) != 1 || !strings.Contains(fmt.Sprint(results[0].Err), want) {
		t.Errorf("forwarded: %+v, %v", results, err)
	}
}

func TestOnlyMembersForward(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node1", 1)
	for from, inc := range map[string]core.Inc{"node2": {2}, "stranger": {}} {
		stamp := peerapi.ForwardStamp{Inc: inc, Term: 1, Number: 1}
		got := b.Forward(t.Context(), from, stamp, []peerapi.ForwardedTx{{Tx: b.raw(0, 0)}})
		if (got[0] == peerapi.ForwardAccepted) != (from == "node2") {
			t.Errorf("%s: response %d", from, got)
		}
	}
}

func TestForeignSignerIsRefusedAtOnce(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node1", 1)
	for signer, want := range map[int]bool{0: true, 1: false} {
		tx := block.SignTx(b.keys[signer], fmt.Appendf(nil,
			`{"chain_id":"test","public_key":"%s","account":"%s","nonce":0,"messages":[`+
				`{"type":"transfer","to":"%s","asset":"native","amount":"1"}]}`, b.pub(signer), b.pub(0), b.pub(2)))
		if err := b.track(t.Context(), b.parsed(tx), api.WaitAccepted)[0].Err; (err == nil) != want {
			t.Errorf("signer %d: %v", signer, err)
		}
	}
}
