package core_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

var (
	otherInc     = core.Inc{0xff}
	otherCluster = core.ClusterID{0xff}
	minElection  = core.DefaultTiming(1).MinElection
)

// flaw changes one property of a valid message, or of the core that is about to receive the message.
type flaw func(s *soloCore, m *core.Message)

// checkFlaws verifies that a core accepts the message that prepare returns, and refuses the message with any one of
// the flaws. Each case starts with a new core.
func checkFlaws(t *testing.T, create func(*testing.T) *soloCore, prepare func(*soloCore) core.Message,
	accepts func(*soloCore, core.Message) bool, flaws map[string]flaw,
) {
	t.Helper()
	if s := create(t); !accepts(s, prepare(s)) {
		t.Fatal("the valid message was refused")
	}
	for name, apply := range flaws {
		s := create(t)
		m := prepare(s)
		apply(s, &m)
		if accepts(s, m) {
			t.Errorf("%s: the message was accepted", name)
		}
	}
}

func notDropped(s *soloCore, m core.Message) bool { return s.deliver(m) == nil }

func entersCluster(s *soloCore, m core.Message) bool {
	return notDropped(s, m) && s.c.Status().Cfg.Version.Ver > 0
}

func sentBy(id string) flaw { return func(s *soloCore, m *core.Message) { *m = s.from(id, *m) } }

func fromOtherInc(_ *soloCore, m *core.Message)      { m.Inc = otherInc }
func fromOtherCluster(_ *soloCore, m *core.Message)  { m.ClusterID = otherCluster }
func fromClone(_ *soloCore, m *core.Message)         { m.Session++ }
func withoutInc(_ *soloCore, m *core.Message)        { m.Inc = core.Inc{} }
func withOtherSeq(_ *soloCore, m *core.Message)      { m.Seq++ }
func withoutPermission(s *soloCore, _ *core.Message) { s.c.PermitBootstrap(false) }

// fromStranger uses the zero incarnation, which equals the result of looking up an unknown member.
func fromStranger(_ *soloCore, m *core.Message) { m.From, m.Inc = "9", core.Inc{} }

func besideOtherCluster(s *soloCore, _ *core.Message) {
	_ = s.deliver(core.Message{Type: core.MsgTerm, Header: core.Header{From: "9", To: "1", ClusterID: otherCluster}})
}

// afterReplacing makes the core adopt a configuration in which the member id has the incarnation inc.
func afterReplacing(id core.NodeID, inc core.Inc) flaw {
	return func(s *soloCore, _ *core.Message) {
		cfg := s.c.Status().Cfg
		cfg.Version.Ver++
		cfg.Members = slices.Clone(cfg.Members)
		cfg.Members[slices.IndexFunc(cfg.Members, func(m core.Member) bool { return m.ID == id })].Inc = inc
		s.must(s.step("4", core.Message{Type: core.MsgTerm, Header: term(s.c.Status().Term), Cfg: &cfg}))
	}
}

func statementOf(h core.Header) *core.Statement {
	return &core.Statement{
		HighWaterMark: core.HighWaterMark{ID: h.From, Inc: h.Inc, Boot: h.Boot, Session: h.Session, Term: h.Term},
		Sig:           []byte("verified by the driver"),
	}
}

func noticeOf(h core.Header) *core.ExitNotice {
	return &core.ExitNotice{ID: h.From, Inc: h.Inc, Boot: h.Boot, Session: h.Session, Sig: []byte("verified by the driver")}
}

func (s *soloCore) emitted(kind core.EventKind) bool {
	return slices.ContainsFunc(s.evs, func(e core.Event) bool { return e.Kind == kind })
}

