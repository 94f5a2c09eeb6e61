package sim

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/client"
)

// TestRejectionEndsTheWaitBehindIt sends 200 concurrent payments from one account, one of which is an overdraft.
// Whichever node the client uses, the other payments must fit in a few blocks, and must not wait for the rejected
// payment's nonce.
func TestRejectionEndsTheWaitBehindIt(t *testing.T) {
	const calls = 200
	// A node may delay a rejection by 100 ms. Waiting for the missing nonce would take 2 s, or 500 ms if the client
	// then tries a second node. The limit lies in between.
	const limit = 300 * ms
	inClientLab(t, 1, 2*ms, nil, func(s *clientLab) {
		users := s.newUsers()
		defer closeAll(users)
		for _, u := range users {
			for _, overdraft := range []int{1, 10, calls - 2} {
				sender := u.NewSender((<-s.payers).key)
				start, height := time.Now(), s.leader().node().Status().Height
				var wg sync.WaitGroup
				for i := range calls {
					payment, want := client.Transfer{To: s.receiver, Amount: "1"}, error(nil)
					if i == overdraft {
						payment.Amount, want = "1000000000000000", client.ErrRejected
					}
					message, err := payment.Message()
					if err != nil {
						s.t.Fatal(err)
					}
					wg.Go(func() {
						if _, err := sender.Send(s.t.Context(), message); !errors.Is(err, want) {
							s.t.Errorf("%s: call %d: got %v, want %v", u.first.id, i, err, want)
						} else if err == nil {
							s.paid.Add(1)
						}
					})
					synctest.Wait() // keeps the calls in order
				}
				wg.Wait()
				took, blocks := time.Since(start), s.leader().node().Status().Height-height
				s.t.Logf("%s, overdraft at %d: %v, %d blocks", u.first.id, overdraft, took, blocks)
				if took > limit || blocks > 10 {
					s.t.Errorf("%s, overdraft at %d: the calls took %v and %d blocks",
						u.first.id, overdraft, took, blocks)
				}
			}
		}
	})
}
