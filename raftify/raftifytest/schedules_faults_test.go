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
)

// mustBreak runs a schedule with rules switched off, and fails unless the checker names one of the invariants.
func mustBreak(t *testing.T, schedule func(*testing.T, func(*core.Core)) error, invariants []string,
	faults ...core.Fault,
) {
	t.Helper()
	// Only the checker's result counts here, and not other errors of the schedule.
	err := schedule(t, func(c *core.Core) { c.Break(faults...) })
	var v *raftifytest.Violation
	if !errors.As(err, &v) {
		t.Fatalf("with %v off: %v, want one of %v broken", faults, err, invariants)
	}
	if !slices.Contains(invariants, v.Invariant) {
		t.Fatalf("with %v off: %v, want one of %v broken", faults, v, invariants)
	}
	t.Log(v)
}

func TestSchedule01ClosedVote_Negative(t *testing.T) {
	all := []core.Fault{core.FaultNoClose, core.FaultNoLeaderVote, core.FaultKeepCandidacy}
	mustBreak(t, schedule1, []string{"I1"}, all...)
	// Any one of the three rules is enough.
	for i := range all {
		two := []core.Fault{all[(i+1)%3], all[(i+2)%3]}
		if err := schedule1(t, func(c *core.Core) { c.Break(two...) }); err != nil {
			t.Errorf("with %v off: %v", two, err)
		}
	}
}

func TestSchedule04SplitQuorums_Negative(t *testing.T) {
	mustBreak(t, schedule4, []string{"R14", "I1", "I15"}, core.FaultNoConfigQuorum)
}

func TestSchedule09LostDiskVotesAgain_Negative(t *testing.T) {
	mustBreak(t, schedule9, []string{"I1"}, core.FaultOldRights, core.FaultNoStartupCheck)
}

func TestSchedule13DemoteToTwo_Negative(t *testing.T) {
	mustBreak(t, schedule13, []string{"I14"}, core.FaultDemoteToTwo)
}

func TestLeaveKeepsTwoVoters_Negative(t *testing.T) {
	mustBreak(t, twoLeave, []string{"R16"}, core.FaultLeaveToOne)
}

func TestLeaseWithMixedTimings_Negative(t *testing.T) {
	mustBreak(t, slowerLeader, []string{"I15"}, core.FaultLeaseOwnTiming)
}

func TestSchedule14OneLinkCut_Negative(t *testing.T) {
	mustBreak(t, schedule14, []string{"R16"}, core.FaultDemoteReachable)
}

func TestSchedule32AllKnownMembersReplaced_Negative(t *testing.T) {
	// The answer to a Join is a second way to the configuration.
	mustBreak(t, schedule32, []string{"I14"}, core.FaultJudgeFirst, core.FaultVoterNeverJoins)
}

func TestSchedule35RestoredFolder_Negative(t *testing.T) {
	mustBreak(t, schedule35, []string{"R3", "I1", "I2"}, core.FaultAnyRun)
	mustBreak(t, schedule35, []string{"R3"}, core.FaultNoStaleAnswer)
	mustBreak(t, restoredVote, []string{"R3"}, core.FaultNoStartupCheck)
}

func TestLateProposal_Negative(t *testing.T) {
	mustBreak(t, lateProposal, []string{"I14"}, core.FaultLateProposal)
}

func TestFolderFromBeforeBootstrap_Negative(t *testing.T) {
	mustBreak(t, folderFromBeforeBootstrap(false), []string{"R3"}, core.FaultOldRights, core.FaultNoStartupCheck)
	mustBreak(t, folderFromBeforeBootstrap(true), []string{"R3"}, core.FaultNoStartupCheck)
}

func TestLeaveSurvivesDiskLoss_Negative(t *testing.T) {
	mustBreak(t, leaveAndLoseDisk, []string{"R16"}, core.FaultForgetLeave)
}

func TestKilledRunIsRemembered_Negative(t *testing.T) {
	mustBreak(t, killedRun, []string{"R3"}, core.FaultForgetShown)
}

func TestCopyOfNewestRun_Negative(t *testing.T) {
	mustBreak(t, copyOfNewestRun, []string{"R3"}, core.FaultForgetShown)
	mustBreak(t, copyOfNewestRun, []string{"R3"}, core.FaultNoMemory)
}

func TestRestoredMajorityWaits_Negative(t *testing.T) {
	mustBreak(t, restoredMajority, []string{"R3"}, core.FaultNoColdStart)
}

func TestRestoredWithoutNodeKeys_Negative(t *testing.T) {
	mustBreak(t, restoredWithoutKeys, []string{"R3"}, core.FaultOnlySigned)
}

func TestObjectionWithoutEvidence_Negative(t *testing.T) {
	mustBreak(t, restoredWithoutEvidence, []string{"R3"}, core.FaultNoObjection)
}

func TestLateWitness_Negative(t *testing.T) {
	mustBreak(t, lateWitness, []string{"R3"}, core.FaultAskOnce)
}

func TestReplacedFolderFollowsNobody_Negative(t *testing.T) {
	mustBreak(t, replacedFolder, []string{"R3"}, core.FaultReplacedFollows)
}

func TestUnsafeChange_Negative(t *testing.T) {
	mustBreak(t, unsafeChange, []string{"I14"}, core.FaultUnsafeChange)
	mustBreak(t, leaveDuringFailure, []string{"I14"}, core.FaultUnsafeChange)
}

