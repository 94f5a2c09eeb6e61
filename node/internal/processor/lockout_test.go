package processor

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
)

// blamingSupervisor blames every order group that runs. As with a real supervisor, the next process refuses the group.
type blamingSupervisor struct {
	mu     sync.Mutex
	groups map[[32]byte]string
}

func (*blamingSupervisor) Begin([32]byte, string, uint8) int       { return 0 }
func (*blamingSupervisor) End(int)                                 {}
func (*blamingSupervisor) ReportHang(_, _ [32]byte, _ string) bool { return false }
func (*blamingSupervisor) Restart()                                {}

func (s *blamingSupervisor) SetGroup(_ int, group [32]byte, _ bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.groups[group] = "a message of type noop"
}

func (s *blamingSupervisor) Poison() map[[32]byte]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.groups)
}

// The verdict and the metric that raises the alert report a refused order group for as long as it is refused, even if
// the account has stopped sending orders (A8).
func TestRefusedOrdersStayVisible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blamedOrder := [32]byte{1} // affects no valid order, so its report expires
		c, _ := running(t, 1, func(cfg *Config) {
			cfg.Supervisor = &blamingSupervisor{groups: map[[32]byte]string{blamedOrder: "one order"}}
		})
		account := pub(c.users[0])
		order := func(nonce int) error {
			_, err := finally(within(t), c.nodes[0], block.SignTx(c.users[0], fmt.Appendf(nil,
				`{"chain_id":"test","public_key":"%s","nonce":%d,"idempotency_key":"k%[2]d","messages":[{"type":"noop"}]}`,
				account, nonce)))
			return err
		}
		restart := func() {
			c.stop(0)
			c.start(0)
			c.leader()
		}
		alerts := func() bool { return c.samples(0, "baton_health")[string(api.ReasonHandler)] == 1 }
		if err := order(0); err != nil {
			t.Fatal(err)
		}
		restart()
		time.Sleep(execution.ProblemTTL + time.Minute) // of virtual time
		view := c.nodes[0].Cluster()
		verdict := health.Evaluate(&view)
		if verdict.Level != api.LevelWarning || len(verdict.Notes) != 1 ||
			!strings.Contains(verdict.Notes[0], account.String()[:16]) || !alerts() {
			t.Errorf("got the verdict %+v and alert %t, want both to report only the account", verdict, alerts())
		}
		if err := order(1); err == nil || !strings.Contains(err.Error(), "several of this account's orders") {
			t.Fatalf("got %v, want the order to be refused", err)
		}

		c.cfgs[0].Supervisor = nil // the service restarts
		restart()
		if err := order(1); err != nil || alerts() {
			t.Errorf("got %v and alert %t after the refusal has ended", err, alerts())
		}
	})
}
