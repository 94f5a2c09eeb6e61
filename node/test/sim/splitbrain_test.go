package sim

import (
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// splitBrainScenarios are split-brain scenarios, in which two clusters of the same chain discover each other. See
// recoveries for the format.
var splitBrainScenarios = []struct {
	name, rule, broken string
	play               func(p *testCluster, a, b, c *machine)
}{
	{"both sites have used the root key", "F4-no-root", "I10:", bothSitesUseTheRootKey},
	{"a stranger repeats a rotation", "F4-any-root", "F4:", strangerRepeatsRotation},
	{"a replaced key halts the cluster", "F4-remote-keep", "F4:", replacedKeyHaltsCluster},
	{"an attacker keeps another's cluster", "F4-any-keeper", "F4:", attackerKeepsOtherCluster},
	{"an attacker reports a decision of a member", "F4-any-member", "F4:", attackerKeepsOtherCluster},
	{"the old machines have no block of their own", "F4-no-end", "F4:", powerReturns},
	{"an old machine has a block that is not final", "F4-any-end", "I16:", oldBlockIsNotFinal},
}

// forge sends a forged survey to a machine from an attacker's address, and returns the response. If s specifies no
// cluster, it claims to come from a newer cluster. The response is empty if the node halts or resumes immediately,
// because that closes the connection.
func (p *testCluster) forge(
	to *machine, keys *keyring.Ring, s recovery.NodeStatus,
) (answer struct{ Survey recovery.NodeStatus }) {
	p.t.Helper()
	source := to.recoveryConfig(to.run).Executor.GenesisSource()
	raw, err := p.net.NewHost("attacker", netip.MustParseAddr("10.9.9.9")).DialContext(p.t.Context(), "tcp",
		to.peerAddr())
	if err != nil {
		p.t.Fatal(err)
	}
	if s.Cluster == (block.Hash{}) {
		copy(s.Cluster[16:], "recovery\x01")
	}
	conn := peer.NewSharedProtocol("baton-recovery/1", source[:], keys).Client(raw)
	defer raw.Close() //nolint:errcheck // the exchange is over
	if err := json.NewEncoder(conn).Encode(map[string]any{"op": "survey", "survey": s}); err != nil {
		p.t.Fatal(err)
	}
	_ = json.NewDecoder(conn).Decode(&answer)
	return answer
}

func (m *machine) reports(reason api.Reason) bool {
	n := m.node()
	return n != nil && slices.ContainsFunc(n.Cluster().Members, func(member api.ClusterMember) bool {
		return slices.ContainsFunc(member.Problems, func(p api.Problem) bool { return p.Reason == reason })
	})
}

// splitByRootKey creates two clusters that have both used the root key. First a and b rotate the processor key with
// the root key. Then c, which has only the original key, recovers alone from their blocks and uses the root key too.
// The clusters are still partitioned from each other on return.
func (p *testCluster) splitByRootKey(a, b, c *machine) {
	loseWithKeys(c)
	p.revokeWithout(c, a, b)
	p.machines = []*machine{a, b}
	file := p.export(a, false)
	p.machines = []*machine{a, b, c}
	p.form(c, options([]*machine{a, b}, file))
	p.rotate(c, true, false)
}

// In bothSitesUseTheRootKey, the only key that the two clusters share is one that both have revoked. The cluster with
// the earlier grant must still halt.
func bothSitesUseTheRootKey(p *testCluster, a, b, c *machine) {
	p.splitByRootKey(a, b, c)
	p.isolate(c, false)
	old := []*machine{a, b}
	if !p.cluster.await("I10: the cluster with the earlier grant halts", func() bool { return allHalted(old) }) {
		return
	}
	p.await("the other one raises an alarm", func() bool { return c.reports(api.ReasonClusterMismatch) })
	p.pay(c, 1)
	p.nonce--

	// The operator tries to keep the old cluster. That must not leave two clusters signing blocks.
	if err := a.recoverKeep(); err == nil || !strings.Contains(err.Error(), "stop the other cluster") || !allHalted(old) {
		p.reportProblem("I10: both clusters are kept: %v", err)
	}
	p.shutDown(c)
	if err := a.recoverKeep(); err != nil {
		p.t.Fatal(err)
	}
	p.await("the old cluster goes on", func() bool { return allReady(old) })
	p.rotate(a, true, true)
	c.start()
	p.await("the root key has decided", func() bool {
		return c.haltReason() != "" && a.reports(api.ReasonClusterMismatch)
	})
	p.pay(a, 1)
}

// TestClustersWithoutACommonKey checks that a split brain is detected even if the new cluster's only processor key is
// unknown to the old cluster.
func TestClustersWithoutACommonKey(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		p.splitByRootKey(a, b, c)
		p.shutDown(c)
		ring, err := c.ring()
		file := c.config.KeyRing()
		if err := errors.Join(err, c.disk.Remove(file.Path())); err != nil {
			p.t.Fatal(err)
		}
		c.config.ProcessorKey, c.config.ProcessorKeyFrom = ring.Current()
		p.isolate(c, false)
		c.start()
		p.await("the old cluster halts", func() bool { return allHalted([]*machine{a, b}) })
		p.await("the new one raises an alarm", func() bool { return c.reports(api.ReasonClusterMismatch) })
	})
}

