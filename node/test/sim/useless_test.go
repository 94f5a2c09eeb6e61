package sim

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// The tests in this file cover voters that are alive, but that a majority cannot rely on, or can rely on only later.

func mustHaveNoProblemsWith(t *testing.T, plan *Plan, play func(p *testCluster, a, b, c *machine)) {
	t.Helper()
	if problems := problemsWith(t, plan, play); problems != "" {
		t.Error(problems)
	}
}

// probe submits a transaction to m, and waits until it is final.
func (p *testCluster) probe(m *machine) error {
	ctx, cancel := context.WithTimeout(p.t.Context(), requestLimit)
	defer cancel()
	return p.submitProbe(ctx, m.server())
}

// refuseBlock restarts c with a handler that differs from the other nodes' handler, and commits a block that calls it.
// c cannot skip that block with a snapshot until the sync rate is raised again.
func (p *testCluster) refuseBlock(c *machine) {
	fixNondeterminism(p, p.machines)
	restartWith(func(m *machine) { m.setMessage("whoami", m.id) })(p, []*machine{c})
	p.await("all are ready", p.settled())
	for _, m := range p.machines {
		m.node().SetSyncRate(1)
	}
	if p.leader() == c {
		p.t.Fatal("the restarted node leads")
	}
	if err := p.send(p.leader(), nondeterministic, time.Second); err != nil {
		p.t.Fatal(err)
	}
	p.await("the block is refused", func() bool { return c.has(api.ReasonNondeterminism) })
}

// The follower is only one block behind, and the chain is idle.
func TestRefusingVoterDoesNotCount(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, _, _, c *machine) {
		p.refuseBlock(c)
		for _, wait := range []time.Duration{0, 5 * time.Second} {
			time.Sleep(wait)
			p.wantVerdict(p.leader(), "WARNING: 2 of 3 voters, no more may fail. Not counted: "+c.id)
			if p.leader().mayStop() == nil {
				t.Errorf("after %v, check --stop approves a node that the majority needs", wait)
			}
		}
		if c.node().Ready() == nil {
			t.Error("the node is ready, although it cannot serve a read")
		}
		// A snapshot gets the node past the block, but does not correct its binary.
		for _, m := range p.machines {
			m.node().SetSyncRate(0)
		}
		p.await("the node has skipped the block", p.settled())
		p.wantVerdict(p.leader(), "WARNING: 2 of 3 voters, no more may fail. Not counted: "+c.id)
	})
}

// slowDownDisk makes each fsync on m take longer than the election timeout, but not so long that a test write fails.
func (p *testCluster) slowDownDisk(m *machine) (heal func()) {
	slow := simulated.DiskFault{Slow: 3 * m.config.Election.Timeout.Std(), TestWrites: true}
	return lastingDiskFault(slow)(p.cluster, m, nil)
}

// The follower has acknowledged the tip and its store writes nothing, so only the test writes reveal its slow disk.
func TestSlowDiskDoesNotCountOnIdleChain(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, _, _, c *machine) {
		heal := p.slowDownDisk(c)
		time.Sleep(detectionTime)
		p.wantVerdict(p.leader(), "WARNING: 2 of 3 voters, no more may fail. Not counted: "+c.id)
		if p.leader().mayStop() == nil {
			t.Error("check --stop approves a node that the majority needs")
		}
		heal()
		time.Sleep(detectionTime)
		p.wantVerdict(p.leader(), "OK: 3 of 3 voters, 1 more may fail")
	})
}

// A stall that delays only one test write does not make the disk slow.
func TestBriefDiskStallIsNotReported(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, _, _, c *machine) {
		const probeInterval = 5 * time.Second
		heal := p.slowDownDisk(c)
		time.AfterFunc(probeInterval-time.Millisecond, heal)
		if p.waitUntil(detectionTime, func() bool { return c.has(api.ReasonDiskSlow) }) {
			t.Error("one slow test write was reported as disk_slow")
		}
	})
}

func TestRepairedVoterAcknowledgesInTheSameTerm(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, _, _, c *machine) {
		p.refuseBlock(c)
		leader, term := p.leader(), p.highestTerm()
		fixNondeterminism(p, []*machine{c})
		restartWith(func(*machine) {
			if err := p.probe(leader); err != nil || p.highestTerm() != term {
				t.Errorf("the payment returned %v in term %d, want a receipt in term %d", err, p.highestTerm(), term)
			}
		})(p, p.processorsExcept(leader, c))
	})
}

