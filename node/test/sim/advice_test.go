package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// The tests in this file check that the advice printed by `baton status` works. Each case causes a problem, waits for
// the expected advice in the "Next" line, follows it, and checks that the chain makes progress again.

// extent selects which machines a problem affects.
type extent string

const (
	oneNode    extent = "one node" // a follower
	twoNodes   extent = "two nodes"
	allNodes   extent = "all nodes"
	oneReplica extent = "a replica"
)

// adviceCase is a test case that consists of a problem and the remedy that `baton status` recommends for it.
type adviceCase struct {
	reason api.Reason
	// next is a substring of the expected advice: the step that follow performs.
	next          string
	extents       []extent
	cause, follow func(p *testCluster, on []*machine)
}

func adviceCases() []adviceCase {
	return slices.Concat(memberCases(), networkCases(), machineCases(), binaryCases(),
		historyCases())
}

func memberCases() []adviceCase {
	recoverOnSurvivor := func(p *testCluster, lost []*machine) {
		p.form(p.processorsExcept(lost...)[0], options(lost))
	}
	addAgain := each(func(p *testCluster, m *machine) {
		p.shutDown(m)
		p.add(m)
		m.start()
	})
	return []adviceCase{
		{
			api.ReasonRemoved, "run `baton member add`",
			[]extent{oneNode},
			each(func(p *testCluster, m *machine) {
				p.retryMemberChange(adminapi.MemberRequest{Op: adminapi.MemberRemove, ID: m.id}, func() bool { return !p.isMember(m) })
			}),
			addAgain,
		},
		{
			api.ReasonReplaced, "run `baton reinit`",
			[]extent{oneNode},
			each(restoreReplacedDirectory), each((*testCluster).reinit),
		},
		{
			api.ReasonNoMajority, "Start the other nodes",
			[]extent{twoNodes},
			each(func(p *testCluster, m *machine) { p.shutDown(m) }),
			func(p *testCluster, on []*machine) { p.answering(on...) },
		},
		{
			api.ReasonNoMajority, "permanently lost",
			[]extent{twoNodes},
			func(_ *testCluster, on []*machine) { lose(on...) },
			func(p *testCluster, on []*machine) { recoverOnSurvivor(p, on); addAgain(p, on) },
		},
		{
			api.ReasonRecovering, "`baton member add",
			[]extent{twoNodes},
			func(p *testCluster, on []*machine) { lose(on...); recoverOnSurvivor(p, on) },
			addAgain,
		},
		{
			api.ReasonNoCluster, "run `baton recover start` on the machine that holds the chain",
			[]extent{twoNodes},
			func(p *testCluster, on []*machine) { lose(on...); p.answering(on...) },
			func(p *testCluster, on []*machine) { p.form(p.processorsExcept(on...)[0], options(nil)) },
		},
		{
			api.ReasonProcessorKey, "use the root key",
			[]extent{allNodes},
			func(p *testCluster, on []*machine) {
				p.loseProcessorKey(on)
				p.await("the verdict is critical without a client", func() bool {
					n := on[0].node()
					return n != nil && strings.HasPrefix(n.Cluster().Verdict.Text, "STALLED")
				})
			},
			func(p *testCluster, on []*machine) { p.rotateUntilDone(on[0], true, false) },
		},
		{
			api.ReasonChainMismatch, "install the correct file, run `baton reinit`",
			[]extent{oneNode},
			each(func(p *testCluster, m *machine) {
				other := *p.genesis
				other.Created = other.Created.Add(-time.Hour)
				p.shutDown(m)
				m.config.Genesis = &other
				p.reinit(m)
			}),
			each(func(p *testCluster, m *machine) {
				p.shutDown(m)
				m.config.Genesis = p.genesis
				p.reinit(m)
			}),
		},
	}
}

// restoreReplacedDirectory lets a node rejoin with a new data directory, and then restarts it with its previous
// directories.
func restoreReplacedDirectory(p *testCluster, m *machine) {
	p.shutDown(m)
	data := m.disk.Backup(dataDir)
	meta := m.disk.Backup(metaDir)
	p.reinit(m)
	p.await("the new directory has caught up", p.settled())
	p.await("the new directory votes", p.allHealthyVoters)
	p.shutDown(m)
	m.restore(data, meta)
	m.start()
}

