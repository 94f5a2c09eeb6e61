package cli

import (
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// On a node's own machine, the account commands use the admin socket and need no --api.
func TestAccountOnLocalNode(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	clitest.MustContain(t, s.mustSucceed(s.on(0, "account show "+receiver)...), "\n1 native\n")
	clitest.MustContain(t, mustFail(t, s.on(0, "account history "+receiver)...), "index")
}
