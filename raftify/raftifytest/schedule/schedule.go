package schedule

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
	"github.com/baton-ha/baton/raftify/raftifytest/transcript"
)

const files = "testdata/schedules/*.txt"

// Simulator builds the cluster for one run of a schedule, and extends the schedule language with commands and facts
// for its Application.
type Simulator interface {
	// Boot starts the cluster. cfg.Seed is 0 if the schedule has no "seeds" line.
	Boot(cfg raftifytest.Config) *raftifytest.Cluster
	// Elect runs the simulation until node id is the leader.
	Elect(id core.NodeID)
	// HealLink repairs a link in one direction.
	HealLink(from, to core.NodeID)
	// Command executes a command that is not built into this package. It returns false if the command is unknown.
	Command(w *World, args []string) bool
	// Fact returns the value of a fact that is not built into this package, for node id or, if id is "", for the
	// cluster. It returns nil if the fact is unknown.
	Fact(id core.NodeID, name string) any
	// Payloads returns the types of the Application's messages. A type is the first word of Payload.String.
	Payloads() []string
}

// Mutant is a Simulator that can disable protocol rules. It requires a build instrumented by node/test/mutants.
type Mutant interface {
	Simulator
	// Break disables the given rules, both in running nodes and in nodes that start later.
	Break(rules []string)
}

// Test runs each schedule in the package under test as a subtest, with all protocol rules enabled.
func Test(t *testing.T, newSimulator func(t *testing.T) Simulator) {
	t.Helper()
	transcript.Each(t, files, func(t *testing.T, _, script string) {
		t.Helper()
		if out, _ := play(t, script, "", newSimulator); out != script {
			t.Errorf("\n%s", out)
		}
	})
}

// TestMutants runs the mutation tests in each schedule. Each must first violate one of the invariants that its
// "without" line lists.
func TestMutants(t *testing.T, newMutant func(t *testing.T) Mutant) {
	t.Helper()
	transcript.Each(t, files, func(t *testing.T, _, script string) {
		t.Helper()
		for _, mutant := range commands(script, "without") {
			out, broken := play(t, script, strings.Join(mutant, " "), newMutant)
			if _, want := clause(mutant, "breaks"); !slices.Contains(want, broken) {
				t.Errorf("%s, but it breaks %s:\n%s", strings.Join(mutant, " "), broken, out)
			}
		}
	})
}

// RulesWithMutants reports, for each rule that a schedule in the package under test disables, whether some schedule
// expects that to cause a violation.
func RulesWithMutants(t *testing.T) map[string]bool {
	t.Helper()
	found := map[string]bool{}
	for _, script := range transcript.Read(t, files) {
		for _, mutant := range commands(script, "without") {
			rules, want := clause(mutant[1:], "breaks")
			for _, rule := range rules {
				found[rule] = found[rule] || !slices.Contains(want, "nothing")
			}
		}
	}
	return found
}

// play runs a script with each of its seeds, and stops at the first violation. It returns the transcript of the last
// seed that it ran, and the name of the violated invariant or "nothing". mutant is the "without" line to apply, or ""
// for none.
func play[S Simulator](t *testing.T, script, mutant string, newSimulator func(t *testing.T) S) (out, broken string) {
	t.Helper()
	var first, last uint64
	for _, args := range commands(script, "seeds") {
		first = 1
		last = uint64((&World{t: t, line: args}).Number(args[1]))
	}
	for seed := first; seed <= last; seed++ {
		w := &World{t: t, sim: newSimulator(t), seed: seed, mutant: mutant}
		out = transcript.Play(w, script)
		if violations := w.c.Checker.Violations(); len(violations) > 0 {
			return out, violations[0].Invariant
		}
	}
	return out, "nothing"
}

// commands returns the lines of script that start with the given command, each split into words.
func commands(script, name string) (found [][]string) {
	for line := range strings.Lines(script) {
		if strings.HasPrefix(line, name+" ") {
			found = append(found, strings.Fields(line))
		}
	}
	return found
}

// clause splits words at a keyword. after is empty if the keyword is missing.
func clause(words []string, keyword string) (before, after []string) {
	if i := slices.Index(words, keyword); i >= 0 {
		return words[:i], words[i+1:]
	}
	return words, nil
}

// World holds the state of one run of a schedule. Its methods fail the test if they cannot parse a word in the
// schedule.
type World struct {
	t      *testing.T
	sim    Simulator
	c      *raftifytest.Cluster // nil until the "cluster" command has run
	seed   uint64
	mutant string
	line   []string // the command being executed

	network
	accepted bool // whether the last "member" command was accepted
}

// Command implements transcript.World. Commands after a violation do nothing.
func (w *World) Command(args []string) string {
	if w.c != nil && w.c.Err() != nil {
		return ""
	}
	w.line = args
	w.execute(args)
	if w.c == nil || w.c.Err() == nil {
		return ""
	}
	return fmt.Sprintf("  seed %d: %v\n", w.seed, w.c.Err())
}

func (w *World) fatalf(format string, args ...any) {
	w.t.Fatalf("%s: %s", strings.Join(w.line, " "), fmt.Sprintf(format, args...))
}

// Number parses an integer.
func (w *World) Number(word string) int {
	n, err := strconv.Atoi(word)
	if err != nil {
		w.fatalf("%v", err)
	}
	return n
}

// Time parses a TIME argument such as "300ms", "1.5minET" or "5beat".
func (w *World) Time(word string) time.Duration {
	timing := core.DefaultTiming(1)
	for name, unit := range map[string]time.Duration{"minET": timing.MinElection, "beat": timing.Heartbeat} {
		number, ok := strings.CutSuffix(word, name)
		if factor, err := strconv.ParseFloat(number, 64); ok && err == nil {
			return time.Duration(factor * float64(unit))
		}
	}
	d, err := time.ParseDuration(word)
	if err != nil {
		w.fatalf("%v", err)
	}
	return d
}

// nodes parses a NODES argument such as "2,3", or "*" for all nodes.
func (w *World) nodes(word string) (nodes []*raftifytest.Node) {
	if word == "*" {
		return w.c.Nodes()
	}
	for id := range strings.SplitSeq(word, ",") {
		nodes = append(nodes, w.node(id))
	}
	return nodes
}

func (w *World) node(id string) *raftifytest.Node {
	nodes := w.c.Nodes()
	i := slices.IndexFunc(nodes, func(n *raftifytest.Node) bool { return string(n.ID) == id })
	if i < 0 {
		w.fatalf("unknown node %q", id)
	}
	return nodes[i]
}
