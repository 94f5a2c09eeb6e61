package apptest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/sim"
)

// Simulation describes the runs of [Simulate]. All fields are optional.
type Simulation struct {
	// Options describe the chain. Without Balances, ann, bob and cy have 1000 of the native asset each.
	Options
	// Upgrades are later versions of the application, the oldest first. Each run switches to one after the other. The
	// genesis must have no listeners or approvers then, because nobody confirms.
	Upgrades []chain.App
	// Next returns a message and the account that sends it. r reads a recent state. Take all choices from rng, so that
	// a run can be repeated. Messages may well be rejected.
	//
	// Without Next, or if its message is nil, an account of Balances sends any type of [chain.Handlers]. The fields get
	// small numbers, the assets and accounts of Balances, the values that fields of the same name had in earlier
	// messages and events, and the edges of their types, such as 2^63 and the empty string.
	Next func(r chain.Reader, rng *rand.Rand) (from string, message any)
	// Runs is the number of runs, with the seeds from 1 on. The default is 3. A run takes about a second.
	Runs int
	// Sends is the number of messages in a run. The default is 100.
	Sends int
}

// The environment variables that select runs.
const (
	envSeeds = "APPTEST_SEEDS"
	envSteps = "APPTEST_STEPS"
)

const (
	// maxShortenings bounds the further runs that look for the steps that matter.
	maxShortenings = 200
	// shownWork is how many of the worker's newest transactions a report shows.
	shownWork = 10
)

// Simulate runs an application on three whole nodes in virtual time, with killed leaders, full disks, restores from
// stale copies, jumps in time, upgrades, and clients that repeat their transactions or sign them twice. It calls check
// with the state after each block. check states the application's own rules, such as "each ticket is sold once", and
// returns an error if one is broken. It must not keep r or use t. [Version] helps if the rule depends on the version.
// There is at most one Simulation.
//
// The test also fails if the application panics, is not deterministic, cannot read one of its maps, stops a node or an
// upgrade, or accepts no transaction at all, and if an answer to a client does not match the chain. Simulate then
// leaves out steps for as long as the failure stays, and prints the remaining ones with the command that repeats them.
//
// APPTEST_SEEDS=1-500 in the environment selects other runs, and APPTEST_STEPS=4,17 only some of their steps. A seed
// fixes the steps, but not the order of goroutines: a failure that needs a narrow race may take several attempts. Do
// not call Simulate in a bubble of testing/synctest. Fetch and Work must not use the network, not even a test server:
// virtual time stops while a connection is open. Embed the App in a type that replaces these methods.
func Simulate(t *testing.T, app chain.App, check func(r chain.Reader) error, s ...Simulation) {
	t.Helper()
	if len(s) > 1 {
		t.Fatal("Simulate takes at most one Simulation")
	}
	if report := newSimulator(t, app, check, append(s, Simulation{})[0]).runAll(); report != "" {
		t.Fatal(report)
	}
}

// Version returns the version of the application that has written a state. r is a reader that [Simulate] has passed to
// the check or to Simulation.Next. For any other reader the result is "".
func Version(r chain.Reader) string {
	v, _ := r.(versionedReader)
	return v.version
}

type versionedReader struct {
	chain.Reader
	version string
}

func (s *simulator) reader(st *chain.State) chain.Reader {
	return versionedReader{st.View(s.versions[0].Name()), st.AppVersion()}
}

// simulator has the settings of Simulate.
type simulator struct {
	Simulation
	t        *testing.T
	versions []chain.App // the oldest first
	check    func(r chain.Reader) error
	warnings limitWarnings
}

func newSimulator(t *testing.T, app chain.App, check func(r chain.Reader) error, s Simulation) *simulator {
	t.Helper()
	s.Runs = cmp.Or(s.Runs, 3)
	s.Sends = cmp.Or(s.Sends, 100)
	if len(s.Balances) == 0 {
		funds := map[string]uint64{chain.NativeAsset: 1000}
		s.Balances = Balances{"ann": funds, "bob": funds, "cy": funds}
	}
	sim := &simulator{Simulation: s, t: t, versions: append([]chain.App{app}, s.Upgrades...), check: check}
	for _, v := range sim.versions {
		if d, ok := v.(chain.Describer); (!ok || len(d.Messages()) == 0) && s.Next == nil {
			t.Fatalf("version %s does not describe its messages: set Simulation.Next", v.CodeVersion())
		}
	}
	// Mistakes in the options end the test here, outside a bubble.
	if _, err := chain.New(s.genesis(t, app), sim.versions...); err != nil {
		t.Fatal(err)
	}
	return sim
}

