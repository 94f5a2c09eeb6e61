package sim

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/baton-ha/baton/node/test/bridge/bridgesim"
)

func init() {
	newExternalChain = func(c *cluster, seed uint64, users dialFunc) (externalChain, error) {
		addr := netip.MustParseAddr("10.0.3.1")
		l, err := c.net.NewHost(externalName, addr).Listen(context.Background(), "tcp", addr.String()+":8545")
		if err != nil {
			return nil, fmt.Errorf("external chain: %w", err)
		}
		return bridgesim.New(bridgesim.Env{
			Seed: seed, Genesis: c.genesis, Listener: l, Dial: users, Limit: recoveryLimit,
			Logf: c.logf, Problemf: c.reportProblem, WaitUntil: c.waitUntil,
		})
	}
}
