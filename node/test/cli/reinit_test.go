package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// reinit deletes the blocks of an archive replica only if the processors are known to store them.
func TestReinitKeepsReplicaHistory(t *testing.T) {
	var base atomic.Uint64
	var tip atomic.Pointer[block.Hash] // the processor's block at the replica's height, or nil if it has none
	processor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from := block.Height(base.Load())
		m := api.ClusterMember{ID: "node1", Alive: true}
		m.StoredHistory = api.StoredHistory{Base: from, RetainsFrom: from, RetentionMs: 1}
		w.Header().Set("Content-Type", "application/json")
		var response any = api.Cluster{Leader: m.ID, Members: []api.ClusterMember{m}}
		switch isBlock := strings.HasPrefix(r.URL.Path, "/v1/blocks/"); {
		case isBlock && tip.Load() == nil:
			w.WriteHeader(http.StatusNotFound)
			response = api.ErrorBody{Error: api.ErrorDetail{Code: api.CodeNotFound}}
		case isBlock:
			response = api.Block{Hash: *tip.Load()}
		}
		_ = json.NewEncoder(w).Encode(response)
	}))
	defer processor.Close()
	dir, _ := cluster(t, "--indexers", "1")
	conf := filepath.Join(dir, "indexer1", "config.json")
	mustSucceed(t, "config", "set", "--config", conf, "upstream", `["`+processor.URL+`"]`)
	fill := func() {
		s, err := blockstore.Open(blockstore.Options{Dir: filepath.Join(dir, "indexer1", "data")})
		if err != nil {
			t.Fatal(err)
		}
		storetest.WriteChain(t, s, storetest.Chain(10))
		tip.Store(new(s.Committed().Hash))
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}

	fill()
	base.Store(5)
	clitest.MustContain(t, mustFail(t, "reinit", "--delete", "--config", conf), "last copy of blocks 1 to 4")
	mustRemark(t, []string{"reinit", "--config", conf}, "Keep ", "last copy of blocks 1 to 4")

	fill()
	base.Store(1)
	mustSucceed(t, "reinit", "--delete", "--config", conf)

	// After a recovery, the processors have another block at that height, or none. The index is kept with the blocks.
	index := filepath.Join(dir, "indexer1", "data", "index.sqlite")
	for _, other := range []*block.Hash{{1}, nil} {
		fill()
		if err := os.WriteFile(index, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		clitest.MustContain(t, mustFail(t, "reinit", "--config", conf), "also contains "+index)
		tip.Store(other)
		clitest.MustContain(t, mustFail(t, "reinit", "--delete", "--config", conf), "lost in a recovery")
		mustRemark(t, []string{"reinit", "--config", conf}, "Keep ", "lost in a recovery")
	}
	if kept, _ := filepath.Glob(filepath.Join(dir, "indexer1", "data.old-*", "index.sqlite")); len(kept) != 2 {
		t.Errorf("the old indexes are %q, want two", kept)
	}

	fill()
	processor.Close()
	clitest.MustContain(t, mustFail(t, "reinit", "--delete", "--config", conf), "cannot query the processors")
}