func historyCases() []adviceCase {
	var backup []byte
	restore := func(p *testCluster, on []*machine) { backup = p.restoreWithoutHistory(on[0], on[1], on[2]) }
	return []adviceCase{
		{
			api.ReasonHistoryMissing, "`baton block import`",
			[]extent{allNodes},
			restore,
			func(p *testCluster, on []*machine) {
				if _, err := on[0].node().ImportHistory(p.t.Context(), bytes.NewReader(backup)); err != nil {
					p.reportProblem("import: %v", err)
				}
			},
		},
		{
			api.ReasonHistoryMissing, "`baton block accept-loss`",
			[]extent{allNodes},
			restore,
			func(p *testCluster, on []*machine) {
				if _, err := on[1].node().Admin.AcceptLoss(p.t.Context()); err != nil {
					p.reportProblem("accept the loss: %v", err)
				}
				each(func(_ *testCluster, m *machine) { m.kill(true) })(p, on)
				p.answering(on...)
				if p.waitUntil(20*time.Second, func() bool { return p.advises("accept-loss") }) {
					p.reportProblem("the warning has returned after a power cut")
				}
			},
		},
	}
}

func networkCases() []adviceCase {
	// firewall returns a step that applies change to all inbound routes of the affected machines.
	firewall := func(change func(*simulated.Route)) func(*testCluster, []*machine) {
		return each(func(p *testCluster, m *machine) {
			for _, other := range p.machines {
				p.net.Change(other.id, m.id, change)
			}
		})
	}
	const peerPort, syncPort = 7000, 7003
	closeSources := func(port uint16) func(*testCluster, *machine) {
		return func(p *testCluster, replica *machine) {
			for _, m := range p.machines {
				p.net.Change(replica.id, m.id, func(r *simulated.Route) { r.ClosedPort = port })
			}
		}
	}
	closePeerPort := func(p *testCluster, on []*machine) {
		firewall(func(r *simulated.Route) { r.ClosedPort = peerPort })(p, on)
		// the firewall does not affect open connections
		each(func(p *testCluster, m *machine) { p.restart(m) })(p, on)
	}
	return []adviceCase{
		{
			api.ReasonNoMajority, "the firewalls must allow the peer port",
			[]extent{allNodes},
			closePeerPort,
			firewall(func(r *simulated.Route) { r.ClosedPort = 0 }),
		},
		{
			api.ReasonPeerLink, "Open the peer port",
			[]extent{oneNode},
			closePeerPort,
			firewall(func(r *simulated.Route) { r.ClosedPort = 0 }),
		},
		{
			api.ReasonSlow, `set "lead": "last"`,
			[]extent{oneNode},
			firewall(func(r *simulated.Route) { r.Jitter = 200 * time.Millisecond }),
			restartWith(func(m *machine) { m.config.LeadLast = true }),
		},
		{
			api.ReasonIsolated, "the network to them",
			[]extent{oneReplica},
			each(func(p *testCluster, m *machine) { p.isolate(m, true) }),
			each(func(p *testCluster, m *machine) { p.isolate(m, false) }),
		},
		{
			api.ReasonSyncStalled, "check sync.sources",
			[]extent{oneReplica},
			each(func(p *testCluster, m *machine) {
				closeSources(syncPort)(p, m)
				p.restart(m)
				p.pay(p.leader(), 1)
			}),
			each(closeSources(0)),
		},
	}
}

func machineCases() []adviceCase {
	disks := func(f simulated.DiskFault) func(*testCluster, []*machine) {
		return each(func(_ *testCluster, m *machine) { m.disk.SetFault(f) })
	}
	repaired := disks(simulated.DiskFault{})
	// Skew each clock by a different amount, so that no majority agrees on the time.
	clocks := func(step time.Duration) func(*testCluster, []*machine) {
		return func(_ *testCluster, on []*machine) {
			for i, m := range on {
				m.moveClock(time.Duration(i+1) * step)
			}
		}
	}
	both := []extent{oneNode, allNodes}
	return []adviceCase{
		{api.ReasonDiskLow, "Free space", both, disks(simulated.DiskFault{Low: true}), repaired},
		{api.ReasonDiskFull, "Free space", both, disks(simulated.DiskFault{Full: true}), repaired},
		{
			api.ReasonDiskFailing, "Make meta_dir writable", both,
			func(p *testCluster, on []*machine) {
				for _, m := range on {
					_ = m.disk.RemoveAll(metaDir) // cannot fail
				}
				p.pay(p.leader(), 1) // make the nodes try to update their markers
			},
			each(func(_ *testCluster, m *machine) { _ = m.disk.MkdirAll(metaDir, 0) }),
		},
		{
			api.ReasonDiskSlow, "Check that disk",
			[]extent{oneNode},
			func(p *testCluster, on []*machine) {
				disks(simulated.DiskFault{Hang: true})(p, on)
				p.pay(p.leader(), 1)
			},
			repaired,
		},
		{api.ReasonReplica, "on that machine", []extent{oneReplica}, disks(simulated.DiskFault{Full: true}), repaired},
		{api.ReasonClock, "`timedatectl`", both, clocks(time.Minute), clocks(-time.Minute)},
	}
}