// restartedSolo returns a member that has just started. Nodes 1 to 3 are voters, 4 is a learner, 5 may join, and 6 has
// been removed.
func restartedSolo(t *testing.T) *soloCore {
	t.Helper()
	return newSolo(t, "1234", nil, func(o *core.Options) {
		o.State.Cfg.Members[3].Voter = false
		o.State.Cfg.Admissions = []core.Admission{{ID: "6", State: core.AdmissionRemoved}}
		o.Peers = []core.Peer{{ID: "2"}, {ID: "4"}, {ID: "5"}, {ID: "6"}}
		o.Membership = &core.Membership{}
		o.Sign = func(core.HighWaterMark) []byte { return []byte("signature") }
		var calls int64
		o.Rand = func(n int64) int64 { calls++; return calls % n } // so that join tokens differ
	})
}

// followerSolo returns a [restartedSolo] that has passed its startup check, and follows node 2 in term 1.
func followerSolo(t *testing.T) *soloCore {
	t.Helper()
	s := restartedSolo(t)
	for _, id := range []string{"2", "3", "4"} {
		s.must(s.step(id, core.Message{Type: core.MsgPong, Seq: s.c.Header("").Session}))
	}
	s.must(s.step("2", core.Message{Type: core.MsgHB, Header: term(1)}))
	s.durable(s.seq)
	return s
}

// leaderSolo returns a [followerSolo] that has become the leader of term 2.
func leaderSolo(t *testing.T) *soloCore {
	t.Helper()
	s := followerSolo(t)
	s.tick(minElection)
	s.lead()
	return s
}

// nextAck waits for the leader's next heartbeat, and returns node 2's acknowledgement.
func (s *soloCore) nextAck() core.Message {
	s.tick(core.DefaultTiming(1).Heartbeat)
	heartbeats := s.got(core.MsgHB)
	return s.from("2", core.Message{
		Type: core.MsgHBAck, Header: term(2), Seq: heartbeats[len(heartbeats)-1].Seq, CfgVersion: s.c.Status().Cfg.Version,
	})
}

// emptySolo returns a constructor for a node without a configuration that has finished looking for a cluster. The
// smallest id in peers proposes the bootstrap.
func emptySolo(peers string) func(*testing.T) *soloCore {
	return func(t *testing.T) *soloCore {
		t.Helper()
		s := newSolo(t, peers, nil, func(o *core.Options) {
			o.State.Cfg, o.State.ClusterID = core.Configuration{}, core.ClusterID{}
			o.Membership, o.Expect = &core.Membership{}, len(peers)
			for _, id := range peers {
				o.Peers = append(o.Peers, core.Peer{ID: core.NodeID(id)})
			}
		})
		s.tick(0)
		s.tick(minElection)
		return s
	}
}

// fromLeader prepares a message from the leader of a [followerSolo].
func fromLeader(typ core.MessageType) func(*soloCore) core.Message {
	return func(s *soloCore) core.Message {
		return s.from("2", core.Message{Type: typ, Header: term(1), OK: true})
	}
}

// staleClaim returns a message which proves that another process has used the core's boot number.
func staleClaim(s *soloCore) core.Message {
	clone := s.c.Header("")
	clone.Session++
	return s.from("2", core.Message{Type: core.MsgStale, Statement: statementOf(clone)})
}

func TestSenderIdentity(t *testing.T) {
	flaws := map[string]flaw{
		"own id":            sentBy("1"),
		"other cluster":     fromOtherCluster,
		"other incarnation": fromOtherInc,
		"stranger":          fromStranger,
		"clone":             fromClone,
		"other receiver":    func(_ *soloCore, m *core.Message) { m.To = "3" },
		"old term":          func(_ *soloCore, m *core.Message) { m.Term-- },
		"stale receiver":    func(s *soloCore, _ *core.Message) { s.must(s.deliver(staleClaim(s))) },
		"exited process": func(s *soloCore, m *core.Message) {
			s.must(s.step("2", core.Message{Type: core.MsgExitNotice, ExitNotice: noticeOf(m.Header)}))
		},
		"process that has lost a term before": func(s *soloCore, m *core.Message) {
			m.Boot++
			earlier := *m
			earlier.Term--
			_ = s.deliver(earlier)
		},
	}
	admits := func(s *soloCore, m core.Message) bool { return s.c.Admit(s.now(), m.Header, false) }
	checkFlaws(t, followerSolo, fromLeader(core.MsgTerm), notDropped, flaws)
	checkFlaws(t, followerSolo, fromLeader(core.MsgTerm), admits, flaws)
}

