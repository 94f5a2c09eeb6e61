package core_test

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// tickUntilDue checks that ticks have no effect during the interval that [core.Core.NextTick] returns. It ticks once
// more at the end of the interval, and returns its length.
func (s *soloCore) tickUntilDue() time.Duration {
	s.t.Helper()
	s.take()
	quiet, sent, events := s.c.NextTick(s.now()), len(s.sent), len(s.evs)
	if hb := core.DefaultTiming(1).Heartbeat; quiet < 0 || quiet > hb {
		s.t.Fatalf("NextTick returned %v, and a heartbeat is %v", quiet, hb)
	}
	for range 4 {
		if quiet > 4 {
			s.tick(quiet/4 - 1)
		}
	}
	if len(s.sent) != sent || len(s.evs) != events {
		s.t.Fatalf("a tick within the %v of NextTick did something: %d messages, %d events", quiet, len(s.sent)-sent,
			len(s.evs)-events)
	}
	s.tick(quiet - 4*max(quiet/4-1, 0))
	return quiet
}

// On a leader, [core.Core.NextTick] returns the time until the next heartbeat or the quorum timeout, so that a leader
// that has lost its quorum steps down on time.
func TestLeaderNextTick(t *testing.T) {
	s := newSolo(t, "123", nil)
	s.lead()
	tm := core.DefaultTiming(1)
	beats := s.got(core.MsgHB)
	for range 20 {
		for _, m := range beats {
			if m.To == "2" {
				s.must(s.step("2", core.Message{
					Type: core.MsgHBAck, Header: core.Header{Term: m.Term}, Seq: m.Seq,
					CfgVersion: s.cfg.Version,
				}))
			}
		}
		if quiet := s.tickUntilDue(); quiet == 0 {
			t.Fatal("NextTick always returned 0")
		}
		if beats = s.got(core.MsgHB); len(beats) == 0 {
			t.Fatal("no heartbeat at the end of NextTick")
		}
	}
	// Now no voter responds.
	begun := s.at
	for s.c.Status().Role == core.RoleLeader {
		if s.tickUntilDue() == 0 {
			s.tick(time.Microsecond)
		}
		if s.at-begun > 2*tm.MinElection {
			t.Fatal("leads forever")
		}
	}
	if over := s.at - begun - tm.QuorumTimeout(); over > tm.Heartbeat/4 {
		t.Errorf("stepped down %v after its quorum had ended", over)
	}
}

// On a follower, ticking only when [core.Core.NextTick] asks for it starts the campaign exactly at the election
// timeout.
func TestFollowerNextTick(t *testing.T) {
	s := newSolo(t, "123", nil)
	s.tick(0)
	s.must(s.step("2", core.Message{Type: core.MsgHB, Header: core.Header{Term: 3}, Seq: 1, Cfg: &s.cfg}))
	s.durable(s.seq)
	if s.c.Status().Leader != "2" {
		t.Fatalf("%+v", s.c.Status())
	}
	begun := s.at
	for s.c.Status().Role == core.RoleFollower {
		if s.tickUntilDue() == 0 {
			s.tick(time.Microsecond)
		}
		if s.at-begun > time.Second {
			t.Fatal("follows forever")
		}
	}
	// The election timeout is not random in these tests.
	if took, want := s.at-begun, core.DefaultTiming(1).MinElection; took < want || took > want+time.Millisecond {
		t.Errorf("campaigned after %v, the election timeout is %v", took, want)
	}
}
