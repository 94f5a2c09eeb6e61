package apptest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/processor"
)

// metrics returns the metrics of a node.
func (c *Cluster) metrics(i int) string {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, c.URL(i)+"/metrics", http.NoBody)
	if err != nil {
		c.t.Fatal(err)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

// An operator forces an upgrade while one node still runs the old binary. That node stops at the last block of the old
// version and reports why. It catches up once it has the new binary. Subscribers receive an event for each step.
func TestForcedUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := newTally("tally-1", 1), newTally("tally-2", 2)
		c := NewCluster(t, 3, one, Options{Balances: Balances{"ann": {"native": 10}}, Virtual: true})
		for i := range 2 {
			c.Stop(i)
			c.Install(i, two, one)
			c.Start(i)
		}
		c.Leader()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		events := c.nodes[0].Subscribe(ctx)
		if err := c.nodes[0].Upgrades.ProposeUpgrade(t.Context(), "tally-2", true); err != nil {
			t.Fatal(err)
		}
		c.waitFor("the chain has switched", func() bool {
			return c.nodes[0].State().OutgoingVersion() == "" && c.nodes[0].State().ChainVersion() == "tally-2"
		})
		c.Send("ann", payment{Amount: chain.NewAmount(1)})
		c.waitFor("the third node is at the last old block", func() bool {
			return c.nodes[2].State().OutgoingVersion() == "tally-1"
		})
		c.waitFor("the third node is not ready", func() bool {
			err := c.nodes[2].Ready()
			return err != nil && strings.Contains(err.Error(),
				"the chain runs tally-2, but this binary contains only tally-1: install the newer binary")
		})
		if m := c.metrics(2); !strings.Contains(m, "\nbaton_code_missing 1\n") {
			t.Error("the metrics of the third node do not say that its code is missing")
		}
		c.Stop(2)
		c.Install(2, two, one)
		c.Start(2)
		c.AwaitVersion("tally-2")
		c.RequireConverged()
		m := c.metrics(0)
		if !strings.Contains(m, "\nbaton_code_missing 0\n") ||
			!strings.Contains(m, `baton_chain_version_info{version="tally-2"} 1`) ||
			!strings.Contains(m, "\nbaton_upgrade_pause_seconds ") ||
			strings.Contains(m, "\nbaton_upgrade_pause_seconds 0\n") {
			t.Errorf("metrics after the switch:\n%s", m)
		}
		var steps []string
		c.waitFor("there are three events", func() bool {
			select {
			case e := <-events:
				if e.Upgrade != nil {
					steps = append(steps, e.Upgrade.Change+" "+e.Upgrade.Version)
				}
			default:
			}
			return len(steps) == 3
		})
		if got := fmt.Sprint(steps); got != "[proposed tally-2 initiated tally-2 activated tally-2]" {
			t.Errorf("events %s", got)
		}
	})
}

// The leader automatically proposes the version configured in upgrade.to. The proposal cannot be canceled while that
// setting is in place.
func TestWantedVersionIsProposed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := newTally("tally-1", 1), newTally("tally-2", 2)
		c := NewCluster(t, 1, one, Options{Virtual: true, Node: func(cfg *processor.Config) {
			cfg.Apps, cfg.UpgradeTo = []chain.App{two, one}, "tally-2"
		}})
		c.AwaitVersion("tally-2")
		c.Propose("tally-9") // no node has this version
		n := c.nodes[0]
		n.SetUpgradeTo("tally-9")
		if err := n.Upgrades.CancelUpgrade(t.Context()); err == nil ||
			!strings.Contains(err.Error(), "upgrade.to is set to version tally-9") {
			t.Errorf("canceled: %v", err)
		}
		n.SetUpgradeTo("")
		if err := n.Upgrades.CancelUpgrade(t.Context()); err != nil {
			t.Error(err)
		}
		if u, err := c.Client().Upgrade(t.Context()); err != nil || u.ChainVersion != "tally-2" ||
			len(u.Versions) != 2 || u.Proposal != nil {
			t.Errorf("%+v, %v", u, err)
		}
		if status := n.Status(); len(status.CodeVersions) != 2 || status.CodeVersions[0] != "tally-2" {
			t.Errorf("status %+v", status)
		}
	})
}
