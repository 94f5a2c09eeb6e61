package sim

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/localnet/checker"
)

const (
	externalName  = "external" // the host of the external chain
	bridgeParties = 3          // each is a replica that acts as a listener, an approver and a submitter
)

// externalChain is the chain at the other end of a bridge, with the users who move funds across it. The methods are
// documented on bridgesim.Chain.
type externalChain interface {
	Attach(n *processor.Node, log zerolog.Logger) error
	AttachRoles(r *replica.Replica, i int, dial dialFunc, log zerolog.Logger) (release func(), _ error)
	StartUsers(ctx context.Context, api *client.Client, d time.Duration) error
	StopUsers(ctx context.Context)
	ConfirmUpgrade(version string, at block.Height)
	Reorganize(force float64)
	CheckFunds(ctx context.Context, v *checker.Verdict) (deposits, withdrawals int)
	Stop()
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// newExternalChain starts an external chain, and adds its bridge to the genesis file. bridge_test.go sets it, so that
// applications that use this package through apptest do not compile the bridge. Without it, no plan has a bridge.
var newExternalChain func(c *cluster, seed uint64, users dialFunc) (externalChain, error)

// replicaWithRoles is a replica that acts as a bridge listener, approver and submitter.
type replicaWithRoles struct {
	*replica.Replica
	release func()
}

// Run implements server.
func (r *replicaWithRoles) Run(ctx context.Context) error {
	defer r.release()
	return r.Replica.Run(ctx)
}

// startUsers starts the bridge's users, if there is a bridge.
func (c *cluster) startUsers(ctx context.Context) error {
	if c.external == nil {
		return nil
	}
	api, err := client.New(c.urls(), client.Options{HTTP: c.http})
	if err != nil {
		return fmt.Errorf("client of the users: %w", err)
	}
	return c.external.StartUsers(ctx, api, c.plan.For)
}

// checkFunds waits until both chains agree, and compares all amounts.
func (c *cluster) checkFunds(ctx context.Context, r *Report) *checker.Verdict {
	v := checker.NewVerdict("all deposits are credited and all withdrawals paid, once", "B1")
	if c.external == nil {
		v.Result = checker.Skip
		return v.Describe("the chain has no bridge")
	}
	r.Deposits, r.Withdrawals = c.external.CheckFunds(ctx, v)
	return v.Describe("%d deposits, %d withdrawals", r.Deposits, r.Withdrawals)
}