func TestLeaderIdentity(t *testing.T) {
	flaws := map[string]flaw{"second leader": sentBy("3"), "replaced receiver": afterReplacing("1", otherInc)}
	admits := func(s *soloCore, m core.Message) bool { return s.c.Admit(s.now(), m.Header, true) }
	checkFlaws(t, followerSolo, fromLeader(core.MsgHB), admits, flaws)
	checkFlaws(t, followerSolo, fromLeader(core.MsgHB), notDropped, flaws)
	checkFlaws(t, followerSolo, fromLeader(core.MsgTimeoutNow), notDropped, flaws)
	checkFlaws(t, followerSolo, fromLeader(core.MsgLeaveResp), notDropped, flaws)

	suspects := func(s *soloCore, m core.Message) bool {
		s.c.Suspect(s.now(), m.From)
		s.take()
		return s.emitted(core.EventSuspected)
	}
	checkFlaws(t, followerSolo, fromLeader(core.MsgHB), suspects, flaws)
}

func TestVoterIdentity(t *testing.T) {
	learner := map[string]flaw{"learner": sentBy("4")}
	becomes := func(role core.Role) func(*soloCore, core.Message) bool {
		return func(s *soloCore, m core.Message) bool { return notDropped(s, m) && s.c.Status().Role == role }
	}
	preVote := func(s *soloCore) core.Message {
		s.tick(2 * minElection)
		return s.from("2", core.Message{
			Type: core.MsgPreVoteResp, Header: term(1), NextTerm: 2, Seq: s.got(core.MsgPreVote)[0].Seq, OK: true,
		})
	}
	checkFlaws(t, followerSolo, preVote, becomes(core.RoleCandidate), learner)

	vote := func(s *soloCore) core.Message {
		s.must(s.deliver(preVote(s)))
		s.durable(s.seq)
		return s.from("2", core.Message{Type: core.MsgVoteResp, Header: term(2), OK: true})
	}
	checkFlaws(t, followerSolo, vote, becomes(core.RoleLeader), learner)

	grantsLease := func(s *soloCore, m core.Message) bool { return notDropped(s, m) && s.c.Status().Lease.Valid }
	checkFlaws(t, leaderSolo, (*soloCore).nextAck, grantsLease, learner)

	transfers := func(s *soloCore, m core.Message) bool {
		return notDropped(s, m) && s.c.Transfer(s.now(), m.From) == nil
	}
	checkFlaws(t, leaderSolo, (*soloCore).nextAck, transfers, learner)

	campaigns := func(s *soloCore, _ core.Message) bool {
		s.tick(2 * minElection)
		return s.c.Status().Role == core.RolePreCandidate
	}
	checkFlaws(t, followerSolo, fromLeader(core.MsgHB), campaigns, map[string]flaw{"replaced": afterReplacing("1", otherInc)})
}

// Only the leader of a term creates that term's configurations (I11).
func TestConfigurationIdentity(t *testing.T) {
	newer := func(s *soloCore) core.Message {
		cfg := s.c.Status().Cfg
		cfg.Version = core.ConfigVersion{CTerm: 3, Ver: 2}
		return s.from("2", core.Message{Type: core.MsgJoinResp, Header: term(2), Cfg: &cfg})
	}
	adopts := func(s *soloCore, m core.Message) bool {
		return notDropped(s, m) && s.c.Status().Cfg.Version == m.Cfg.Version
	}
	checkFlaws(t, leaderSolo, newer, adopts, map[string]flaw{
		"other cluster":     fromOtherCluster,
		"leader's own term": func(_ *soloCore, m *core.Message) { m.Cfg.Version.CTerm = 2 },
		"clone": func(_ *soloCore, m *core.Message) {
			m.Session++
			m.Statement = statementOf(m.Header)
		},
	})

	// A statement that accompanies a configuration is recorded only if it comes from the member.
	restarted := func(s *soloCore) core.Message {
		m := newer(s)
		m.Boot++
		return m
	}
	records := func(s *soloCore, m core.Message) bool {
		m.Statement = statementOf(m.Header)
		_ = s.deliver(m)
		m.Boot--
		return s.c.ProvenStaleReason(statementOf(m.Header).HighWaterMark) != ""
	}
	checkFlaws(t, leaderSolo, restarted, records, map[string]flaw{
		"other cluster": fromOtherCluster, "other incarnation": fromOtherInc,
	})
}