func binaryCases() []adviceCase {
	both := []extent{oneNode, allNodes}
	return []adviceCase{
		{
			api.ReasonCodeMissing, "Install the newer binary",
			[]extent{oneNode},
			func(p *testCluster, on []*machine) {
				restartWith(func(m *machine) { m.install(p.version(1)) })(p, p.processorsExcept(on...))
				p.await("all are ready", p.settled())
				p.propose(p.version(1).Version, true)
			},
			func(p *testCluster, on []*machine) { restartWith(func(m *machine) { m.install(p.version(1)) })(p, on) },
		},
		{
			api.ReasonBinaryMismatch, "Install the same binary everywhere", both,
			restartWith(func(m *machine) { m.setMessage("only_on_"+m.id, "") }),
			restartWith(func(m *machine) { m.apps = []chain.App{newApp(1)} }),
		},
		{
			api.ReasonApplication, "Fix what the application needs", both,
			restartWith(func(m *machine) {
				m.config.Health = func(context.Context) error { return errors.New("no licence") }
			}),
			restartWith(func(m *machine) { m.config.Health = nil }),
		},
		{
			api.ReasonNondeterminism, "fix the application",
			[]extent{allNodes},
			func(p *testCluster, _ []*machine) {
				p.installNondeterminism()
				if p.send(p.leader(), nondeterministic, time.Minute) == nil {
					p.reportProblem("the transaction is final")
				}
			},
			fixNondeterminism,
		},
		{
			api.ReasonCommitStalled, "Start the unresponsive nodes: a majority that excludes",
			[]extent{oneNode},
			stallOnInheritedBlock,
			func(p *testCluster, on []*machine) {
				p.answering(on...)
				p.pay(on[0], 1)
				fixNondeterminism(p, p.machines)
			},
		},
		{
			api.ReasonCommitStalled, "run `baton recover start` on",
			[]extent{oneNode},
			stallOnInheritedBlock,
			func(p *testCluster, on []*machine) {
				lose(on...)
				survivors := p.processorsExcept(on...)
				if !p.advises("`baton recover start` on " + survivors[0].id) {
					slices.Reverse(survivors)
				}
				p.form(survivors[0], options(on))
				p.reinit(survivors[1])
				p.add(on[0])
				on[0].start()
				p.pay(survivors[0], 1)
				fixNondeterminism(p, p.machines)
			},
		},
	}
}

// nondeterministic is a message whose result differs between machines once installNondeterminism has been called.
const nondeterministic = `{"type":"whoami"}`

// installNondeterminism restarts all nodes with a non-deterministic message handler, which writes the machine's ID to
// the state.
func (p *testCluster) installNondeterminism() {
	restartWith(func(m *machine) { m.setMessage("whoami", m.id) })(p, p.machines)
	p.await("all are ready", p.settled())
}

// fixNondeterminism rolls out a corrected handler. It starts with any node that has diverged, because that node does
// not count as a spare voter until its restart, and `check --stop` names it as the obstacle.
func fixNondeterminism(p *testCluster, on []*machine) {
	var diverged, others []*machine
	for _, m := range on {
		view := m.node().Cluster()
		if self, _ := health.FindMember(&view, m.id); self.Diverged {
			diverged = append(diverged, m)
		} else {
			others = append(others, m)
		}
	}
	restartWith(func(m *machine) { m.setMessage("whoami", "nobody") })(p, append(diverged, others...))
}

// setMessage replaces the machine's application with a variant that has one extra message type, which writes value to
// the state.
func (m *machine) setMessage(name, value string) {
	a := newApp(1)
	a.Handlers = append(a.Handlers, chain.On(name, func(ctx *chain.Context, _ struct{}) error {
		return ctx.Set([]byte(name), []byte(value))
	}))
	m.apps = []chain.App{a}
}

// stallOnInheritedBlock stalls the chain. With one node stopped, the leader proposes a block that the remaining
// follower cannot reproduce, and then crashes. After its restart, the leader cannot tell whether that block was
// committed, so it may not drop the block.
func stallOnInheritedBlock(p *testCluster, on []*machine) {
	p.installNondeterminism()
	p.shutDown(on[0])
	running := p.processorsExcept(on...)
	p.pay(running[0], 1)
	leader := p.leader()
	// Wait long enough for the block to become durable. It can never become final.
	_ = p.send(leader, nondeterministic, 100*time.Millisecond)
	leader.kill(false)
	leader.start()
}

// each returns a step that calls do for each affected machine in turn.
func each(do func(*testCluster, *machine)) func(*testCluster, []*machine) {
	return func(p *testCluster, on []*machine) {
		for _, m := range on {
			do(p, m)
		}
	}
}

