//go:build faults

package raftifytest_test

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
	"github.com/baton-ha/baton/raftify/raftifytest/schedule"
)

func (e *elections) Break(rules []string) {
	e.off = func(c *core.Core) {
		for _, rule := range rules {
			c.Break(core.Fault(rule))
		}
	}
	e.arm()
}

func TestSchedules_Mutation(t *testing.T) {
	schedule.TestMutants(t, func(t *testing.T) schedule.Mutant {
		t.Helper()
		return &elections{t: t}
	})
}

// mustBreak runs a schedule with some rules disabled, and fails unless the checker reports that one of the given
// invariants is violated.
func mustBreak(t *testing.T, play func(*testing.T, func(*core.Core)) error, invariants []string,
	faults ...core.Fault,
) {
	t.Helper()
	// Only a violation reported by the checker counts here. Other errors from the schedule do not.
	err := play(t, func(c *core.Core) { c.Break(faults...) })
	var v *raftifytest.Violation
	if !errors.As(err, &v) {
		t.Fatalf("with %v off: %v, want one of %v broken", faults, err, invariants)
	}
	if !slices.Contains(invariants, v.Invariant) {
		t.Fatalf("with %v off: %v, want one of %v broken", faults, v, invariants)
	}
	t.Log(v)
}

func TestLeaveKeepsTwoVoters_Mutation(t *testing.T) {
	mustBreak(t, twoLeave, []string{"R16"}, core.FaultLeaveToOne)
}

func TestLeaseWithMixedTimings_Mutation(t *testing.T) {
	mustBreak(t, slowerLeader, []string{"I15"}, core.FaultLeaseOwnTiming)
}

func TestSchedule35RestoredDir_Mutation(t *testing.T) {
	mustBreak(t, schedule35, []string{"R3", "I1", "I2"}, core.FaultAnyRun)
	mustBreak(t, schedule35, []string{"R3"}, core.FaultNoStaleAnswer)
	mustBreak(t, restoredVote, []string{"R3"}, core.FaultNoStartupCheck)
}

func TestLateProposal_Mutation(t *testing.T) {
	mustBreak(t, lateProposal, []string{"I14"}, core.FaultLateProposal)
}

func TestDirFromBeforeBootstrap_Mutation(t *testing.T) {
	mustBreak(t, dirFromBeforeBootstrap(false), []string{"R3"}, core.FaultOldRights, core.FaultNoStartupCheck)
	// The response to the Join that a node sends while it is listening also reveals the stale copy.
	mustBreak(t, dirFromBeforeBootstrap(true), []string{"R3"}, core.FaultNoStartupCheck, core.FaultBootstrapAtOnce)
}

func TestLeaveSurvivesDiskLoss_Mutation(t *testing.T) {
	mustBreak(t, leaveAndLoseDisk, []string{"R16"}, core.FaultForgetLeave)
}

func TestKilledRunIsRemembered_Mutation(t *testing.T) {
	mustBreak(t, killedRun, []string{"R3"}, core.FaultForgetHighWaterMark)
}

func TestCopyOfLatestRun_Mutation(t *testing.T) {
	mustBreak(t, copyOfLatestRun, []string{"R3"}, core.FaultForgetHighWaterMark)
	mustBreak(t, copyOfLatestRun, []string{"R3"}, core.FaultNoMemory)
}

func TestRestoredMajorityWaits_Mutation(t *testing.T) {
	mustBreak(t, restoredMajority, []string{"R3"}, core.FaultNoColdStart)
}

func TestRestoredWithoutNodeKeys_Mutation(t *testing.T) {
	mustBreak(t, restoredWithoutKeys, []string{"R3"}, core.FaultOnlySigned)
}

func TestObjectionWithoutEvidence_Mutation(t *testing.T) {
	mustBreak(t, restoredWithoutEvidence, []string{"R3"}, core.FaultNoObjection)
}