func TestStalledMachineKeepsLeader_Negative(t *testing.T) {
	mustBreak(t, standStill, []string{"R18"}, core.FaultNoStallGrace)
}

func TestSchedule10SleepingLeader_Negative(t *testing.T) {
	mustBreak(t, schedule10, []string{"I15"}, core.FaultLeaseMonoOnly)
	mustBreak(t, schedule10, []string{"I15"}, core.FaultLeaseCached)
}

func TestSchedule11RestartInsideTheLease_Negative(t *testing.T) {
	mustBreak(t, schedule11, []string{"I15"}, core.FaultForgetContact)
}

func TestSchedule12LateTimeoutNow_Negative(t *testing.T) {
	mustBreak(t, schedule12, []string{"I15"}, core.FaultResumeLease)
}

func TestSchedule18RejectedConnections_Negative(t *testing.T) {
	mustBreak(t, schedule18(minET), []string{"I15"}, core.FaultSuspectLifts)
	mustBreak(t, schedule18(3*beat), []string{"I15"}, core.FaultSuspectLifts)
}

func TestSchedule29NoticeOfAnotherRun_Negative(t *testing.T) {
	mustBreak(t, schedule29, []string{"I15"}, core.FaultAnyBoot)
}

func TestSchedule20TakeoverThatNeverEnds_Negative(t *testing.T) {
	mustBreak(t, schedule20, []string{"I14"}, core.FaultNoTakeoverLimit)
}

func TestSchedule21LowerTermsAreAnswered_Negative(t *testing.T) {
	mustBreak(t, schedule21, []string{"I14"}, core.FaultNoTermAnswer)
}

func TestPreVoteGrantedInALowerTerm_Negative(t *testing.T) {
	mustBreak(t, lowerTermGrant(nobodyElse), []string{"I14"}, core.FaultDropGrant)
}

func TestNodesWithoutSpaceElectALeader_Negative(t *testing.T) {
	mustBreak(t, noSpace, []string{"I14"}, core.FaultNoSpaceNever)
}

func TestSchedule22Chained_Negative(t *testing.T) {
	mustBreak(t, schedule22chained, []string{"I15"}, core.FaultNoSticky)
}

func TestSchedule22QuorumLoss_Negative(t *testing.T) {
	mustBreak(t, schedule22quorumLoss, []string{"I14"}, core.FaultNoQuorumCheck)
}

func TestSchedule22DeafLeader_Negative(t *testing.T) {
	mustBreak(t, schedule22deaf, []string{"I14"}, core.FaultNoQuorumCheck)
}

func TestSchedule23TwoBootstraps_Negative(t *testing.T) {
	mustBreak(t, schedule23, []string{"I1"}, core.FaultUnpromisedBootstrap)
}

func TestSchedule26StickyCandidate_Negative(t *testing.T) {
	mustBreak(t, schedule26, []string{"I15"}, core.FaultSelfSticky)
}

func TestSchedule27UnacknowledgedLease_Negative(t *testing.T) {
	mustBreak(t, schedule27, []string{"I15"}, core.FaultLeaseUnacked)
}

func TestSchedule28SlowDisk_Negative(t *testing.T) {
	mustBreak(t, schedule28, []string{"I14"}, core.FaultNoBackoff)
}

func TestSchedule34ClockStepsBack_Negative(t *testing.T) {
	mustBreak(t, schedule34, []string{"I15"}, core.FaultLeaseRealOnly)
}

func TestVoteIsDurableBeforeItIsSent_Negative(t *testing.T) {
	mustBreak(t, voterCrash, []string{"I2"}, core.FaultNoPersist)
	mustBreak(t, voterCrash, []string{"I2"}, core.FaultNoVotePersist)
}

// TestTwoVotes_Negative: random faults find the violation.
func TestTwoVotes_Negative(t *testing.T) {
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

func TestRegisterSurvivesItsLeader_Negative(t *testing.T) {
	mustBreak(t, registerLeaderLost, []string{"I19"}, core.FaultNoConfigQuorum)
}

func TestRegisterIsReadFromTheNewestLeader_Negative(t *testing.T) {
	mustBreak(t, registerOldLeader, []string{"I19"}, core.FaultRegisterUnconfirmed)
}

// TestEveryFaultHasANegativeTest: each rule that can be switched off needs a test that detects it.
func TestEveryFaultHasANegativeTest(t *testing.T) {
	src, err := os.ReadFile("../../scripts/mutants/tables/raftify/core.txt")
	if err != nil {
		t.Fatal(err)
	}
	here, err := os.ReadFile("schedules_faults_test.go")
	if err != nil {
		t.Fatal(err)
	}
	elsewhere := map[string]string{
		"FaultAnyClaim":      "evidence is signed and verified by the driver: its own tests",
		"FaultPromoteBehind": "elections alone have nothing to catch up with: the simulator of the chain",
		"FaultEarlyReport":   "elections alone have no report: the simulator of the chain",
	}
	names := regexp.MustCompile(`(?m)^rule (Fault\w+) `).FindAllStringSubmatch(string(src), -1)
	if len(names) < 15 {
		t.Fatalf("found only %d switches", len(names))
	}
	for _, m := range names {
		if elsewhere[m[1]] == "" && !strings.Contains(string(here), "core."+m[1]) {
			t.Errorf("no test switches off %s", m[1])
		}
	}
}
