package driver

import (
	"bytes"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// campaignsDuringReplay delivers one heartbeat from the leader to a follower in a cluster of three voters. Then the
// leader stops, and an attacker keeps replaying that heartbeat. It reports whether the follower campaigns.
func campaignsDuringReplay(t *testing.T, follower *peerSessions) bool {
	t.Helper()
	leader := keyedSessions(t, "a", testPeerKey)
	var members []core.Member
	for _, id := range []core.NodeID{"a", "b", "c"} {
		members = append(members, core.Member{ID: id, Inc: core.Inc{id[0]}, Voter: true})
	}
	cfg, tm, at := core.NewConfig(core.ConfigVersion{Ver: 1}, members), core.DefaultTiming(1), time.Duration(0)
	now := func() core.Instant { return core.Instant{Mono: int64(at), Boot: int64(at), Real: int64(at)} }
	c, err := core.New(core.Options{
		State:   core.HardState{ID: "b", Inc: core.Inc{'b'}, Boot: 1, Cfg: cfg, ClusterID: cfg.Hash()},
		Session: 1, Timing: tm, Rand: func(int64) int64 { return 0 }, Now: now(),
	})
	if err != nil {
		t.Fatal(err)
	}
	heartbeat, err := EncodeMessage(&core.Message{Type: core.MsgHB, Seq: 1, Header: core.Header{
		ClusterID: cfg.Hash(), From: "a", To: "b", Inc: core.Inc{'a'}, Boot: 1, Session: 2, Term: 1,
	}})
	if err != nil {
		t.Fatal(err)
	}
	w := &wire{t: t}
	w.must(leader, follower, "first", 3)
	recording := w.seal(leader, follower, string(heartbeat))
	receive := func() {
		o, err := follower.open(bytes.Clone(recording))
		if err != nil {
			return
		}
		m, err := DecodeMessage(o.payload)
		if err == nil {
			err = c.Step(now(), m)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	receive()
	if s := c.Status(); s.Leader != "a" {
		t.Fatalf("the heartbeat did not count: %+v", s)
	}
	for at < 20*tm.MinElection {
		at += tm.Heartbeat / 4
		receive()
		c.Tick(now())
		r := c.Ready()
		if r.HardState != nil {
			c.Durable(now(), r.Seq)
		}
		for _, m := range r.Messages {
			if m.Type == core.MsgPreVote {
				return true
			}
		}
	}
	return false
}

// The replay window prevents a replayed heartbeat from keeping a dead leader in office (R3).
func TestReplayedHeartbeatDoesNotDelayElection(t *testing.T) {
	if !campaignsDuringReplay(t, keyedSessions(t, "b", testPeerKey)) {
		t.Error("the follower stays sticky to a stopped leader whose heartbeat is replayed")
	}
}
