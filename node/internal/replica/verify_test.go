package replica_test

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cli/datadir"
	"github.com/baton-ha/baton/node/internal/cli/operator"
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
		return r.Base().Store.Base() > s.Height()
	})
	r.stop()

	binary := &operator.Binary{Apps: []chain.App{chain.Ledger()}}
	dir := datadir.Dir{Binary: binary, Path: cfg.DataDir, Genesis: w.genesis}
	if report, err := dir.Verify(t.Context(), "", true); err != nil || !report.OK() {
		t.Errorf("got %+v, %v", report, err)
	}
}
