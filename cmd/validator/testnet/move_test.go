//go:build linux

package testnet

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

const (
	stateFile    = "priv_validator_state.json"
	validatorKey = "priv_validator_key.json"
)

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	data, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// trustedRPC returns the --rpc flag for another validator's node.
func (n *testnet) trustedRPC() string { return "--rpc=http://" + n.ip(0) + ":26657" }

// importNew imports the chain from its genesis file, before the chain starts.
func (n *testnet) importNew(t *testing.T) {
	t.Helper()
	n.machines[0].command(t, "import", "--force", "--genesis", filepath.Join(n.home(0), "config", "genesis.json"))
}

// startAll starts the chain with the validator still on its old single node. It also starts the three new machines,
// and checks that they sign nothing before the import.
func (n *testnet) startAll(t *testing.T) {
	t.Helper()
	for _, s := range n.others {
		s.start(t)
	}
	n.oldNode.start(t)
	n.allRefuse(t, "before the import", func() {
		for _, m := range n.machines {
			m.signer.start(t)
		}
		for _, m := range n.machines {
			m.node.start(t)
		}
		n.signs(t, "on one machine")
	})
	if early := n.witness.all(); len(early) > 0 {
		t.Fatalf("%d signatures before the import", len(early))
	}
	n.caughtUp(t, n.machines[0])
}

// moveIn starts the chain and moves the validator from one machine to three.
func (n *testnet) moveIn(t *testing.T) {
	t.Helper()
	n.startAll(t)
	m := n.machines[0]
	n.oldNode.end(syscall.SIGTERM)
	m.command(t, "import", "--state", n.oldState())
	n.signs(t, "after the import")
	t.Log(m.command(t, "status", "--wait", waitTimeout.String()))
}

// moveOut moves the validator back to its old node, and then checks all signatures for double signs. The leader is
// frozen during the export, and resumes while the old node is signing.
func (n *testnet) moveOut(t *testing.T) {
	t.Helper()
	n.allVote(t)
	m, _ := n.roles(t)
	until(t, "another machine can sign and takes over", func() bool {
		_, err := m.try("transfer")
		return err == nil
	})
	leader, _ := n.roles(t)
	if leader == m {
		t.Fatalf("%s still leads after the transfer", m.id)
	}
	m.node.restart(t)
	leader.both(func(s *service) { s.signal(syscall.SIGSTOP) })
	m.command(t, "export", "--out", "exported")
	exported := filepath.Join(m.dir, "exported")
	copyFile(t, filepath.Join(exported, stateFile), n.oldState())
	copyFile(t, filepath.Join(exported, validatorKey), filepath.Join(n.home(validators-1), "config", validatorKey))
	last := readState(t, n.oldState())
	n.oldNode.start(t)
	n.signs(t, "on one machine again")
	leader.both(func(s *service) { s.signal(syscall.SIGCONT) })
	leader.reports(t, "not_imported", "exported at")
	n.signs(t, "beside the machine that was frozen")
	n.checkSignatures(t, last)
}

