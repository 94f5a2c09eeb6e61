package command

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cli/clitest"
	"github.com/baton-ha/baton/node/internal/storetest"
)

// reinit deletes the blocks of an archive replica only if the processors are known to store them.
func TestReinitKeepsReplicaHistory(t *testing.T) {
	var base atomic.Uint64
	processor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		from := block.Height(base.Load())
		m := api.ClusterMember{ID: "node1", Alive: true}
		m.StoredHistory = api.StoredHistory{Base: from, RetainsFrom: from, RetentionMs: 1}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(api.Cluster{Members: []api.ClusterMember{m}})
	}))
	defer processor.Close()
	dir, _ := cluster(t, "--replicas", "1")
	conf := filepath.Join(dir, "replica1", "config.json")
	mustSucceed(t, "config", "set", "--config", conf, "upstream", `["`+processor.URL+`"]`)
	fill := func() {
		s, err := blockstore.Open(blockstore.Options{Dir: filepath.Join(dir, "replica1", "data")})
		if err != nil {
			t.Fatal(err)
		}
		storetest.WriteChain(t, s, storetest.Chain(10))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}

	fill()
	base.Store(5)
	clitest.MustContain(t, mustFail(t, "reinit", "--delete", "--config", conf), "last copy of blocks 1 to 4")
	clitest.MustContain(t, mustSucceed(t, "reinit", "--config", conf), "Keep ", "last copy of blocks 1 to 4")

	fill()
	base.Store(1)
	mustSucceed(t, "reinit", "--delete", "--config", conf)

	fill()
	processor.Close()
	clitest.MustContain(t, mustFail(t, "reinit", "--delete", "--config", conf), "cannot query the processors")
}
