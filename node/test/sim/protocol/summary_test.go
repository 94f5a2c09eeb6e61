package protocol

import (
	"fmt"
	"time"
)

// summary collects the results of many runs.
type summary struct {
	elapsed    time.Duration
	virtual    time.Duration
	events     int
	acked      int
	branches   map[string]int
	height     uint64
	longest    time.Duration
	violations []string
	runs       int
}

func (s *summary) add(r Result) {
	s.runs++
	s.virtual += r.VirtualTime
	s.height += r.Height
	s.longest = max(s.longest, r.Recovery)
	s.events += r.Events
	s.acked += r.Acknowledged
	for name, n := range r.Branches {
		s.branches[name] += n
	}
	if r.Violation != "" {
		s.violations = append(s.violations, fmt.Sprintf("seed %d: %s", r.Seed, r.Violation))
	}
}

func (s *summary) line() string {
	return fmt.Sprintf(
		"%d seeds in %v: %v of virtual time, %d events, %d blocks, %d transactions, longest recovery %v, %d violations",
		s.runs, s.elapsed.Round(time.Millisecond), s.virtual.Round(time.Second), s.events, s.height,
		s.acked,
		s.longest.Round(time.Millisecond), len(s.violations))
}

// rare lists the uncommon situations (see sim.reached) that a run of many seeds must reach at least once.
var rare = []string{
	"R11 sync to an older term", "R11 sync without a leader", "back-off", "batch extended", "block built on an old tip",
	"certificate of an unknown term", "unavailable voter chain skipped", "crash loses writes", "fetch",
	"follower asked to resend", "follower cut its own tail",
	"follower read", "fsync error", "further votes counted", "lease", "nack", "nack cut",
	"read lost its leader", "read served", "step down: cannot reproduce a block of the most up-to-date chain",
	"step down: the transfer target did not take over", "step down: higher term", "step down: no commit in time",
	"step down: lost quorum: a majority is not acknowledging heartbeats", "step down: local disk write is stalled",
	"step down: takeover made no progress", "step down: too many voters cannot reproduce this leader's block",
	"leads", "takeover with fetched bodies", "transfer began", "transfer done", "winner cut its own tail",
	"wrong block inherited", "disk lost", "joined", "change: add", "change: promote", "change: demote",
	"change: remove",
	"snapshot installed", "snapshot replaced own blocks", "snapshot lost in a crash",
	"snapshot not newer than the commit", "snapshot ignored by leader or candidate",
	"blocks pruned", "missing blocks are pruned", "executed before a snapshot was installed",
	"restored directory", "restored copy of the newest run", "restored directory found", "exit notice accepted",
	"exit notice replayed", "false exit notice", "suspected",
	"block of the second version", "members changed twice while blocks were hidden",
}

func (s *summary) missing() []string {
	var out []string
	for _, b := range rare {
		if s.branches[b] == 0 {
			out = append(out, b)
		}
	}
	return out
}
