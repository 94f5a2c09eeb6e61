//go:build faults

package submit

import (
	"testing"

	"github.com/baton-ha/baton/node/api"
)

// TestRejectionOfAnOldAttempt_Mutation shows that, with the rules disabled, a client receives the rejection of an old
// attempt while the leader still has a newer attempt in its pool.
func TestRejectionOfAnOldAttempt_Mutation(t *testing.T) {
	b := newTrackerFixture(t)
	b.Break(FaultAnyCopy)
	b.want(rejectedOldCopy(b), api.CodeRejected)
}

// TestAbandonedMessage_Mutation shows that, with the rules disabled, a leader admits a message that its origin has
// abandoned.
func TestAbandonedMessage_Mutation(t *testing.T) {
	b := newTrackerFixture(t)
	b.Break(FaultAnyCopy)
	if !copiesAfterGivingUp(b) {
		t.Error("the old message was refused")
	}
}

func TestReceiptOfAnOldVersion_Mutation(t *testing.T) {
	b := newTrackerFixture(t)
	b.Break(FaultOldVersion)
	if _, err := b.submitOne(executeOldVersion(b)); err == nil {
		t.Error("the executed transaction has its receipt without the rule")
	}
}
