package sqlindex_test

import (
	"testing"

	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/modules/index/sqlindex"
)

// TestMain passes helpers from package apptest to the internal tests, which cannot import it without an import cycle.
func TestMain(m *testing.M) {
	sqlindex.AccountNamed = apptest.Account
	sqlindex.KeyNamed = apptest.Key
	sqlindex.NewCluster = func(t *testing.T, app chain.App, tune func(*processor.Config)) sqlindex.Cluster {
		t.Helper()
		balances := apptest.Balances{"ann": {"native": 10_000}, "bob": {"native": 50, "gold": 7}}
		return apptest.NewCluster(t, 1, app, apptest.Options{Balances: balances, Node: tune})
	}
	m.Run()
}
