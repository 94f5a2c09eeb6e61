package processor

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/config/settings"
)

// A connection that an outage has left in TCP's backoff blocks commits until its idle timeout. That timeout must leave
// time to reconnect and commit within ten election timeouts (I14), but must outlast the delays that elections tolerate.
func TestPeerIdleTimeoutFollowsTheElectionTimeout(t *testing.T) {
	cfg := DefaultConfig()
	for _, timeout := range []time.Duration{cfg.Election.Timeout.Std(), time.Second, 10 * time.Second} {
		cfg.Election.Timeout = settings.Duration(timeout)
		if idle := cfg.PeerLink().IdleTimeout; idle < 4*timeout || idle > 7*timeout {
			t.Errorf("the idle timeout is %v for an election timeout of %v", idle, timeout)
		}
	}
}