// The follower executes each block promptly, and reports no problem, but its acknowledgements are seconds late.
func TestVoterWithLateAcknowledgementsDoesNotCount(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		defer lastingDiskFault(simulated.DiskFault{Hang: true})(p.cluster, c, nil)()
		p.pay(a, 1)
		time.Sleep(2 * time.Second)
		if problems := c.node().Status().Problems; len(problems) > 0 {
			t.Fatalf("the node has already diagnosed itself: %v", problems)
		}
		p.wantVerdict(b, "WARNING: 2 of 3 voters, no more may fail. Not counted: "+c.id)
	})
}

// A command that follows a leadership transfer at once must wait for the new leader's first acknowledgements.
func TestCheckStopRightAfterElection(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		defer lastingDiskFault(simulated.DiskFault{Slow: 200 * ms})(p.cluster, c, nil)()
		for _, to := range []*machine{b, a, b, a} {
			if err := p.leader().node().Admin.TransferLeadership(p.t.Context(), to.id); err != nil {
				t.Fatal(err)
			}
			p.await("the takeover is complete", func() bool { return to.node().Cluster().Leader == to.id })
			if err := to.mayStop(); err != nil {
				t.Errorf("after the transfer to %s: %v", to.id, err)
			}
		}
	})
}

// A learner and a replica are ready only while their requests reach the leader. Heartbeats do not prove that.
func TestReadinessNeedsThePeerLink(t *testing.T) {
	mustHaveNoProblemsWith(t, &Plan{Nodes: 3, Replicas: 1}, func(p *testCluster, a, _, c *machine) {
		if err := p.changeMember(adminapi.MemberRequest{Op: adminapi.MemberLeave, ID: c.id}); err != nil {
			t.Fatal(err)
		}
		defer p.confineReplica(c)()
		p.await("the replica uses the learner", func() bool { return p.replicas[0].server().Ready() == nil })
		defer p.setRoutes()
		// Small messages still pass, but the peer link hangs at its first large message, and cannot reconnect.
		p.net.Change(c.id, a.id, func(r *simulated.Route) { r.MTU = 1300 })
		_ = p.probe(c)
		for _, m := range []*machine{c, p.replicas[0]} {
			if m.server().Ready() == nil {
				t.Errorf("%s is ready, although its payments do not reach the leader", m.id)
			}
		}
	})
}

// missBlocks stops m, and commits blocks that it would take count times slowReplay to execute. They add about 2 kB of
// state each.
func (p *testCluster) missBlocks(m *machine, count int) {
	p.shutDown(m)
	for range count {
		if err := p.probe(p.leader()); err != nil {
			p.t.Fatal(err)
		}
	}
}

// A node returns after a long absence, just when the majority needs it. It must finish its download, whether the other
// survivor was the leader or a follower.
func TestReturningVoterFinishesFastSync(t *testing.T) {
	const missed, syncRate = 400, 64 << 10
	for _, failed := range []string{"follower", "leader"} {
		t.Run(failed, func(t *testing.T) {
			mustHaveNoProblemsWith(t, &Plan{Nodes: 3, SlowBackfill: true}, func(p *testCluster, a, b, c *machine) {
				p.missBlocks(c, missed)
				if failed == "leader" {
					a, b = b, a
				}
				a.node().SetSyncRate(syncRate)
				b.kill(true)
				time.Sleep(3 * time.Second)
				c.start()
				started := time.Now()
				if replay := missed * slowReplay; !p.commitsWithin(replay / 2) {
					t.Errorf("no commit within %v, and a replay takes %v: %s", replay/2, replay, p.heights())
				}
				t.Logf("served after %v", time.Since(started))
			})
		})
	}
}

// Only the returning node reaches a majority, and its download stalls halfway. The followers are not ready during its
// long takeover.
func TestStuckDownloadDoesNotPreventElection(t *testing.T) {
	const missed = 400
	mustHaveNoProblemsWith(t, &Plan{Nodes: 5, SlowBackfill: true}, func(p *testCluster, a, _, c *machine) {
		p.missBlocks(c, missed)
		setSyncRate := func(bytesPerSecond int) {
			for _, m := range p.processorsExcept(c) {
				m.node().SetSyncRate(bytesPerSecond)
			}
		}
		setSyncRate(64 << 10)
		p.answering(c)
		p.await("the download has started", func() bool { return c.node().Status().Sync != nil })
		time.Sleep(4 * time.Second)
		setSyncRate(1)
		p.star(c, p.processorsExcept(c)...)
		if !p.waitUntil(5*time.Second, func() bool { return a.node().Status().Leader == c.id }) {
			t.Errorf("%s is not elected: %s", c.id, p.heights())
		}
		if a.node().Ready() == nil {
			t.Errorf("%s is ready during the takeover", a.id)
		}
		if limit := 2 * missed * slowReplay; !p.commitsWithin(limit) {
			t.Errorf("no commit within %v: %s", limit, p.heights())
		}
	})
}

