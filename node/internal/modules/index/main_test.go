package index_test

import (
	"testing"

	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/modules/index"
)

// TestMain passes helpers from package apptest to the internal tests, which cannot import it without an import cycle.
func TestMain(m *testing.M) {
	index.AccountNamed = apptest.Account
	index.KeyNamed = apptest.Key
	index.NewCluster = func(t *testing.T, app chain.App, tune func(*node.Config)) index.Cluster {
		t.Helper()
		balances := apptest.Balances{"ann": {"native": 10_000}, "bob": {"native": 50, "gold": 7}}
		return apptest.NewCluster(t, 1, app, apptest.Options{Balances: balances, Node: tune})
	}
	m.Run()
}
