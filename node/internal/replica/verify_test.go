package replica_test

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// A held checkpoint can outlive its block. Verification must then re-execute from a later checkpoint.
func TestVerifyWithCheckpointBelowBase(t *testing.T) {
	w := makeAppCluster(t, 1, false, chain.Ledger())
	cfg := w.config("replica1")
	cfg.Retention.Period, cfg.State.Keep = settings.Duration(time.Second), 2
	r := w.start(cfg)
	w.ready(r)
	w.pay()
	s, err := r.api.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w.until("the block is pruned", func() bool {
		w.pay()
		return r.FullNode().Store.Base() > s.Height()
	})
	r.stop()

	clitest.VerifyDataDir(t, cfg.DataDir, w.genesis, chain.Ledger())
}
