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
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// Comparison describes how a node's files differ from the settings of the running cluster.
type Comparison struct {
	// Compared lists the other nodes that responded.
	Compared []string `json:"compared"`
	// Differences lists the differences that do not prevent the node from working. They are expected while a setting
	// is being changed one node at a time.
	Differences []string `json:"differences"`

	fatal []error
}

// compareWithCluster compares a processor's files with the settings of the other running nodes. genesis is the hash of
// the processor's block 0, or zero if unknown.
func (n *Node) compareWithCluster(ctx context.Context, files *config.Node, genesis block.Hash) Comparison {
	out := Comparison{Compared: []string{}, Differences: []string{}}
	responses, err := Inspect[adminapi.Settings](ctx, n, adminapi.TopicSettings)
	if err != nil {
		out.Differences = append(out.Differences, "the config was not compared with the cluster: "+admin.OneLine(err))
	}
	cfg := withStoredPeers(files)
	local := cfg.Settings()
	local.Genesis = genesis
	by := map[string][]string{} // maps each difference to the nodes that have it
	fatal := map[string]bool{}
	for _, a := range responses {
		var texts []string
		switch {
		case a.ID == cfg.ID && a.Value != nil && a.Value.Tokens != local.Tokens:
			texts = []string{"the api.auth file has changed: run `baton reload`"}
		case a.ID == cfg.ID:
		case a.Error == processor.KeyRefused:
			texts = []string{"the key of this node is refused: the node was removed or replaced, or has not been " +
				"added yet"}
		case a.Value != nil:
			out.Compared = append(out.Compared, a.ID)
			texts = diffSettings(cfg.ID, &local, a.Value, fatal)
		}
		for _, text := range texts {
			by[text] = append(by[text], health.FormatMember(a.ID, a.Addr))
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

// diffSettings describes how another node's settings differ from those of node self. For each description, it records
// in fatal whether the difference would prevent self from working.
func diffSettings(self string, local, other *adminapi.Settings, fatal map[string]bool) (texts []string) {
	add := func(differs, isFatal bool, format string, args ...any) {
		if differs {
			texts = append(texts, fmt.Sprintf(format, args...))
			fatal[texts[len(texts)-1]] = isFatal
		}
	}
	add(!local.Genesis.IsZero() && local.Genesis != other.Genesis, true, "genesis.json is different")
	add(local.ElectionTimeoutMs != other.ElectionTimeoutMs, false,
		"election.timeout is %d ms, but %d ms in the local config",
		other.ElectionTimeoutMs, local.ElectionTimeoutMs)
	add(local.DemoteAfterMs != other.DemoteAfterMs, false,
		"election.demote_after is %d s, but %d s in the local config",
		other.DemoteAfterMs/1000, local.DemoteAfterMs/1000)
	add(other.AppSection && !local.AppSection, false, "the config has an app section, but the local config does not")
	add(local.Tokens != "" && other.Tokens == "", false, "the API does not require a token, but the local config does")
	add(other.Tokens != "" && local.Tokens != other.Tokens, false, "the loaded tokens differ from those in the local "+
		"api.auth")
	for id, key := range other.Peers {
		mine, known := local.Peers[id]
		add(!known, false, "%s is a member, but is missing from the local list of peers", id)
		add(known && mine != key, id == self, "%s has the key %.16s, but the local list of peers has %.16s",
			id, key, mine)
	}
	for id := range local.Peers {
		_, known := other.Peers[id]
		add(!known, false, "%s is not a member, but is in the local list of peers", id)
	}
	return texts
}
