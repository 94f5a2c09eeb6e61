package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
)

// Comparison is how the files of a node differ from the running cluster.
type Comparison struct {
	// Compared are the other nodes that have answered.
	Compared []string `json:"compared"`
	// Differences do not keep the node from working. A rolling change of a setting has them.
	Differences []string `json:"differences"`

	fatal []error
}

// compareWithCluster compares the files of a processor with the other nodes that run. genesis is the hash of its block
// 0, or zero if that is unknown.
func (n *Node) compareWithCluster(ctx context.Context, files *config.Node, genesis block.Hash) Comparison {
	out := Comparison{Compared: []string{}, Differences: []string{}}
	answers, err := Inspect[api.Settings](ctx, n, api.TopicSettings)
	if err != nil {
		out.Differences = append(out.Differences, "not compared with the cluster: "+admin.OneLine(err))
	}
	cfg := withStoredPeers(files)
	own := cfg.Settings(files.GossipKeys)
	own.Genesis = genesis
	by := map[string][]string{} // the nodes that have each difference
	fatal := map[string]bool{}
	for _, a := range answers {
		var texts []string
		switch {
		case a.ID == cfg.ID && a.Value != nil && a.Value.Tokens != own.Tokens:
			texts = []string{"api.auth has changed, and needs `baton reload`"}
		case a.ID == cfg.ID:
		case a.Error == node.KeyRefused:
			texts = []string{"the key of this node is refused: it was removed or replaced, or is not added yet"}
		case a.Value != nil:
			out.Compared = append(out.Compared, a.ID)
			texts = differences(cfg.ID, &own, a.Value, fatal)
		}
		for _, text := range texts {
			by[text] = append(by[text], health.Name(a.ID, a.Addr))
		}
	}
	for _, text := range slices.Sorted(maps.Keys(by)) {
		line := "on " + strings.Join(by[text], ", ") + ": " + text
		if fatal[text] {
			out.fatal = append(out.fatal, errors.New(line))
		} else {
			out.Differences = append(out.Differences, line)
		}
	}
	return out
}

// differences returns how the settings of another node differ from those of the node self. It adds to fatal the texts
// of those with which self cannot work.
func differences(self string, own, other *api.Settings, fatal map[string]bool) (texts []string) {
	add := func(differs, isFatal bool, format string, args ...any) {
		if differs {
			texts = append(texts, fmt.Sprintf(format, args...))
			fatal[texts[len(texts)-1]] = isFatal
		}
	}
	add(!own.Genesis.IsZero() && own.Genesis != other.Genesis, true, "genesis.json is another one")
	add(own.Performance != other.Performance, false, "raftify.performance is %d, here %d", other.Performance,
		own.Performance)
	add(own.Performance == other.Performance && own.ElectionTimeoutMs != other.ElectionTimeoutMs, false,
		"the election timeout is %d ms, here %d ms", other.ElectionTimeoutMs, own.ElectionTimeoutMs)
	add(own.KickAfterMs != other.KickAfterMs, false, "raftify.kick_after is %d s, here %d s", other.KickAfterMs/1000,
		own.KickAfterMs/1000)
	add(other.AppSection && !own.AppSection, false, "the config has the section app, and here it has none")
	add(own.Tokens != "" && other.Tokens == "", false, "requests need no token")
	add(other.Tokens != "" && own.Tokens != other.Tokens, false, "other tokens are loaded than in api.auth here")
	accepts := func(a, b *api.Settings) bool {
		return len(b.GossipKeys) == 0 || slices.Contains(a.GossipKeys, b.GossipKeys[0])
	}
	add(!accepts(own, other) || !accepts(other, own), false, "the gossip key is another one")
	for id, key := range other.Peers {
		mine, known := own.Peers[id]
		add(!known, false, "%s is a member, and is not in peer.peers here", id)
		add(known && mine != key, id == self, "%s has the key %.16s, in peer.peers here %.16s", id, key, mine)
	}
	for id := range own.Peers {
		_, known := other.Peers[id]
		add(!known, false, "%s is no member, and is in peer.peers here", id)
	}
	return texts
}
