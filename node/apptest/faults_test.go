//go:build faults

package apptest

import (
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/submit"
)

// Mutation test: without rule U12, a client of the outdated node waits until it fails over to another node on its own.
func TestSwitchIsQuick_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, waited := switchBeside(t, "follows", func(c *Cluster) {
			synctest.Wait()
			c.nodes[2].Break(string(submit.FaultHoldClients))
		})
		if waited <= maxUpgradePause {
			t.Errorf("clients have waited only %v", waited)
		}
	})
}

// Mutation test: without rule L3, an unresponsive data source blocks all clients.
func TestLoadInCluster_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := newOracle(t)
		c := NewCluster(t, 1, quotesApp(source), Options{Virtual: true, Balances: Balances{"bob": {"native": 9}}})
		synctest.Wait()
		c.nodes[0].Break(string(execution.FaultAwaitFetch))
		if waited := payDuringFetch(c, source, "hang"); waited <= chain.FetchTimeout/4 {
			t.Errorf("another account has waited only %v", waited)
		}
	})
}
