package upgrade

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// TestUpgradeProposer verifies that only the leader proposes the configured version, and only if the chain is not
// running that version and has no open proposal. A refusal must be logged only once.
func TestUpgradeProposer(t *testing.T) {
	open := proposedState(t) // the chain runs the ledger's version, and version 2 is proposed
	for name, c := range map[string]struct {
		to       string
		leads    bool
		st       *statemachine.State
		err      error
		proposed int
		log      string
	}{
		"nothing is wanted":           {"", true, plainState(t), nil, 0, ""},
		"the chain has the version":   {chain.LedgerVersion, true, plainState(t), nil, 0, ""},
		"a follower":                  {"2", false, plainState(t), nil, 0, ""},
		"the leader":                  {"2", true, plainState(t), nil, 10, ""}, // the state never changes here
		"it is proposed already":      {"2", true, open, nil, 0, ""},
		"another version is proposed": {"3", true, open, nil, 0, "2 has already been proposed: cancel that proposal"},
		"no node has the code": {
			"2", true, plainState(t), errors.New("no node can run 2"), 2,
			"no node can run 2",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				n := &upgradeNode{st: c.st, to: c.to, view: replication.View{Leading: c.leads}, refusal: c.err}
				cfg := n.config(core.Configuration{})
				cfg.Logger = zerolog.New(&log)
				w := NewProposer(cfg, n)
				ctx, cancel := context.WithTimeout(t.Context(), 10*proposeInterval+proposeInterval/2)
				defer cancel()
				w.Run(ctx)
				proposed := n.proposed
				if len(proposed) != c.proposed || len(proposed) > 0 && proposed[0] != c.to {
					t.Errorf("proposed %q", proposed)
				}
				if lines := strings.Count(log.String(), "\n"); (lines == 1) != (c.log != "") ||
					!strings.Contains(log.String(), c.log) {
					t.Errorf("log: %s", &log)
				}
			})
		})
	}
}