// TestNewMachinesRecognizeTheOldCluster checks that a machine that joined after a recovery can halt a returning old
// machine, even though it was configured with only the recovered cluster's key and the first member is gone.
func TestNewMachinesRecognizeTheOldCluster(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		p.shutDown(a)
		lose(b)
		p.recoverAlone(c)
		ring, err := c.ring()
		if err != nil {
			p.t.Fatal(err)
		}
		first := block.KeyOf(b.config.ProcessorKey)
		b.wipe()
		b.config.ProcessorKey, b.config.ProcessorKeyFrom = ring.Current()
		p.add(b)
		b.start()
		p.await("the new machine has the key of the old cluster", func() bool {
			ring, err := b.ring()
			return err == nil && ring.Key(first) != nil
		})
		p.shutDown(c)
		a.start()
		p.await("the old machine halts", func() bool { return a.haltReason() != "" })
	})
}

// TestNodeWithRevokedKeyFormsNoCluster checks that `recover start` on c is refused while the old cluster has a leader,
// even though that cluster has revoked c's only key and so gives c only a brief status.
func TestNodeWithRevokedKeyFormsNoCluster(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		p.revokeWithout(c, a, b)
		p.shutDown(c)
		p.isolate(c, false)
		p.refuses("F1", c, options([]*machine{a, b}), "has a leader")
	})
}

// strangerRepeatsRotation checks that an outsider cannot halt a node with a key rotation, which anyone can read from
// the chain. The outsider replays a real rotation to a lagging node, and sends a forged rotation to the leader.
func strangerRepeatsRotation(p *testCluster, a, b, c *machine) {
	p.revokeWithout(c, a, b)
	stranger := keyring.FromKey(newKey(0, 9, 0))
	root := a.node().Signers().Rotations
	got := p.forge(c, stranger, recovery.NodeStatus{Leader: "attacker", Root: root}).Survey
	if got.ID != c.id || len(got.Addresses)+len(got.Voters) > 0 {
		p.reportProblem("a stranger gets the survey %+v", got)
	}
	forged := root[0]
	forged.Serial++
	p.forge(a, stranger, recovery.NodeStatus{Leader: "attacker", Root: []block.Rotation{forged}})
	p.isolate(c, false)
	if p.waitUntil(3*time.Second, func() bool { return a.haltReason()+c.haltReason() != "" }) {
		p.reportProblem("F4: a stranger has halted a node")
	}
}

// In replacedKeyHaltsCluster, an attacker uses c's files from before an ordinary rotation to form a cluster, and runs
// `recover keep` before the operator does. The operator must still be able to overrule that.
func replacedKeyHaltsCluster(p *testCluster, a, b, c *machine) {
	own := []*machine{a, b}
	p.isolate(c, true)
	p.rotate(a, false, true)
	p.recoverAlone(c)
	p.isolate(c, false)
	p.await("all halt", func() bool { return allHalted(p.machines) })
	attackerKeeps := func() {
		if err := c.recoverKeep(); err != nil {
			p.t.Fatal(err)
		}
		p.await("the nodes know of that", func() bool { return allReady([]*machine{c}) })
		p.await("the nodes know of that", func() bool {
			return a.recoverShow().Disputes[0].Round == c.recoverShow().Disputes[0].Round
		})
	}
	attackerKeeps()
	if reason := a.haltReason(); strings.Contains(reason, "away") || !strings.Contains(reason, "`recover show`") {
		p.reportProblem("the advice is: %s", reason)
	}
	if err := a.recoverKeep(); err == nil || !strings.Contains(err.Error(), "also been kept") {
		p.reportProblem("F4: both clusters are kept: %v", err)
		return
	}
	p.await("both halt again", func() bool { return allHalted(p.machines) })
	attackerKeeps()
	p.shutDown(c)
	if err := b.recoverKeep(); err != nil {
		p.reportProblem("F4: the operator cannot overrule the attacker: %v", err)
		return
	}
	p.await("the cluster goes on", func() bool { return allReady(own) })
	p.rotate(a, true, true)
	p.await("the key is revoked", func() bool {
		return !slices.ContainsFunc(own, func(m *machine) bool {
			r, err := m.ring()
			return err != nil || r.Serial() == 0
		})
	})
	c.start()
	p.await("the root key halts the attacker", func() bool { return c.haltReason() != "" })
	p.pay(a, 1)
}