// restartWith returns a step that performs a rolling restart, applying change to each machine while it is down. As the
// guides recommend, it stops a node only once `check --stop` allows it.
func restartWith(change func(*machine)) func(*testCluster, []*machine) {
	return each(func(p *testCluster, m *machine) {
		p.await("check --stop allows "+m.id, func() bool { return m.mayStop() == nil })
		p.shutDown(m)
		change(m)
		p.answering(m)
	})
}

// mayStop runs `check --stop` on a machine.
func (m *machine) mayStop() error {
	for _, a := range m.node().Admin.Inspect(context.Background(), adminapi.TopicCluster) {
		var c api.Cluster
		if a.ID == m.id && json.Unmarshal(a.Result, &c) == nil {
			return health.CheckStop(&c, m.id)
		}
	}
	return errors.New("no answer")
}

// has reports whether the machine's node or replica currently reports a health problem with the given reason.
func (m *machine) has(reason api.Reason) bool {
	s := m.server()
	if s == nil {
		return false
	}
	_, found := health.FindProblem(s.Status().Problems, reason)
	return found
}

// verdicts returns the verdict that `baton status` would print on each running machine.
func (p *testCluster) verdicts() (all []api.Verdict) {
	for _, m := range p.all() {
		if s, runs := m.server().(interface{ Cluster() api.Cluster }); runs {
			all = append(all, s.Cluster().Verdict)
		}
	}
	return all
}

// advises reports whether the "Next" line of `baton status` contains text on any machine.
func (p *testCluster) advises(text string) bool {
	return slices.ContainsFunc(p.verdicts(), func(v api.Verdict) bool { return strings.Contains(v.Next, text) })
}

func TestFollowTheAdvice(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, tr := range adviceCases() {
		for _, where := range tr.extents {
			t.Run(string(tr.reason)+"/"+string(where), func(t *testing.T) {
				plan := &Plan{Nodes: 3}
				if where == oneReplica {
					plan.Replicas = 1
				}
				problems := problemsWith(t, plan, func(p *testCluster, a, b, c *machine) {
					on := map[extent][]*machine{
						oneNode: {c}, twoNodes: {a, b}, allNodes: {a, b, c}, oneReplica: p.replicas,
					}
					p.followAdvice(tr, on[where])
				})
				if problems != "" {
					t.Error(problems)
				}
			})
		}
	}
}

func (p *testCluster) followAdvice(tr adviceCase, on []*machine) {
	tr.cause(p, on)
	advised := func() bool {
		return slices.ContainsFunc(p.all(), func(m *machine) bool { return m.has(tr.reason) }) && p.advises(tr.next)
	}
	if !p.waitUntil(recoveryLimit, advised) {
		p.reportProblem("no node reports %s with the advice %q: %+v", tr.reason, tr.next, p.verdicts())
		return
	}
	tr.follow(p, on)
	healthy := func() bool {
		all := p.verdicts()
		return len(all) == len(p.all()) &&
			!slices.ContainsFunc(all, func(v api.Verdict) bool { return !strings.HasPrefix(v.Text, "OK: 3 of 3") }) &&
			!p.advises(tr.next)
	}
	if !p.waitUntil(2*recoveryLimit, healthy) {
		p.reportProblem("the advice has not helped: %+v", p.verdicts())
		return
	}
	p.pay(p.machines[0], 1)
	p.await("all have the payment", p.settled())
}

// TestEveryAdviceIsFollowed checks that every health reason either has a case in troubles or is listed here as an
// exception.
func TestEveryAdviceIsFollowed(t *testing.T) {
	exceptions := []api.Reason{
		// These faults need more than this simulator provides, so the tests of the commands and the modules cover them.
		api.ReasonLargePackets, api.ReasonClusterMismatch, api.ReasonCorrupt, api.ReasonHandler, api.ReasonScheduled,
		api.ReasonCrashed, api.ReasonKilled, api.ReasonQuery, api.ReasonIndex, api.ReasonWebhook, api.ReasonCertificate,
		api.ReasonBackup, api.ReasonCannotRestart,
		// The lab scenario "replicas" follows this advice.
		api.ReasonForked,
		// The upgrade tests in node/apptest follow this advice.
		api.ReasonMigration, api.ReasonUpgrade,
		// For these reasons, the advice is only to look somewhere, to wait, or to do what the service manager does
		// anyway.
		api.ReasonUnresponsive, api.ReasonNoLeader, api.ReasonBehind, api.ReasonIndexBehind, api.ReasonBridge,
	}
	for _, reason := range health.Reasons() {
		followed := slices.ContainsFunc(adviceCases(), func(tr adviceCase) bool { return tr.reason == reason })
		if !followed && !slices.Contains(exceptions, reason) {
			t.Errorf("no test follows the advice for %s: add a case to troubles", reason)
		}
	}
}