func TestExitNoticeIdentity(t *testing.T) {
	leaderExit := func(s *soloCore) core.Message {
		m := fromLeader(core.MsgExitNotice)(s)
		m.ExitNotice = noticeOf(m.Header)
		return m
	}
	ownExit := func(s *soloCore) core.Message {
		return s.from("2", core.Message{Type: core.MsgExitNotice, ExitNotice: noticeOf(s.c.Header(""))})
	}
	flaws := map[string]flaw{
		"other incarnation": func(_ *soloCore, m *core.Message) { m.ExitNotice.Inc = otherInc },
		"other session":     func(_ *soloCore, m *core.Message) { m.ExitNotice.Session++ },
	}
	checkFlaws(t, followerSolo, leaderExit, notDropped, flaws)
	checkFlaws(t, followerSolo, ownExit, notDropped, flaws)

	endsStickiness := func(s *soloCore, m core.Message) bool {
		s.must(s.deliver(m))
		s.must(s.step("4", core.Message{Type: core.MsgPreVote, Header: term(1), NextTerm: 2, Cfg: new(s.c.Status().Cfg)}))
		return !s.emitted(core.EventVoteRefused)
	}
	checkFlaws(t, followerSolo, leaderExit, endsStickiness, map[string]flaw{
		"later boot": func(_ *soloCore, m *core.Message) { m.ExitNotice.Boot++ },
		"other member": func(s *soloCore, m *core.Message) {
			m.ExitNotice.ID = "3"
			afterReplacing("3", m.ExitNotice.Inc)(s, m)
		},
		"leader's next incarnation": func(s *soloCore, m *core.Message) {
			m.ExitNotice.Inc = otherInc
			afterReplacing("2", otherInc)(s, m)
		},
	})

	// A notice silences only the process that it names.
	silences := func(s *soloCore, m core.Message) bool {
		s.must(s.deliver(leaderExit(s)))
		return !notDropped(s, m)
	}
	checkFlaws(t, followerSolo, fromLeader(core.MsgHB), silences, map[string]flaw{
		"later boot": func(_ *soloCore, m *core.Message) { m.Boot++ },
	})
}

// A restarted member must still have everything that its previous process has reported (R3).
func TestStatementIdentity(t *testing.T) {
	afterRestart := func(s *soloCore) core.Message {
		m := fromLeader(core.MsgPing)(s)
		m.Statement = statementOf(m.Header)
		m.Statement.Cfg, m.Statement.Pos = s.cfg.Version, core.Position{Height: 10}
		s.must(s.deliver(m))
		m.Boot++
		m.Statement.Boot++
		return m
	}
	lostBlock := func(_ *soloCore, m *core.Message) { m.Statement.Pos.Height-- }
	lostConfig := func(_ *soloCore, m *core.Message) { m.Statement.Cfg.Ver-- }
	checkFlaws(t, followerSolo, afterRestart, notDropped, map[string]flaw{
		"other node":         func(_ *soloCore, m *core.Message) { m.Statement.ID = "3" },
		"other incarnation":  func(_ *soloCore, m *core.Message) { m.Statement.Inc = otherInc },
		"other process":      func(_ *soloCore, m *core.Message) { m.Statement.Boot++ },
		"lost term":          func(_ *soloCore, m *core.Message) { m.Statement.Term-- },
		"lost configuration": lostConfig,
		"lost block":         lostBlock,
	})

	countsBlockAck := func(s *soloCore, m core.Message) bool { return s.c.Acknowledged(m.Header, m.Statement.Pos) }
	checkFlaws(t, followerSolo, afterRestart, countsBlockAck, map[string]flaw{"lost block": lostBlock})

	countsHeartbeatAck := func(s *soloCore, m core.Message) bool {
		return notDropped(s, core.Message{Type: core.MsgHBAck, Header: m.Header, CfgVersion: m.Statement.Cfg})
	}
	checkFlaws(t, followerSolo, afterRestart, countsHeartbeatAck, map[string]flaw{"lost configuration": lostConfig})

	stores := func(s *soloCore, m core.Message) bool {
		cfg := s.c.Status().Cfg
		cfg.Version.Ver++
		cfg.Members = slices.Clone(cfg.Members)
		cfg.Members[1].Inc = m.Inc
		s.must(s.c.Step(s.now(), s.from("3", core.Message{Type: core.MsgTerm, Header: term(1), Cfg: &cfg})))
		return len(s.c.Ready().HardState.Statements) > 0
	}
	checkFlaws(t, followerSolo, afterRestart, stores, map[string]flaw{"replaced member": fromOtherInc})
}