// runAll runs all seeds, and returns the report of the first failure, "" if there is none.
func (s *simulator) runAll() string {
	s.t.Helper()
	defer s.warnings.log(s.t)
	first, last, only := s.selection()
	accepted, rejected := map[string]int{}, map[string]int{}
	example := ""
	for seed := first; seed <= last; seed++ {
		plan := s.plan(seed, only)
		r := s.run(seed, plan)
		if r.failure != nil {
			if only == nil {
				r = s.shorten(r)
			}
			return r.report(s.t.Name(), len(plan.Faults))
		}
		for _, sent := range r.sent {
			if sent.final {
				accepted[typeOf(sent.message)]++
			} else {
				rejected[typeOf(sent.message)]++
				example = sent.String()
			}
		}
	}
	s.t.Logf("seeds %d to %d: accepted %v, rejected %v", first, last, accepted, rejected)
	if len(accepted) == 0 && only == nil {
		return "no transaction was accepted, so nothing was tested: set Simulation.Next or Balances\n" + example
	}
	return ""
}

// selection returns the first and the last seed, and the steps to keep, nil for all.
func (s *simulator) selection() (first, last uint64, only []int) {
	s.t.Helper()
	seeds := cmp.Or(os.Getenv(envSeeds), fmt.Sprintf("1-%d", s.Runs))
	from, to, _ := strings.Cut(seeds, "-")
	first, err := strconv.ParseUint(from, 10, 32)
	if err == nil {
		last, err = strconv.ParseUint(cmp.Or(to, from), 10, 32)
	}
	if err != nil || last < first {
		s.t.Fatalf("%s is %q: want a number, or FIRST-LAST", envSeeds, seeds)
	}
	for text := range strings.FieldsFuncSeq(os.Getenv(envSteps), func(r rune) bool { return r == ',' }) {
		id, err := strconv.Atoi(text)
		if err != nil {
			s.t.Fatalf("%s has %q: want numbers with commas between them", envSteps, text)
		}
		only = append(only, id)
	}
	return first, last, only
}

// plan returns the plan of a seed with only some steps, or with all for nil.
func (s *simulator) plan(seed uint64, only []int) *sim.Plan {
	plan := sim.DrawAppPlan(seed, s.Sends, len(s.Upgrades))
	if only != nil {
		plan.Keep(only)
	}
	return plan
}

// run runs a plan in a bubble of its own.
func (s *simulator) run(seed uint64, plan *sim.Plan) (r *simRun) {
	r = &simRun{simulator: s, seed: seed, plan: plan}
	defer atOtherDate(s.t, r.replay)
	ended := false
	defer func() {
		if ended {
			// The goroutines of a node whose disk has failed stay blocked, and the bubble reports them by a panic.
			_ = recover()
		}
	}()
	synctest.Test(s.t, func(t *testing.T) {
		r.execute(t)
		ended = true
	})
	return r
}

// shorten returns a run with as few steps as possible that fails in the same way.
func (s *simulator) shorten(shortest *simRun) *simRun {
	runs := 0
	fails := func(part []int) bool {
		if runs++; runs > maxShortenings {
			return false
		}
		r := s.run(shortest.seed, s.plan(shortest.seed, append([]int{}, part...)))
		same := r.failure != nil && r.failure.kind == shortest.failure.kind
		if same {
			shortest = r
		}
		return same
	}
	// Most failures need no fault of a machine, and runs without these take less time.
	fails(stepIDs(slices.DeleteFunc(slices.Clone(shortest.steps), func(s *step) bool { return s.ofMachine() })))
	sim.Shorten(stepIDs(shortest.steps), fails)
	return shortest
}

func stepIDs(steps []*step) (ids []int) {
	for _, s := range steps {
		ids = append(ids, s.ID)
	}
	return ids
}

// report describes a failed run. drawn is the number of steps before it was shortened.
func (r *simRun) report(test string, drawn int) string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s: %s\n%d of the %d steps of seed %d lead to this:\n", r.failure.kind, r.failure.text,
		len(r.steps), drawn, r.seed)
	lines := slices.Concat(r.steps, r.work[max(0, len(r.work)-shownWork):])
	slices.SortStableFunc(lines, func(a, b *step) int { return cmp.Compare(a.began, b.began) })
	for _, s := range lines {
		fmt.Fprintf(&text, "%8.3fs  %s\n", s.began.Seconds(), r.names(s.String()))
	}
	var ids []string
	for _, s := range r.steps {
		ids = append(ids, strconv.Itoa(s.ID))
	}
	fmt.Fprintf(&text, "repeat it: %s=%d %s=%s go test -run '^%s$'", envSeeds, r.seed, envSteps,
		cmp.Or(strings.Join(ids, ","), "0"), strings.ReplaceAll(test, "/", "$/^"))
	return text.String()
}

// names replaces the keys of the accounts in a text by their names.
func (s *simulator) names(text string) string {
	for name := range s.Balances {
		text = strings.ReplaceAll(text, Account(name).String(), "<"+name+">")
	}
	return text
}
