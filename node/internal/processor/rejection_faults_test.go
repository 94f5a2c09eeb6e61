//go:build faults

package processor

import (
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/internal/submit"
)

func withAnyCopy(n *Node) { n.submit.Break(submit.FaultAnyCopy) }

// TestRejected409StaysOut_Mutation shows that, with the forwarding rules disabled, a client receives 409 while a later
// attempt of the same transaction is still in flight, and that attempt is then executed.
func TestRejected409StaysOut_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if rejected, executed := executedAfter409(t, 6, withAnyCopy); executed == 0 {
			t.Errorf("none of %d that were answered 409 was executed", rejected)
		}
	})
}

// TestRejected422StaysOut_Mutation shows that, with the forwarding rules disabled, a leader executes an attempt that
// was sent to it in an earlier term.
func TestRejected422StaysOut_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if !executedAfter422(t, withAnyCopy) {
			t.Error("the old attempt was not executed")
		}
	})
}

func TestLateClientPaysOnce_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if paid, err := payLate(t, func(cfg *Config) { cfg.mutant.rules = []string{goneIsBadNonce} }); paid != "14" {
			t.Errorf("without the rule a payment of 7 gave the receiver %s: %v", paid, err)
		}
	})
}

func TestPaymentInGapPaysOnce_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGapCluster(t, func(cfg *Config) { cfg.mutant.rules = []string{ignoreGap} })
		if paid, err := c.resendLost(); paid != "14" {
			t.Errorf("without the rule a payment of 7 gave the receiver %s: %v", paid, err)
		}
	})
}

func trustOwnClock(cfg *Config) { cfg.mutant.rules = []string{ownClock} }

func TestLeaderWithWrongClock_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if ahead := leadWithWrongClock(t, tenYears, trustOwnClock); ahead < tenYears/2 {
			t.Errorf("without the rule the block is only %v ahead", ahead)
		}
	})
}

func TestGenesisInTheFuture_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, err := payBeforeGenesis(t, trustOwnClock); err != nil {
			t.Errorf("without the rule no block of the future was signed: %v", err)
		}
	})
}
