//go:build faults

package nodetest

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// without returns options that disable rules of both cores.
func without(chain []replication.Fault, election ...core.Fault) Options {
	return Options{OnStart: func(_ core.NodeID, el *core.Core, ch *replication.Chain) {
		ch.Break(chain...)
		el.Break(election...)
	}}
}

func chainRule(f ...replication.Fault) Options { return without(f) }

func driverRule(f driverFault) Options { return Options{driverFaults: map[driverFault]bool{f: true}} }

// caught requires that the checker reports one of the invariants. Panics, timeouts and failed preparations of the
// schedule do not count.
func (s schedule) caught(t *testing.T, opt Options, want ...string) {
	t.Helper()
	if testing.Verbose() {
		opt.Trace = t.Output()
	}
	got := s.play(opt).violation()
	for _, w := range want {
		if strings.HasPrefix(got, w+":") {
			return
		}
	}
	t.Errorf("want a violation of %v, got %q", want, got)
}

// caughtBySeeds requires that one of the random runs violates one of the invariants.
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

func TestSchedule02_Negative(t *testing.T) {
	schedule{schedule2}.caught(t, chainRule(replication.FaultReconfigureEarly), "I9")
}

func TestSchedule03_Negative(t *testing.T) {
	schedule{schedule3}.caught(t, without([]replication.Fault{replication.FaultReconfigureEarly},
		core.FaultPromoteBehind), "I9")
}

func TestSchedule33_Negative(t *testing.T) {
	schedule{schedule33}.caught(t, chainRule(replication.FaultInheritMatch), "I9")
}

func TestSchedule36_Negative(t *testing.T) {
	schedule{schedule36}.caught(t, without(nil, core.FaultForgetShown), "I9", "I8")
}

// Random runs with a restored disk must fail if the nodes do not compare boot numbers.
func TestRestoredDisk_Negative(t *testing.T) {
	caughtBySeeds(t, without(nil, core.FaultAnyRun), 60, "R3")
}

func TestSchedule05_Negative(t *testing.T) {
	schedule{schedule5}.caught(t, chainRule(replication.FaultEarlySync), "I7")
	schedule{schedule5Tail}.caught(t, chainRule(replication.FaultNoCut), "I7")
}

func TestSchedule06_Negative(t *testing.T) {
	schedule{schedule6}.caught(t, without([]replication.Fault{replication.FaultAckOldTerm}, core.FaultEarlyReport),
		"I3", "I4")
}

func TestNoSync_Negative(t *testing.T) {
	caughtBySeeds(t, chainRule(replication.FaultNoSync), 60, "I5", "I7", "I9", "I4")
}

func TestSchedule07_Negative(t *testing.T) {
	schedule{schedule7}.caught(t, chainRule(replication.FaultBestByHeight), "I5", "I9")
}

func TestSchedule08_Negative(t *testing.T) {
	schedule{schedule8}.caught(t, chainRule(replication.FaultCommitAnyHash), "I8")
	caughtBySeeds(t, chainRule(replication.FaultCountHolders), 60, "I7", "I4", "I9")
	caughtBySeeds(t, chainRule(replication.FaultSelfAckEarly), 60, "I10", "I9")
}

func TestSchedule15_Negative(t *testing.T) {
	schedule{schedule15}.caught(t, driverRule(driverCutRot), "I4", "I9")
	caughtBySeeds(t, driverRule(driverCutRot), 60, "I4", "I9")
}

func TestSchedule15OlderTerm_Negative(t *testing.T) {
	schedule{schedule15OlderTerm}.caught(t, chainRule(replication.FaultOnlyNewer), "I14")
}

func TestRefusedBeforeElection_Negative(t *testing.T) {
	schedule{refusedBeforeElection}.caught(t, chainRule(replication.FaultOldRefusal), "I14")
}

func TestSchedule16_Negative(t *testing.T) {
	schedule{schedule16}.caught(t, chainRule(replication.FaultNoWatchdog), "I14")
	schedule{schedule16Error}.caught(t, driverRule(driverRetryFsync), "I10")
}

func TestSchedule17_Negative(t *testing.T) {
	schedule{schedule17}.caught(t, chainRule(replication.FaultNoWatchdog), "I14")
}

