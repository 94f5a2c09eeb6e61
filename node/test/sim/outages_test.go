package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// The tests in this file cover outages that a cluster must avoid, or recover from, without an operator's help.

// TestNoBlockWithoutTheKey checks that no block is proposed while no node has the processor key. A block that nobody
// can sign would prevent any later key rotation from becoming final.
func TestNoBlockWithoutTheKey(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, _, _ *machine) {
		p.loseProcessorKey(p.machines)
		height := a.height()
		if err := p.send(a, `{"type":"note","text":"early"}`, 5*time.Second); err == nil {
			p.reportProblem("K4: a transaction is final without the key")
		}
		for _, m := range a.node().Cluster().Members {
			if m.Tip > height {
				p.reportProblem("K4: %s has block %d, which nobody can sign", m.ID, m.Tip)
			}
		}
		if p.rotateUntilDone(a, true, false) {
			p.pay(a, 1)
		}
	})
}

// loseProcessorKey rotates the processor key, and then restarts the given machines with their key rings deleted, so
// that they lack the new key.
func (p *testCluster) loseProcessorKey(on []*machine) {
	p.rotate(on[0], false, false)
	p.await("all have the rotation", p.settled())
	for _, m := range on {
		p.shutDown(m)
		p.removeRing(m)
	}
	p.answering(on...)
	p.await("all are ready", p.settled())
}

// send submits message as the first transaction of a separate account, and waits up to limit for it to become final.
func (p *testCluster) send(m *machine, message string, limit time.Duration) error {
	tx, err := client.Build(client.Chain{ID: chainID}, newKey(1, 7, 0), 0, 0, json.RawMessage(message))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	_, err = m.node().Submit(ctx, tx)
	return err
}

// TestLeaderWithoutCodeYieldsToLowDisks checks that a leader that lacks the code for a forced upgrade hands over
// leadership, even though the other nodes are also unfit because they are low on disk space. Unlike the leader, they
// can still build blocks.
func TestLeaderWithoutCodeYieldsToLowDisks(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		for _, m := range []*machine{b, c} {
			m.install(p.version(1))
			m.disk.SetFault(simulated.DiskFault{Low: true})
			p.restart(m)
			p.await("all are ready", p.settled())
		}
		if p.leader() != a {
			p.t.Fatalf("%s does not lead any more", a.id)
		}
		p.propose(p.version(1).Version, true)
		p.await("the chain has switched", func() bool { return b.node().State().LastSwitch() > 0 })
		p.pay(b, 1)
	})
}

// TestNoOldBlocksOnALowDisk checks that a node that has installed a snapshot does not backfill old blocks while it is
// low on disk space, because it needs that space for new blocks.
func TestNoOldBlocksOnALowDisk(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, _, c *machine) {
		p.shutDown(c)
		p.pay(a, 100)
		c.removeDataDir()
		c.disk.SetFault(simulated.DiskFault{Low: true})
		c.start()
		p.await("the node has caught up", p.settled())
		hasAll := func() bool { return c.node().Status().Base <= 1 }
		if p.waitUntil(10*time.Second, hasAll) {
			p.reportProblem("R24: %s has fetched old blocks onto a low disk", c.id)
		}
		c.disk.SetFault(simulated.DiskFault{})
		p.await("the node has all blocks", hasAll)
	})
}

// TestClientLearnsOfTheMissingLeader checks that when a cluster has lost its majority, the client's error states the
// cause rather than just a timeout.
func TestClientLearnsOfTheMissingLeader(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		p.shutDown(b)
		p.shutDown(c)
		p.await("the leader has stepped down", func() bool { return a.has(api.ReasonNoMajority) })
		message := json.RawMessage(`{"type":"note","text":"late"}`)
		tx, err := client.Build(client.Chain{ID: chainID}, newKey(1, 7, 0), 0, 0, message)
		if err != nil {
			p.t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(p.t.Context(), 10*time.Second)
		defer cancel()
		if _, err := p.client(a).Submit(ctx, tx); !strings.Contains(fmt.Sprint(err), "no leader can be reached") {
			p.reportProblem("the error is: %v", err)
		}
	})
}

// TestNondeterminismWithOneNodeDown checks that a non-deterministic transaction is rejected while one voter is down.
// The remaining follower's nack is not enough for the leader to drop the block, so the leader's watchdog has to drop
// it (R13).
func TestNondeterminismWithOneNodeDown(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, _, _, _ *machine) {
		p.installNondeterminism()
		leader := p.leader()
		p.shutDown(p.processorsExcept(leader)[0])
		err := p.send(leader, nondeterministic, time.Minute)
		if !client.IsCode(err, api.CodeRejected) {
			p.t.Fatalf("the transaction is not rejected: %v", err)
		}
		p.pay(leader, 1)
	})
}
