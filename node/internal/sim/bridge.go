package sim

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/modules/bridge"
	"github.com/baton-ha/baton/node/internal/modules/bridge/bridgeload"
	"github.com/baton-ha/baton/node/internal/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/internal/modules/bridge/evm"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/internal/sim/checker"
	"github.com/baton-ha/baton/node/internal/sim/simulated"
	"github.com/baton-ha/baton/node/internal/statemachine"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Parameters of the simulated bridge. In a run with a bridge, each replica acts as a listener, an approver and a
// submitter.
const (
	bridgeName    = "ext"
	bridgeAsset   = "ETH"
	bridgeParties = 3
	bridgeQuorum  = 2
	bridgeUsers   = 2

	externalName   = "external"
	externalPeriod = time.Second // block interval of the external chain
	externalFinal  = 2           // confirmations until a block is final
)

// externalChain holds the external chain at the other end of the bridge, and the users who move funds across it.
type externalChain struct {
	chain    *devchain.Chain
	url      string
	dial     func(ctx context.Context, network, address string) (net.Conn, error) // dials from the users' host
	contract ethsig.Address
	seed     uint64
	stop     func() // stops the external chain

	ending  chan struct{}  // closed to tell the users to start no new transfers
	moving  sync.WaitGroup // waits for the users' goroutines
	cancel  func()         // stops the users immediately
	api     *client.Client // shared by the users and the checks
	users   []*bridgeload.User
	clients []*evm.Client
}

// walletKey derives the EVM key of the i-th party with the given role from the seed.
func walletKey(seed uint64, role byte, i int) *ethsig.PrivateKey {
	var s [ethsig.PrivateKeyBytes]byte
	binary.BigEndian.PutUint64(s[:], seed)
	s[30], s[31] = role, byte(i+1)
	key, err := ethsig.NewPrivateKey(s[:])
	if err != nil {
		panic(err) // Cannot happen: the role byte makes the key nonzero, and the key is below the order of the curve.
	}
	return key
}

const (
	roleProcessor = iota + 1
	roleListener
	roleApprover
)