func TestSchedule19_Negative(t *testing.T) {
	schedule{schedule19}.caught(t, chainRule(replication.FaultNoNackCut), "I14")
	schedule{schedule19}.caught(t, chainRule(replication.FaultShowTail), "I4")
}

func TestSchedule20_Negative(t *testing.T) {
	schedule{schedule20}.caught(t, without(nil, core.FaultNoTakeoverLimit), "I14")
	schedule{schedule20Unable}.caught(t, without(nil, core.FaultNoBackoff), "I14")
	schedule{schedule20Far}.caught(t, chainRule(replication.FaultWaitForBest), "I14")
}

func TestSchedule24_Negative(t *testing.T) {
	schedule{schedule24}.caught(t, chainRule(replication.FaultWrongCTerm), "I9")
}

func TestSchedule25_Negative(t *testing.T) {
	schedule{schedule25}.caught(t, chainRule(replication.FaultNoRecheck), "I7")
}

func TestSchedule28_Negative(t *testing.T) {
	schedule{schedule28}.caught(t, without(nil, core.FaultNoBackoff), "I14")
}

func TestSchedule30_Negative(t *testing.T) {
	schedule{schedule30}.caught(t, driverRule(driverOwnCommit), "I13")
	caughtBySeeds(t, chainRule(replication.FaultReadOldCommit), 300, "I13")
}

func TestSchedule31_Negative(t *testing.T) {
	schedule{schedule31}.caught(t, driverRule(driverAnyRoot), "I17")
	schedule{schedule31Inherited}.caught(t, chainRule(replication.FaultSameStayOut), "I14")
}

func TestOnlyGrowth_Negative(t *testing.T) {
	schedule{schedule31}.caught(t, chainRule(replication.FaultLeadAfterCut), "I6")
}

func TestSchedule38_Negative(t *testing.T) {
	schedule{schedule38Unable}.caught(t, chainRule(replication.FaultSameStayOut), "I14")
}

func TestSchedule37_Negative(t *testing.T) {
	schedule{schedule37}.caught(t, chainRule(replication.FaultInstallOlder), "I4")
	schedule{schedule37Tip}.caught(t, driverRule(driverOfferTip), "I8", "I9")
}

func TestRejections_Negative(t *testing.T) {
	// Each range starts shortly before a seed that shows the violation.
	for rule, first := range map[driverFault]uint64{driverAnyMessage: 370, driverAnyAnswer: 1} {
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

func TestSchedule39_Negative(t *testing.T) {
	for _, linked := range relayed {
		schedule{schedule39(linked)}.caught(t, chainRule(replication.FaultNoRelay), "R11")
	}
}

func TestSchedule40_Negative(t *testing.T) {
	schedule{schedule40}.caught(t, chainRule(replication.FaultPauseAlways), "I14")
}

// TestEverySwitchHasATwin_Negative checks that a test disables each rule of the replication core that can be disabled.
// Package raftify/raftifytest does the same for the election core, except for two rules whose effects need a chain.
func TestEverySwitchHasATwin_Negative(t *testing.T) {
	var tests []byte
	for _, file := range []string{"negative_test.go", "../replication/faults_test.go"} {
		src, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		tests = append(tests, src...)
	}
	src, err := os.ReadFile("../../scripts/mutants/tables/node/replication.txt")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`(?m)^rule (Fault\w+) `).FindAllStringSubmatch(string(src), -1)
	if len(names) < 10 {
		t.Fatalf("found %d switches only", len(names))
	}
	want := []string{"core.Fault" + "PromoteBehind", "core.Fault" + "EarlyReport"}
	for _, m := range names {
		want = append(want, "replication."+m[1])
	}
	for _, name := range want {
		if !strings.Contains(string(tests), name) {
			t.Errorf("no test breaks %s", name)
		}
	}
}

func TestVotesFollowCode_Negative(t *testing.T) {
	schedule{parallelNodes}.caught(t, chainRule(replication.FaultKeepOutdated), "I14")
	schedule{oldLearners}.caught(t, chainRule(replication.FaultVoteWithoutCode, replication.FaultKeepOutdated), "I14")
	schedule{removedCode}.caught(t, chainRule(replication.FaultKeepOutdated), "I14")
}
