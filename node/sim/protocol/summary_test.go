package protocol

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"
)

// summary collects the results of many runs.
type summary struct {
	from, to   uint64
	elapsed    time.Duration
	virtual    time.Duration
	events     int
	acked      int
	drawn      map[string]int
	branches   map[string]int
	height     uint64
	longest    time.Duration
	violations []string
	runs       int
}

func newSummary(from, to uint64) *summary {
	return &summary{from: from, to: to, drawn: map[string]int{}, branches: map[string]int{}}
}

func (s *summary) add(r Result) {
	s.runs++
	s.virtual += r.VirtualTime
	s.height += r.Height
	s.longest = max(s.longest, r.Recovery)
	s.events += r.Events
	s.acked += r.Acknowledged
	for name, n := range r.Faults {
		s.drawn[name] += n
	}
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

// rare lists branches that a run of many seeds must reach.
var rare = []string{
	"R11 sync to an older term", "R11 sync without a leader", "back-off", "batch extended", "block built on an old tip",
	"certificate of an unknown term", "unavailable voter chain skipped", "crash loses writes", "fetch",
	"follower asked to resend", "follower cut its own tail",
	"follower read", "fsync error", "further votes counted", "lease", "nack", "nack cut",
	"read lost its leader", "read served", "step down: a block of the best chain cannot be reproduced here",
	"step down: the transfer target did not take over", "step down: higher term", "step down: no commit in time",
	"step down: no majority answers heartbeats", "step down: own disk does not answer",
	"step down: takeover makes no progress", "step down: too many cannot reproduce this leader's block",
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

func (s *summary) text(ctx context.Context) string {
	var b strings.Builder
	commit, err := exec.CommandContext(ctx, "git", "rev-parse", "HEAD").Output()
	if err != nil {
		commit = []byte("unknown")
	}
	fmt.Fprintf(&b, "# Summary of a simulation run\n\nWritten by the test itself; do not edit.\n\n")
	fmt.Fprintf(&b,
		"- command: `go test ./node/sim/protocol -run TestSimulation -seeds %d-%d -summary testdata/SUMMARY.md`\n",
		s.from,
		s.to)
	fmt.Fprintf(&b, "- commit: %s\n- %s %s/%s\n", strings.TrimSpace(string(commit)), runtime.Version(), runtime.GOOS,
		runtime.GOARCH)
	fmt.Fprintf(&b, "- %s\n", s.line())
	table := func(title string, rows map[string]int) {
		fmt.Fprintf(&b, "\n## %s\n\n| what | times |\n|---|---|\n", title)
		for _, k := range slices.Sorted(maps.Keys(rows)) {
			fmt.Fprintf(&b, "| %s | %d |\n", k, rows[k])
		}
	}
	table("Faults drawn", s.drawn)
	table("Branches reached", s.branches)
	fmt.Fprintf(&b, "\n## Violations\n\n")
	if len(s.violations) == 0 {
		b.WriteString("None.\n")
	}
	slices.Sort(s.violations)
	for _, v := range s.violations {
		fmt.Fprintf(&b, "- %s\n", v)
	}
	return b.String()
}
