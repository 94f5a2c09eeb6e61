//go:build linux

package testnet

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
)

// TestThird: the chain stands still without a validator that has a third of the voting power or more. The test does
// what ../OPERATING.md says about such validators.
func TestThird(t *testing.T) {
	t.Parallel()
	n := newTestnet(t, "kvstore", build(t, signer))
	for i := range validators + 3 {
		path, doc := n.genesis(t, i)
		doc["validators"].([]any)[validators-1].(map[string]any)["power"] = "2" // of 5
		writeJSON(t, path, doc)
	}
	for _, m := range n.machines {
		m.signer.start(t)
	}
	n.roles(t)
	n.machines[0].command(t, "import", "--state", filepath.Join(n.home(validators-1), "data", stateFile))
	for _, s := range n.others {
		s.start(t)
	}
	for _, m := range n.machines {
		m.node.start(t)
	}
	n.signs(t, "with 40% of the power")

	// The machine starts again: it may have been the only one with a block that it has voted for.
	leader, _ := n.roles(t)
	leader.both(func(s *service) { s.end(syscall.SIGKILL) })
	leader.both(func(s *service) { s.start(t) })
	n.signs(t, "after a crash of the leader's machine")
	n.allVote(t)

	var connect []func()
	for _, m := range n.machines {
		connect = append(connect, n.network.cutOff(m.ip))
	}
	until(t, "no signer leads while they are separated", func() bool {
		return !slices.ContainsFunc(n.machines, func(m *machine) bool { return m.status().Leader != "" })
	})
	for _, c := range connect {
		c()
	}
	n.roles(t)
	n.machines[0].node.restart(t)
	n.signs(t, "after all machines were cut off")

	for _, m := range n.machines {
		m.signer.end(syscall.SIGKILL)
		if err := os.RemoveAll(m.data()); err != nil {
			t.Fatal(err)
		}
	}
	signatures := len(n.witness.all())
	for _, m := range n.machines {
		m.signer.start(t)
	}
	n.roles(t)
	if now := len(n.witness.all()); now > signatures {
		t.Errorf("%d signatures with empty folders", now-signatures)
	}
	last, file := n.newestVote(t), filepath.Join(n.dir, "newest.json")
	writeJSON(t, file, map[string]any{"height": fmt.Sprint(last[0]), "round": last[1], "step": last[2]})
	t.Log(n.machines[0].command(t, "import", "--state", file))
	n.machines[0].node.restart(t)
	n.signs(t, "after the loss of all folders")
	if err := judge(n.witness.all()); err != nil {
		t.Error(err)
	}
}

// newestVote returns the newest place that the other validators have a vote for. The chain stands still, so it does not
// change. The validator may also have signed a proposal for the present round.
func (n *testnet) newestVote(t *testing.T) (newest place) {
	t.Helper()
	votes := regexp.MustCompile(`Vote\{\d+:` + n.address[:12] + ` (\d+)/(\d+)/SIGNED_MSG_TYPE_(PREVOTE|PRECOMMIT)`)
	for i := range validators - 1 {
		var s struct {
			State struct {
				Place string          `json:"height/round/step"`
				Votes json.RawMessage `json:"height_vote_set"`
			} `json:"round_state"`
		}
		if !rpc(n.ip(i), "consensus_state", &s) {
			t.Fatalf("node %d does not answer", i)
		}
		add := func(height, round string, step int64) {
			p := place{2: step}
			if _, err := fmt.Sscan(height, &p[0]); err != nil {
				t.Fatal(err)
			}
			if _, err := fmt.Sscan(round, &p[1]); err != nil {
				t.Fatal(err)
			}
			if slices.Compare(p[:], newest[:]) > 0 {
				newest = p
			}
		}
		now := regexp.MustCompile(`^(\d+)/(\d+)/`).FindStringSubmatch(s.State.Place)
		if now == nil {
			t.Fatalf("node %d is at %q", i, s.State.Place)
		}
		add(now[1], now[2], 1)
		for _, m := range votes.FindAllStringSubmatch(string(s.State.Votes), -1) {
			add(m[1], m[2], map[string]int64{"PREVOTE": 2, "PRECOMMIT": 3}[m[3]])
		}
	}
	return newest
}