// newExternalChain starts an external chain with a contract, and adds the bridge to the genesis file.
func newExternalChain(n *simulated.Network, dial func(context.Context, string, string) (net.Conn, error), seed uint64,
	g *chain.Genesis,
) (*externalChain, error) {
	addr := netip.MustParseAddr("10.0.3.1")
	c, err := devchain.New(devchain.Config{Period: externalPeriod, FinalAfter: externalFinal})
	if err != nil {
		return nil, fmt.Errorf("external chain: %w", err)
	}
	l, err := n.NewHost(externalName, addr).Listen(context.Background(), "tcp", addr.String()+":8545")
	if err != nil {
		return nil, fmt.Errorf("external chain: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	server := &http.Server{Handler: c, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(l) }() // returns when the server is closed
	go c.Run(ctx)
	x := &externalChain{
		chain: c, url: "http://" + l.Addr().String(), dial: dial, seed: seed, ending: make(chan struct{}),
	}
	x.stop = func() {
		cancel()
		_ = server.Close()
		for _, c := range x.clients {
			c.Close()
		}
	}
	g.Processor.Bridge = chain.EVMAccount(walletKey(seed, roleProcessor, 0).Address())
	g.Listeners, g.Approvers = signers(seed, roleListener), signers(seed, roleApprover)
	ledger.SetBridges(g, ledger.Config{
		Name: bridgeName, ChainID: devchain.ChainID, PayGas: 300_000, FeeAccount: g.Processor.PublicKey,
		Assets: []ledger.Asset{{Asset: bridgeAsset, MinWithdraw: chain.NewAmount(1)}},
	})
	sets, _ := ledger.GenesisSets(g, bridgeName)
	deployer, err := x.client(dial, devchain.Key(0), "latest")
	if err != nil {
		return nil, err
	}
	defer deployer.Close()
	b := &ledger.Bridges(g)[0]
	d, err := deployer.Deploy(ctx, sets)
	if err != nil {
		return nil, fmt.Errorf("deploy the contract: %w", err)
	}
	b.Contract = d.Contract
	b.Start = d.Block
	x.contract = d.Contract
	return x, nil
}

func signers(seed uint64, role byte) chain.SignerSet {
	s := chain.SignerSet{Quorum: bridgeQuorum}
	for i := range bridgeParties {
		s.PublicKeys = append(s.PublicKeys, chain.EVMAccount(walletKey(seed, role, i).Address()))
	}
	return s
}

// client returns a client for the bridge contract on the external chain. Its transactions are paid for by payer.
func (x *externalChain) client(dial func(context.Context, string, string) (net.Conn, error), payer *ethsig.PrivateKey,
	finality string,
) (*evm.Client, error) {
	c, err := evm.New(evm.Config{
		URLs: []string{x.url}, ChainID: devchain.ChainID, Chain: chainID, Contract: x.contract, Finality: finality,
		Key:         payer,
		ResendAfter: 5 * time.Second, Timeout: 2 * time.Second, Dial: dial,
	})
	if err != nil {
		return nil, fmt.Errorf("client of the contract: %w", err)
	}
	return c, nil
}

// replicaWithRoles is a replica that acts as a bridge listener, approver and submitter.
type replicaWithRoles struct {
	*replica.Replica
	contract *evm.Client
}

// withRoles attaches the listener, approver and submitter of the i-th bridge party to replica r.
func (x *externalChain) withRoles(r *replica.Replica, p *process, i int, cfg *replica.Config) (server, error) {
	payer := devchain.Key(1 + i)
	contract, err := x.client(p.host.DialContext, payer, "finalized")
	if err != nil {
		return nil, err
	}
	if err := bridge.Attach(r, bridge.ServiceConfig{
		Logger: cfg.Logger, Submitter: new(payer.Address()),
		Listener: walletKey(x.seed, roleListener, i), Approver: walletKey(x.seed, roleApprover, i),
		Links: []bridge.Link{{
			Name: bridgeName, External: contract, Poll: externalPeriod, Rank: i, ResendAfter: 5 * time.Second,
		}},
	}); err != nil {
		return nil, err
	}
	return &replicaWithRoles{r, contract}, nil
}

// attach attaches the bridge service to a processor, with the key that signs payouts.
func (x *externalChain) attach(n *node.Node, cfg *node.Config) error {
	return bridge.Attach(n, bridge.ServiceConfig{
		Logger: cfg.Logger, Processor: walletKey(x.seed, roleProcessor, 0),
	})
}

// Run implements server.
func (r *replicaWithRoles) Run(ctx context.Context) error {
	defer r.contract.Close()
	return r.Replica.Run(ctx)
}

// startUsers starts the bridge users, who deposit and withdraw funds until stopUsers is called.
func (c *cluster) startUsers(parent context.Context) error {
	x := c.external
	if x == nil {
		return nil
	}
	var err error
	if x.api, err = client.New(c.urls(), client.Options{HTTP: c.http}); err != nil {
		return fmt.Errorf("client of the users: %w", err)
	}
	ctx, cancel := context.WithCancel(parent)
	x.cancel = cancel
	for i := range bridgeUsers {
		contract, err := x.client(x.dial, devchain.Key(devchain.Keys-1-i), "latest")
		if err != nil {
			return err
		}
		u, err := bridgeload.NewUser(bridgeload.Config{
			API: x.api, Contract: contract, Bridge: bridgeName, Asset: bridgeAsset,
			Limit: c.plan.For + recoveryLimit, Poll: externalPeriod,
		})
		if err != nil {
			return fmt.Errorf("user of the bridge: %w", err)
		}
		x.clients, x.users = append(x.clients, contract), append(x.users, u)
		x.moving.Go(func() {
			if err := u.Run(ctx, x.ending); err != nil {
				c.reportProblem("funds: %v", err)
			}
		})
	}
	return nil
}

// stopUsers tells the bridge users to stop, and waits until their last withdrawals are paid or ctx is done.
func (c *cluster) stopUsers(ctx context.Context) {
	x := c.external
	if x == nil {
		return
	}
	close(x.ending)
	defer context.AfterFunc(ctx, x.cancel)()
	x.moving.Wait()
}

// checkFunds waits until both chains agree, and compares all amounts.
func (c *cluster) checkFunds(parent context.Context, r *Report) *checker.Verdict {
	ctx, cancel := context.WithTimeout(parent, recoveryLimit)
	defer cancel()
	v := checker.NewVerdict("all deposits are credited and all withdrawals paid, once", "B1")
	x := c.external
	if x == nil {
		v.Result = checker.Skip
		return v.Describe("the chain has no bridge")
	}
	var audit *bridge.Audit
	var err error
	if !c.waitUntil(recoveryLimit, func() bool {
		audit, err = bridge.NewAudit(ctx, x.api, bridgeName, x.clients[0])
		return err == nil && audit.Executed == audit.Events && x.allClosed(ctx)
	}) {
		v.Fail("the two chains do not agree %v after the last transaction: %+v, %v", recoveryLimit, audit, err)
		return v
	}
	if a := audit.Assets[0]; a.Held != a.Owed {
		v.Fail("the contract holds %s, and all accounts %s", a.Held, a.Owed)
	}
	for _, u := range x.users {
		problems, err := u.Check(ctx)
		if err != nil {
			v.Fail("%v", err)
		}
		for _, p := range problems {
			v.Fail("%s", p)
		}
		r.Deposits += u.Deposits
		r.Withdrawals += u.Withdrawals
	}
	return v.Describe("%d deposits, %d withdrawals", r.Deposits, r.Withdrawals)
}

// allClosed reports whether the chain has no open withdrawal.
func (x *externalChain) allClosed(ctx context.Context) bool {
	open, err := x.api.Withdrawals(ctx, bridgeName, api.WithdrawalQuery{Limit: 1})
	return err == nil && len(open.Withdrawals) == 0
}

// confirmUpgrade confirms a proposed version on behalf of a quorum of listeners and a quorum of approvers, retrying
// each confirmation until the chain accepts or rejects it.
func (c *cluster) confirmUpgrade(version string, at block.Height) {
	if c.external == nil {
		return
	}
	text, err := json.Marshal(statemachine.UpgradeMessage{
		Type: statemachine.ConfirmUpgrade, Version: version, ProposedAt: at,
	})
	if err != nil {
		panic(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), recoveryLimit)
	defer cancel()
	for _, role := range []byte{roleListener, roleApprover} {
		for i := range bridgeQuorum {
			sender := c.external.api.NewSender(walletKey(c.external.seed, role, i))
			for _, err := sender.Send(ctx, text); ctx.Err() == nil; _, err = sender.Send(ctx, text) {
				c.logf("a confirmation of %s: %v", version, err)
				// A rejection means that the confirmation was already counted, or is no longer needed.
				if err == nil || client.IsCode(err, api.CodeRejected) {
					break
				}
			}
		}
	}
}
