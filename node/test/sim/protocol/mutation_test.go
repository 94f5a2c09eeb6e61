//go:build faults

package protocol

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest/schedule"
)

// Break implements schedule.Mutant. It passes all rules to the driver and to both cores, each of which ignores the
// rules that it does not know.
func (c *chains) Break(rules []string) {
	c.opt.driverFaults = map[driverFault]bool{}
	for _, rule := range rules {
		c.opt.driverFaults[driverFault(rule)] = true
	}
	c.opt.OnStart = func(_ core.NodeID, el *core.Core, ch *replication.Chain) {
		for _, rule := range rules {
			ch.Break(replication.Fault(rule))
			el.Break(core.Fault(rule))
		}
	}
	for _, n := range c.nodes {
		if n.Up() {
			c.opt.OnStart(n.ID, n.Core(), n.ch)
		}
	}
}

func TestSchedules_Mutation(t *testing.T) {
	schedule.TestMutants(t, func(t *testing.T) schedule.Mutant {
		t.Helper()
		return &chains{options: traced(t, Options{})}
	})
}

// TestRecordMutants writes a recording of each selected schedule with its rules disabled. It runs only with -record.
func TestRecordMutants(t *testing.T) {
	if *flagRecord == "" {
		return
	}
	schedule.TestMutants(t, func(t *testing.T) schedule.Mutant {
		t.Helper()
		recording := NewRecording()
		t.Cleanup(func() { writeRecording(t, path.Base(t.Name()), recording) })
		return &chains{options: Options{Recording: recording}}
	})
}

// without returns options that disable rules of both cores.
func without(chain []replication.Fault, election ...core.Fault) Options {
	return Options{OnStart: func(_ core.NodeID, el *core.Core, ch *replication.Chain) {
		ch.Break(chain...)
		el.Break(election...)
	}}
}

func chainRule(f ...replication.Fault) Options { return without(f) }

func driverRule(f driverFault) Options { return Options{driverFaults: map[driverFault]bool{f: true}} }

// mustStall requires that the script stalls the chain, which violates I14. A panic, a timeout or a failure in the
// script's setup does not count.
func mustStall(t *testing.T, play func(opt Options) *script, opt Options) {
	t.Helper()
	if got := play(traced(t, opt)).violation(); !strings.HasPrefix(got, "I14:") {
		t.Errorf("want a violation of I14, got %q", got)
	}
}

// caughtBySeeds requires that at least one of the seeds from 1 to last violates one of the invariants in want.
func caughtBySeeds(t *testing.T, opt Options, last uint64, want ...string) {
	t.Helper()
	for seed := uint64(1); seed <= last; seed++ {
		got := Run(seed, opt).Violation
		for _, w := range want {
			if strings.HasPrefix(got, w+":") {
				t.Logf("seed %d: %s", seed, got)
				return
			}
		}
	}
	t.Errorf("%d seeds and no violation of %v", last, want)
}

// Random runs with a restored disk must fail if the nodes do not compare boot numbers.
func TestRestoredDisk_Mutation(t *testing.T) {
	caughtBySeeds(t, without(nil, core.FaultAnyRun), 60, "R3")
}

func TestNoSync_Mutation(t *testing.T) {
	caughtBySeeds(t, chainRule(replication.FaultNoSync), 60, "I5", "I7", "I9", "I4")
}

func TestOnlyAcksCount_Mutation(t *testing.T) {
	caughtBySeeds(t, chainRule(replication.FaultCountHolders), 60, "I7", "I4", "I9")
	caughtBySeeds(t, chainRule(replication.FaultSelfAckEarly), 60, "I10", "I9")
}

func TestFollowerSigns_Mutation(t *testing.T) {
	caughtBySeeds(t, chainRule(replication.FaultFollowerSigns), 3, "I21")
}

func TestHiddenBlocks_Mutation(t *testing.T) {
	caughtBySeeds(t, chainRule(replication.FaultReconfigureEarly), 2000, "I9")
}

func TestRot_Mutation(t *testing.T) {
	caughtBySeeds(t, driverRule(driverCutRot), 60, "I4", "I9")
}

func TestReadAfterTakeover_Mutation(t *testing.T) {
	caughtBySeeds(t, chainRule(replication.FaultReadOldCommit), 300, "I13")
}

func TestRejections_Mutation(t *testing.T) {
	// Each range starts shortly before a seed that shows the violation.
	for rule, first := range map[driverFault]uint64{driverAnyMessage: 370, driverAnyResponse: 1} {
		opt := driverRule(rule)
		caught := false
		opt.Rejections = true
		for seed := first; seed < first+500 && !caught; seed++ {
			caught = strings.HasPrefix(Run(seed, opt).Violation, "I18:")
			if caught {
				t.Logf("%s: seed %d", rule, seed)
			}
		}
		if !caught {
			t.Errorf("%s: 500 seeds and no violation of I18", rule)
		}
	}
}

// TestEverySwitchHasAMutant_Mutation checks that a test disables each rule of the replication core that can be
// disabled. Package raftify/raftifytest does the same for the election core, except for four rules that are tested
// here.
func TestEverySwitchHasAMutant_Mutation(t *testing.T) {
	var tests []byte
	for _, file := range []string{
		"mutation_test.go", "../../../internal/consensus/replication/faults_test.go",
		"../../../internal/processor/signing_faults_test.go",
	} {
		src, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		tests = append(tests, src...)
	}
	src, err := os.ReadFile("../../mutants/tables/node/internal/consensus/replication.txt")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`(?m)^rule (Fault\w+) (\S+):`).FindAllStringSubmatch(string(src), -1)
	if len(names) < 10 {
		t.Fatalf("found %d switches only", len(names))
	}
	mutants := schedule.RulesWithMutants(t)
	for _, m := range names {
		if !mutants[m[2]] && !strings.Contains(string(tests), "replication."+m[1]) {
			t.Errorf("no test breaks %s", m[1])
		}
	}
	for _, rule := range []core.Fault{
		core.FaultPromoteBehind, core.FaultEarlyReport, core.FaultNoTakeoverLimit, core.FaultNoBackoff,
	} {
		if !mutants[string(rule)] {
			t.Errorf("no schedule breaks %s", rule)
		}
	}
}

func TestVotesFollowCode_Mutation(t *testing.T) {
	mustStall(t, parallelNodes, chainRule(replication.FaultKeepOutdated))
	mustStall(t, oldLearners, chainRule(replication.FaultVoteWithoutCode, replication.FaultKeepOutdated))
	mustStall(t, bareMajority, chainRule(replication.FaultEarlyActivate))
	mustStall(t, removedCode, chainRule(replication.FaultKeepOutdated))
}