// In attackerKeepsOtherCluster, an attacker with a processor key tries to make a halted cluster resume, first with a
// remote `recover keep` and then with a forged survey from a member that claims to have been kept. Both must fail.
func attackerKeepsOtherCluster(p *testCluster, a, b, c *machine) {
	p.isolate(c, true)
	p.pay(a, 1)
	p.recoverAlone(c)
	p.isolate(c, false)
	p.await("all halt", func() bool { return allHalted(p.machines) })

	remote := c.recoveryConfig(c.run)
	remote.Peer.Listen = a.peerAddr()
	if err := recovery.Keep(p.t.Context(), remote); err == nil || !strings.Contains(err.Error(), "own node key") {
		p.reportProblem("F4: recover keep from another machine: %v", err)
	}
	stolen := keyring.FromKey(c.config.ProcessorKey)
	s := p.forge(b, stolen, recovery.NodeStatus{Cluster: a.recoverShow().Cluster}).Survey
	s.Disputes[0].Kept = true
	p.forge(a, stolen, s)
	if p.waitUntil(3*time.Second, func() bool { return a.keeps() || b.keeps() }) {
		p.reportProblem("F4: the attacker has kept the cluster")
	}
}

// In powerReturns, the old machines regain power and elect a leader before they discover the recovered cluster. They
// have produced no blocks of their own, so the recovered cluster must continue without an operator's decision.
func powerReturns(p *testCluster, a, b, c *machine) {
	old := []*machine{a, b}
	for _, m := range old {
		m.kill(true)
	}
	p.recoverAlone(c)
	p.pay(c, 1)
	p.isolate(c, true)
	for _, m := range old {
		m.start()
	}
	p.await("the old cluster has a leader", func() bool { return allReady(old) })
	p.isolate(c, false)
	p.await("the old cluster halts", func() bool { return allHalted(old) })
	if !p.waitUntil(10*time.Second, func() bool { return allReady([]*machine{c}) && c.keeps() }) {
		p.reportProblem("F4: the recovered cluster does not go on: %s", c.haltReason())
		return
	}
	p.pay(c, 1)

	// A single `recover keep` on the old cluster overrules the automatic decision.
	if err := a.recoverKeep(); err != nil {
		p.t.Fatal(err)
	}
	p.await("the old cluster goes on alone", func() bool { return allReady(old) && c.haltReason() != "" })
}

func (m *machine) keeps() bool {
	disputes := m.recoverShow().Disputes
	return len(disputes) == 1 && disputes[0].Kept
}

// In oldBlockIsNotFinal, leader a acknowledges a block to a client and then loses its disk. Only b has the block, and
// it does not know that the block was committed. Both b and c halt when they meet the recovered cluster, which must
// not automatically continue without that block.
func oldBlockIsNotFinal(p *testCluster, a, b, c *machine) {
	file := p.export(a, false)
	p.shutDown(c)
	third := c.disk.Backup(dataDir)
	p.loseLeaderAfterReceipt(a, b, c)
	c.disk.Restore(third)
	p.recoverAlone(a, file)
	for _, m := range []*machine{c, b} {
		m.start()
		p.await("the old machine halts", func() bool { return m.haltReason() != "" })
	}
	if o := b.recoverShow(); o.FinalHeight != 3 || o.DurableHeight != 4 {
		p.t.Errorf("the old machine shows %+v", o)
	}
	p.await("the recovered cluster decides", func() bool { return a.haltReason() != "" || a.keeps() })
	if p.waitUntil(5*time.Second, a.keeps) {
		p.reportProblem("I16: the recovered cluster goes on without block 4")
	}
}

// TestHaltedNodeRefusesRevokedNodeKey checks that halted node a refuses c's revoked node key, although a's config file
// still lists it.
func TestHaltedNodeRefusesRevokedNodeKey(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		stolen := p.replaceNodeKey(c)
		present := *c.config
		lose(b, c)
		p.forge(a, keyring.FromKey(a.config.ProcessorKey), recovery.NodeStatus{})
		p.await("the node halts", func() bool { return a.haltReason() != "" })
		connects := func(files processor.Config) bool {
			link, end := p.connect(files, c, peer.NoopHandler{})
			defer end()
			return p.waitUntil(3*time.Second, func() bool { return slices.Contains(link.Connected(), a.id) })
		}
		if connects(stolen) || !connects(present) {
			p.reportProblem("K8: the halted node takes the key of %s from its config file", c.id)
		}
	})
}