// The leader has plenty of space throughout. Only the followers' disks fill up.
func TestFullMajorityMakesClusterReadOnly(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		mustHaveNoProblemsWith(t, &Plan{Nodes: nodes}, func(p *testCluster, a, _, _ *machine) {
			followers := p.processorsExcept(a)
			spare, needed := followers[:nodes/2], followers[nodes/2]
			want := func(when string, readOnly bool) {
				t.Helper()
				time.Sleep(3 * time.Second)
				if err := p.probe(a); client.IsCode(err, api.CodeNoSpace) != readOnly || !readOnly && err != nil {
					t.Errorf("%d nodes, %s: the payment returned %v, want 507: %t", nodes, when, err, readOnly)
				}
				if _, err := spare[0].node().ConsistentState(p.t.Context()); err != nil || spare[0].node().Ready() != nil {
					t.Errorf("%d nodes, %s: a full node serves no reads: %v", nodes, when, err)
				}
				if verdict := a.node().Cluster().Verdict.Text; strings.HasPrefix(verdict, "NO SPACE") != readOnly {
					t.Errorf("%d nodes, %s: the verdict is %q", nodes, when, verdict)
				}
			}
			for _, m := range spare {
				m.disk.SetFault(simulated.DiskFault{Full: true})
			}
			want("a minority is full", false)
			needed.disk.SetFault(simulated.DiskFault{Full: true})
			want("a majority is full", true)
			needed.disk.SetFault(simulated.DiskFault{})
			want("space was freed", false)
			needed.kill(true)
			want("a voter with space is down", true)
			needed.start()
			want("that voter is back", false)
		})
	}
}

// An upgrade that was proposed before the disks filled up must not leave the chain between two versions.
func TestUpgradeCompletesWhileReadOnly(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		next := p.version(1)
		install := restartWith(func(m *machine) { m.install(next) })
		install(p, []*machine{a, b})
		p.await("all are ready", p.settled())
		p.propose(next.Version, false) // it waits for c
		for _, m := range p.processorsExcept(p.leader()) {
			m.disk.SetFault(simulated.DiskFault{Full: true})
		}
		time.Sleep(3 * time.Second)
		p.shutDown(c)
		c.install(next)
		c.start()
		p.await("the first block of the new version is final", func() bool {
			st := b.node().State()
			return st.LastSwitch() > 0 && st.Height() > st.LastSwitch()
		})
	})
}

func TestStatusRepeatsLastReportOfSilentMember(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		for _, m := range []*machine{b, c} {
			m.disk.SetFault(simulated.DiskFault{Full: true})
		}
		time.Sleep(3 * time.Second)
		b.kill(false)
		c.kill(false)
		time.Sleep(detectionTime)
		v := p.wantVerdict(a, "NO LEADER")
		if !strings.Contains(v.Next, "below the reserve") || strings.Contains(v.Next, "firewall") {
			t.Errorf("the advice is %q, want the followers' full disks", v.Next)
		}
	})
}

// About 140 blocks are built during each round trip to the distant node.
func TestDistantVoterKeepsUp(t *testing.T) {
	const roundTrip, clients = 300 * ms, 4
	inLab(t, ms/10, doubleTimeout, func(l *lab) {
		leader := l.leader()
		far := l.besides(leader)[0]
		l.distance(far, roundTrip)
		stop, started, from := make(chan struct{}), time.Now(), leader.height()
		var writers sync.WaitGroup
		for i := range clients {
			writers.Go(func() {
				time.Sleep(time.Duration(i) * ms)
				for {
					select {
					case <-stop:
						return
					default:
						l.write(leader)
					}
				}
			})
		}
		counted := func() bool {
			view := leader.node().Cluster()
			return health.Assess(&view).Available() == len(l.machines) && far.node().Ready() == nil
		}
		if l.waitUntil(4*time.Second, func() bool { return !counted() }) {
			t.Errorf("the distant voter does not count: %+v", l.verdict())
		}
		lag := leader.height() - far.height()
		close(stop)
		writers.Wait()
		perRoundTrip := float64(leader.height()-from) * roundTrip.Seconds() / time.Since(started).Seconds()
		if perRoundTrip < 100 || float64(lag) > perRoundTrip {
			t.Errorf("the distant voter lags by %d blocks, at %.0f blocks per round trip", lag, perRoundTrip)
		}
	})
}