func TestEvidenceIdentity(t *testing.T) {
	checkFlaws(t, followerSolo, staleClaim, notDropped, map[string]flaw{
		"unsigned statement": func(_ *soloCore, m *core.Message) { m.Statement.Sig = nil },
		"other node":         func(_ *soloCore, m *core.Message) { m.Statement.ID = "2" },
		"other incarnation":  func(_ *soloCore, m *core.Message) { m.Statement.Inc = otherInc },
	})
	laterExit := func(s *soloCore) core.Message {
		later := s.c.Header("")
		later.Boot++
		return s.from("2", core.Message{Type: core.MsgStale, ExitNotice: noticeOf(later)})
	}
	checkFlaws(t, followerSolo, laterExit, notDropped, map[string]flaw{
		"unsigned notice": func(_ *soloCore, m *core.Message) { m.ExitNotice.Sig = nil },
	})
}

func TestStartupCheckIdentity(t *testing.T) {
	response := func(typ core.MessageType) func(*soloCore) core.Message {
		return func(s *soloCore) core.Message {
			return s.from("2", core.Message{Type: typ, Seq: s.c.Header("").Session})
		}
	}
	passes := func(s *soloCore, m core.Message) bool {
		_ = s.deliver(m)
		s.tick(minElection)
		return !s.c.Status().CheckingDir
	}
	flaws := map[string]flaw{"other process": withOtherSeq, "other incarnation": fromOtherInc, "stranger": fromStranger}
	checkFlaws(t, restartedSolo, response(core.MsgPong), passes, flaws)
	checkFlaws(t, restartedSolo, response(core.MsgStale), notDropped, flaws)
}

func TestJoinIdentity(t *testing.T) {
	request := func(id string) func(*soloCore) core.Message {
		return func(s *soloCore) core.Message {
			return s.from(id, core.Message{Type: core.MsgJoin, Header: term(2), Addr: "new:1"})
		}
	}
	getsToken := func(s *soloCore, m core.Message) bool { return notDropped(s, m) && s.got(core.MsgJoinResp)[0].Seq != 0 }
	checkFlaws(t, leaderSolo, request("5"), getsToken, map[string]flaw{
		"removed": sentBy("6"), "not a peer": sentBy("9"), "other cluster": fromOtherCluster, "no incarnation": withoutInc,
	})
	checkFlaws(t, leaderSolo, request("2"), getsToken, map[string]flaw{"replaced": fromOtherInc, "clone": fromClone})

	redirects := func(s *soloCore, m core.Message) bool {
		return notDropped(s, m) && s.c.AnnouncedAddr(core.Message{Type: core.MsgHB, Header: s.c.Header(m.From)}) != ""
	}
	checkFlaws(t, leaderSolo, request("2"), redirects, map[string]flaw{"other incarnation": fromOtherInc})

	// The learner returns with a new disk, and echoes the leader's token.
	confirmation := func(s *soloCore) core.Message {
		m := request("4")(s)
		m.Inc = core.Inc{'n'}
		s.must(s.deliver(m))
		m.Seq = s.got(core.MsgJoinResp)[0].Seq
		return m
	}
	joins := func(s *soloCore, m core.Message) bool {
		s.must(s.deliver(m))
		for end := s.at + 5*minElection; s.at < end; {
			s.must(s.deliver(s.nextAck()))
		}
		member, _ := s.c.Status().Cfg.Member(m.From)
		return member.Inc != core.Inc{'4'}
	}
	checkFlaws(t, leaderSolo, confirmation, joins, map[string]flaw{
		"other token":       withOtherSeq,
		"other incarnation": fromOtherInc,
		"other address":     func(_ *soloCore, m *core.Message) { m.Addr = "other:1" },
	})
}