func TestLateWitness_Mutation(t *testing.T) {
	mustBreak(t, lateWitness, []string{"R3"}, core.FaultAskOnce)
}

func TestReplacedDirFollowsNobody_Mutation(t *testing.T) {
	mustBreak(t, replacedDir, []string{"R3"}, core.FaultReplacedFollows)
}

func TestUnsafeChange_Mutation(t *testing.T) {
	mustBreak(t, unsafeChange, []string{"I14"}, core.FaultUnsafeChange)
	mustBreak(t, leaveDuringFailure, []string{"I14"}, core.FaultUnsafeChange)
}

func TestStalledMachineKeepsLeader_Mutation(t *testing.T) {
	mustBreak(t, pausedMachine, []string{"R18"}, core.FaultNoStallGrace)
}

func TestPreVoteGrantedInALowerTerm_Mutation(t *testing.T) {
	mustBreak(t, lowerTermGrant(nobodyElse), []string{"I14"}, core.FaultDropGrant)
}

func TestNodesWithoutSpaceElectALeader_Mutation(t *testing.T) {
	mustBreak(t, noSpace, []string{"I14"}, core.FaultNoSpaceNever)
}

func TestVoteIsDurableBeforeItIsSent_Mutation(t *testing.T) {
	mustBreak(t, voterCrash, []string{"I2"}, core.FaultNoPersist)
	mustBreak(t, voterCrash, []string{"I2"}, core.FaultNoVotePersist)
}

// If nodes may vote twice in a term, random fault injection finds the violation.
func TestTwoVotes_Mutation(t *testing.T) {
	for seed := uint64(1); seed <= 50; seed++ {
		_, err := raftifytest.RunSeed(seed, nil, func(c *core.Core) { c.Break(core.FaultTwoVotes) })
		if v, ok := errors.AsType[*raftifytest.Violation](err); ok {
			if v.Invariant != "I2" {
				t.Errorf("seed %d: %v, want I2", seed, v)
			}
			t.Log(v)
			return
		}
	}
	t.Error("no seed noticed that nodes vote twice")
}

func TestRegisterSurvivesItsLeader_Mutation(t *testing.T) {
	mustBreak(t, registerLeaderLost, []string{"I19"}, core.FaultNoConfigQuorum)
}

func TestRegisterIsReadFromTheLatestLeader_Mutation(t *testing.T) {
	mustBreak(t, registerOldLeader, []string{"I19"}, core.FaultRegisterUnconfirmed)
}

// Every rule that can be disabled needs a test that detects its absence.
func TestEveryFaultHasANegativeTest(t *testing.T) {
	src, err := os.ReadFile("../../node/test/mutants/tables/raftify/core.txt")
	if err != nil {
		t.Fatal(err)
	}
	here, err := os.ReadFile("schedules_faults_test.go")
	if err != nil {
		t.Fatal(err)
	}
	elsewhere := map[string]string{
		"FaultAnyClaim":        "evidence is signed and verified by the driver: its own tests",
		"FaultPromoteBehind":   "elections alone have nothing to catch up with: the simulator of the chain",
		"FaultNoTakeoverLimit": "a takeover that cannot end needs a chain: schedule 20 in its simulator",
		"FaultNoBackoff":       "schedules 20 and 28 in the simulator of the chain",
		"FaultEarlyReport":     "elections alone have no report: the simulator of the chain",
	}
	names := regexp.MustCompile(`(?m)^rule (Fault\w+) (\S+):`).FindAllStringSubmatch(string(src), -1)
	if len(names) < 15 {
		t.Fatalf("found only %d switches", len(names))
	}
	mutants := schedule.RulesWithMutants(t)
	for _, m := range names {
		if elsewhere[m[1]] == "" && !mutants[m[2]] && !strings.Contains(string(here), "core."+m[1]) {
			t.Errorf("no test switches off %s", m[1])
		}
	}
}