// TestValidator moves a live validator from one machine to three, injects crashes, stalls, partitions and disk losses,
// and then moves it back. The application gives each node a different extension for the same vote.
func TestValidator(t *testing.T) {
	t.Parallel()
	n := newTestnet(t, "extender", build(t, signer))
	n.moveIn(t)
	_, followers := n.roles(t)
	restored := followers[0]
	vote := filepath.Join(restored.data(), "vote")
	old, err := os.ReadFile(vote)
	if err != nil {
		t.Fatal(err)
	}

	leader, _ := n.roles(t)
	leader.both(func(s *service) { s.end(syscall.SIGKILL) })
	n.signs(t, "after the leader's machine has died")
	leader.both(func(s *service) { s.start(t) })
	n.allVote(t)

	leader, _ = n.roles(t)
	leader.both(func(s *service) { s.signal(syscall.SIGSTOP) })
	n.signs(t, "while the leader's machine stalls")
	leader.both(func(s *service) { s.signal(syscall.SIGCONT) })
	n.signs(t, "after it resumes")

	leader, _ = n.roles(t)
	connect := n.network.cutOff(leader.ip)
	n.signs(t, "while the leader's machine is cut off")
	n.replaced(t, leader)
	if own, all := height(leader.ip), height(n.ip(0)); own >= all {
		t.Errorf("the node that is cut off has block %d of %d", own, all)
	}
	connect()
	n.signs(t, "after it is connected again")

	leader, _ = n.roles(t)
	leader.node.signal(syscall.SIGSTOP)
	n.signs(t, "while the leader's node hangs")
	n.replaced(t, leader)
	leader.node.signal(syscall.SIGCONT)

	restored.signer.end(syscall.SIGKILL)
	if err := os.WriteFile(vote, old, 0o600); err != nil {
		t.Fatal(err)
	}
	restored.signer.start(t)
	n.signs(t, "with an old directory on one machine")
	restored.signer.end(syscall.SIGKILL)
	if err := os.RemoveAll(restored.data()); err != nil {
		t.Fatal(err)
	}
	restored.signer.start(t)
	n.allVote(t)

	for _, m := range n.machines {
		m.both(func(s *service) { s.end(syscall.SIGKILL) })
	}
	for _, m := range n.machines {
		m.both(func(s *service) { s.start(t) })
	}
	n.signs(t, "after a power failure of all machines")

	n.allVote(t)
	n.latencies(t)
	n.restoreTwo(t)
	n.loseAllDirs(t)
	n.moveOut(t)
	if !slices.ContainsFunc(slices.Collect(maps.Values(n.witness.extensions)), func(e map[string]bool) bool {
		return len(e) > 1
	}) {
		t.Error("no precommit was signed with different extensions")
	}
}

// restoreTwo restores the data directories of both followers from snapshots, and checks that both detect their stale
// copy.
func (n *testnet) restoreTwo(t *testing.T) {
	t.Helper()
	_, restored := n.roles(t)
	for _, m := range restored {
		m.signer.end(syscall.SIGKILL)
		copyFile(t, filepath.Join(m.data(), "vote"), filepath.Join(m.dir, "snapshot"))
		m.signer.start(t)
		n.allVote(t)
	}
	n.signs(t, "after the snapshots")
	for _, m := range restored {
		m.signer.end(syscall.SIGKILL)
		copyFile(t, filepath.Join(m.dir, "snapshot"), filepath.Join(m.data(), "vote"))
		if err := os.Truncate(m.signer.log, 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range restored {
		m.signer.start(t)
	}
	for _, m := range restored {
		until(t, m.id+" detects its stale data directory", func() bool {
			log, _ := os.ReadFile(m.signer.log)
			return bytes.Contains(log, []byte("the data directory is a stale copy"))
		})
	}
}

// loseAllDirs deletes all data directories, and checks that the cluster signs nothing until an import has recovered
// the last signed HRS from the chain.
func (n *testnet) loseAllDirs(t *testing.T) {
	t.Helper()
	for _, m := range n.machines {
		m.signer.end(syscall.SIGKILL)
	}
	signatures, last := len(n.witness.all()), height(n.ip(0))
	n.allRefuse(t, "with empty directories", func() {
		for _, m := range n.machines {
			if err := os.RemoveAll(m.data()); err != nil {
				t.Fatal(err)
			}
			m.signer.start(t)
		}
	})
	until(t, "the chain advances", func() bool { return height(n.ip(0)) > last+2 })
	if now := len(n.witness.all()); now > signatures {
		t.Errorf("%d signatures with empty directories", now-signatures)
	}
	n.machines[0].command(t, "import", "--from-chain", n.trustedRPC())
	n.signs(t, "after the loss of all directories and an import")
}

func readState(t *testing.T, path string) hrs {
	t.Helper()
	var s struct {
		Height      int64 `json:"height,string"`
		Round, Step int64
	}
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return hrs{s.Height, s.Round, s.Step}
}

// caughtUp waits until a machine's node has finished catching up and takes part in consensus.
func (n *testnet) caughtUp(t *testing.T, m *machine) {
	t.Helper()
	until(t, "the node of "+m.id+" has caught up", func() bool {
		var s struct {
			Sync struct {
				CatchingUp bool `json:"catching_up"`
			} `json:"sync_info"`
		}
		return rpc(m.ip, "status", &s) && !s.Sync.CatchingUp
	})
}