func TestChangeIdentity(t *testing.T) {
	s := leaderSolo(t)
	s.must(s.deliver(s.nextAck()))
	for _, c := range []struct {
		kind core.ChangeKind
		inc  core.Inc
		want error
	}{
		{core.ChangeAdd, otherInc, core.ErrStillVoter},
		{core.ChangeDemote, otherInc, core.ErrNotMember},
		{core.ChangeDemote, core.Inc{'3'}, nil},
	} {
		change := core.Change{Kind: c.kind, Member: core.Member{ID: "3", Inc: c.inc, Addr: "three:1"}}
		if err := s.c.Reconfigure(s.now(), change); !errors.Is(err, c.want) {
			t.Errorf("%v of incarnation %v: %v, want %v", c.kind, c.inc, err, c.want)
		}
	}
}

// A command that the application issued in an earlier term does not affect the current term.
func TestCommandIdentity(t *testing.T) {
	hook := &core.BasicHook{}
	s := newSolo(t, "123", hook)
	s.lead()
	for commandTerm, want := range []core.Role{core.RoleLeader, core.RoleFollower} {
		hook.Command(core.Command{Kind: core.CmdStepDown, Term: core.Term(commandTerm)})
		s.tick(time.Millisecond)
		if got := s.c.Status().Role; got != want {
			t.Errorf("after a command from term %d, the node is a %v, want %v", commandTerm, got, want)
		}
	}
}

func TestBootstrapProposerIdentity(t *testing.T) {
	info := func(s *soloCore) core.Message { return s.from("2", core.Message{Type: core.MsgBootInfo, Seq: 1}) }
	checkFlaws(t, emptySolo("12"), info, notDropped, map[string]flaw{
		"not a peer":       sentBy("9"),
		"no incarnation":   withoutInc,
		"no permission":    withoutPermission,
		"existing cluster": besideOtherCluster,
	})

	promise := func(s *soloCore) core.Message {
		s.must(s.deliver(info(s)))
		s.durable(s.seq)
		proposal := s.got(core.MsgBootPropose)[0]
		return s.from("2", core.Message{Type: core.MsgBootPromise, Promise: proposal.Cfg.Hash(), Attachment: proposal.Attachment})
	}
	checkFlaws(t, emptySolo("12"), promise, entersCluster, map[string]flaw{
		"stranger":          fromStranger,
		"other incarnation": fromOtherInc,
		"no permission":     withoutPermission,
		"other hash":        func(_ *soloCore, m *core.Message) { m.Promise = otherCluster },
		"other number":      func(_ *soloCore, m *core.Message) { m.Attachment[0]++ },
		"superseded": func(s *soloCore, _ *core.Message) {
			moved := info(s)
			moved.Addr = "moved:1"
			s.must(s.deliver(moved))
		},
	})

	// A single node needs only its own promise, but may discover a cluster while it writes that promise.
	bootstraps := func(s *soloCore, _ core.Message) bool {
		s.durable(s.seq)
		return s.emitted(core.EventBootstrapped)
	}
	checkFlaws(t, emptySolo("1"), info, bootstraps, map[string]flaw{"existing cluster": besideOtherCluster})

	// A proposer that has discovered a cluster does not even write a promise.
	promises := func(s *soloCore, _ core.Message) bool {
		s.tick(0)
		s.tick(minElection)
		return s.seq > 0
	}
	listening := func(t *testing.T) *soloCore {
		t.Helper()
		return newSolo(t, "1", nil, func(o *core.Options) {
			o.State.Cfg, o.Peers, o.Expect = core.Configuration{}, []core.Peer{{ID: "1"}}, 1
		})
	}
	checkFlaws(t, listening, info, promises, map[string]flaw{"existing cluster": besideOtherCluster})
}

