package evmtest

import (
	"context"
	"errors"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
	"github.com/baton-ha/baton/node/test/bridge/bridgecluster"
	"github.com/baton-ha/baton/node/test/bridge/bridgeload"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

const (
	// waitLimit bounds each wait. A healthy cluster needs only seconds.
	waitLimit    = 2 * time.Minute
	pollInterval = 50 * time.Millisecond
)

// Users deposit and withdraw on go-ethereum while the leader, a listener, an approver and a submitter are killed in
// turn, and their provider fails at random. Every amount must arrive exactly once, and the contract must back all funds
// on the chain.
func TestFundsMoveWhileNodesAreKilled(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	program := build(t, "./cmd/baton")
	l := &lab{TB: t, node: startNode(t, Current)}
	l.mining(200*time.Millisecond, func() {
		c := startBridgedCluster(l, program)
		users := c.newUsers(4)
		l.check(c.Guard(t.Context(), func(ctx context.Context) error { return c.moveFunds(ctx, users) }))
		c.checkFunds(users)
		for _, n := range slices.Concat(c.Roles, c.Nodes) {
			if _, err := n.Terminate(t.Context(), waitLimit); err != nil {
				t.Errorf("stop %s: %v", n.ID, err)
			}
		}
	})
}

// bridgedCluster consists of three processors, three listeners, three approvers and two submitters, each in its own
// process. The listener and approver quorums are both two.
type bridgedCluster struct {
	*localnet.Cluster
	lab      *lab
	watcher  *localnet.Watcher
	contract *evm.Client
}

// startBridgedCluster deploys the contract and starts all nodes. The caller must be mining external blocks in the
// meantime.
func startBridgedCluster(l *lab, binary string) *bridgedCluster {
	ctx, program := l.Context(), config.Program{Name: "baton"}
	set := provision.KofN{K: 2, N: 3}
	files := provision.InitOptions{Out: l.TempDir(), Nodes: 3, Listeners: set, Approvers: set, Submitters: 2}
	var err error
	files.BasePort, err = localnet.FindPorts(ctx, files.Nodes+2*set.N+files.Submitters)
	l.check(err)
	c := &bridgedCluster{Cluster: localnet.NewCluster(), lab: l}
	l.Cleanup(c.Close)
	l.check(c.Init(program, []string{binary}, files))
	c.watcher = c.Watch(pollInterval, 2*time.Second)
	l.Cleanup(c.watcher.Close)

	plan := devchain.QuickNode()
	plan.Burst, plan.PerSecond = 500, 500 // all nodes and users share it, and poll twenty times faster than usual
	provider := httptest.NewServer(devchain.NewProvider(l.node, devchain.ProviderConfig{
		Plan: plan, Dialect: devchain.Erigon(), FailureRate: 0.03,
	}))
	l.Cleanup(provider.Close)
	link := config.Bridge{
		RPC: []string{provider.URL}, Poll: settings.Duration(100 * time.Millisecond),
		ResendAfter: settings.Duration(3 * time.Second),
	}
	deployed, _, err := bridgecluster.Add(ctx, c.Cluster, program, []string{binary}, link, gas)
	l.check(err)
	c.contract, err = evm.New(deployed)
	l.check(err)
	l.Cleanup(c.contract.Close)
	for _, n := range c.WithRole(config.RoleSubmitter) { // a submitter pays for gas
		key, err := program.LoadWalletKey(filepath.Join(n.Dir, "keys", "submitter.json"))
		l.check(err)
		l.check(c.contract.SendEther(ctx, key.Address(), chain.NewAmount(1e18)))
	}

	all := slices.Concat(c.Nodes, c.Roles)
	l.check(localnet.Start(all...))
	for _, n := range all {
		l.check(awaitReady(ctx, n))
	}
	return c
}

func awaitReady(ctx context.Context, n *localnet.Node) error {
	return localnet.Await(ctx, waitLimit, n.ID+" to be ready", func() (bool, error) {
		_, err := n.Get(ctx, "/readyz")
		return true, err
	})
}

func (c *bridgedCluster) newUsers(count int) (users []*bridgeload.User) {
	for i := range count {
		processors, err := c.Client(i)
		c.lab.check(err)
		u, err := bridgeload.NewUser(bridgeload.Config{
			API: processors, Contract: c.contract, Bridge: bridgecluster.Name, Asset: bridgecluster.Asset,
			Limit: waitLimit, Poll: pollInterval,
		})
		c.lab.check(err)
		users = append(users, u)
	}
	return users
}

// moveFunds runs the users' workloads while it kills nodes. If it returns nil, all withdrawals have been paid.
func (c *bridgedCluster) moveFunds(ctx context.Context, users []*bridgeload.User) error {
	stop := make(chan struct{})
	failures := make([]error, len(users))
	var running sync.WaitGroup
	for i, u := range users {
		running.Go(func() { failures[i] = u.Run(ctx, stop) })
	}
	err := c.killInTurn(ctx)
	close(stop)
	running.Wait()
	return errors.Join(err, errors.Join(failures...))
}

// killInTurn kills the leader and one node of each role, and then does so again with a different node of each role.
// Each node is restarted immediately. Funds must move between any two kills.
func (c *bridgedCluster) killInTurn(ctx context.Context) error {
	for round := range 2 {
		var leader *localnet.Node
		if err := c.watcher.Await(ctx, waitLimit, "a leader", func() bool {
			leader = c.watcher.Leader()
			return leader != nil
		}); err != nil {
			return err
		}
		victims := []*localnet.Node{leader}
		for _, role := range []string{config.RoleListener, config.RoleApprover, config.RoleSubmitter} {
			victims = append(victims, c.WithRole(role)[round])
		}
		for _, n := range victims {
			c.lab.Logf("kill -9 %s", n.ID)
			n.Kill()
			if err := n.Start(); err != nil {
				return err
			}
			if err := errors.Join(awaitReady(ctx, n), c.awaitEvents(ctx)); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitEvents waits until the chain has executed an event that the contract emitted after awaitEvents was called.
func (c *bridgedCluster) awaitEvents(ctx context.Context) error {
	var first *roles.Audit
	_, err := c.awaitAudit(ctx, "a further event of the contract", func(a *roles.Audit) bool {
		if first == nil {
			first = a
		}
		return a.Executed > first.Events
	})
	return err
}

// awaitAudit returns the first audit of both chains for which ready returns true.
func (c *bridgedCluster) awaitAudit(
	ctx context.Context, what string, ready func(a *roles.Audit) bool,
) (audit *roles.Audit, err error) {
	processors, err := c.Client(0)
	if err != nil {
		return nil, err
	}
	defer processors.Close()
	err = localnet.Await(ctx, waitLimit, what, func() (_ bool, err error) {
		audit, err = roles.NewAudit(ctx, processors, bridgecluster.Name, c.contract)
		if err == nil && errors.Is(audit.Err(), roles.ErrShortfall) {
			c.lab.Errorf("the audit reports a theft: %+v", audit)
		}
		return err == nil && ready(audit), err
	})
	return audit, err
}

// checkFunds compares the two chains with each other, and with the users' records.
func (c *bridgedCluster) checkFunds(users []*bridgeload.User) {
	l := c.lab
	audit, err := c.awaitAudit(l.Context(), "the execution of all events", func(a *roles.Audit) bool {
		return a.Executed == a.Events
	})
	l.check(err)
	if a := audit.Assets[0]; a.Held != a.Owed || a.Held == "0" {
		l.Errorf("the contract holds %s for %s on the chain: %+v", a.Held, a.Owed, audit)
	}
	for i, u := range users {
		problems, err := u.Check(l.Context())
		l.check(err)
		if len(problems) > 0 || u.Withdrawals == 0 {
			l.Errorf("user %d, with %d deposits and %d withdrawals: %q", i, u.Deposits, u.Withdrawals, problems)
		}
	}
}