func TestBootstrapMemberIdentity(t *testing.T) {
	create := emptySolo("012")
	listsOtherInc := func(_ *soloCore, m *core.Message) { m.Cfg.Members[1].Inc = otherInc }
	probe := func(s *soloCore) core.Message { return s.from("0", core.Message{Type: core.MsgBootProbe}) }
	checkFlaws(t, create, probe, notDropped, map[string]flaw{
		"not the proposer":                  sentBy("2"),
		"receiver is not an initial member": func(s *soloCore, _ *core.Message) { *s = *emptySolo("023")(t) },
	})

	proposal := func(s *soloCore) core.Message {
		s.must(s.deliver(probe(s)))
		return s.from("0", core.Message{Type: core.MsgBootPropose, Cfg: &s.cfg, Seq: s.got(core.MsgBootInfo)[0].Seq})
	}
	checkFlaws(t, create, proposal, notDropped, map[string]flaw{
		"not the proposer":  sentBy("2"),
		"other incarnation": listsOtherInc,
		"other member":      func(_ *soloCore, m *core.Message) { m.Cfg.Members[2].ID = "9" },
		"learner":           func(_ *soloCore, m *core.Message) { m.Cfg.Members[2].Voter = false },
	})

	firstConfig := func(s *soloCore) core.Message {
		m := s.from("0", core.Message{Type: core.MsgTerm, Header: term(1), Cfg: &s.cfg})
		m.ClusterID = s.cfg.Hash()
		return m
	}
	promised := func(s *soloCore) core.Message {
		s.must(s.deliver(proposal(s)))
		return firstConfig(s)
	}
	checkFlaws(t, create, promised, entersCluster, map[string]flaw{
		"other cluster": fromOtherCluster, "other incarnation": listsOtherInc, "existing cluster": besideOtherCluster,
	})

	// Without a promise, a node enters a cluster only if a leader has added the node as a learner.
	invitation := func(s *soloCore) core.Message {
		s.cfg.Version.CTerm, s.cfg.Members[1].Voter = 1, false
		return firstConfig(s)
	}
	checkFlaws(t, create, invitation, entersCluster, map[string]flaw{
		"other incarnation": listsOtherInc,
		"voter":             func(_ *soloCore, m *core.Message) { m.Cfg.Members[1].Voter = true },
		"no leader":         func(_ *soloCore, m *core.Message) { m.Cfg.Version.CTerm = 0 },
		"no cluster":        func(_ *soloCore, m *core.Message) { m.ClusterID = core.ClusterID{} },
	})

	// A node that is listed as a voter without having promised must have lost its promise.
	s := create(t)
	if entersCluster(s, firstConfig(s)) || !s.emitted(core.EventAlarm) {
		t.Error("a configuration that the node has not promised was adopted, or raised no alarm")
	}

	// A node keeps asking to join until the configuration lists its own incarnation.
	listed := func(s *soloCore) core.Message {
		s.got(core.MsgJoin)
		return s.from("0", core.Message{Type: core.MsgJoinResp, Cfg: &s.cfg, Seq: 1})
	}
	stopsAsking := func(s *soloCore, m core.Message) bool { return notDropped(s, m) && len(s.got(core.MsgJoin)) == 0 }
	checkFlaws(t, create, listed, stopsAsking, map[string]flaw{"other incarnation": listsOtherInc})
}
