// Package bridgesim adds a bridge to the simulator in node/test/sim. It runs an external chain, attaches the bridge
// roles to the replicas, simulates users who deposit and withdraw, and checks their funds at the end.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package bridgesim

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
	"github.com/baton-ha/baton/node/test/bridge/bridgeload"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// Parameters of the simulated bridge. In a run with a bridge, each replica acts as a listener, an approver and a
// submitter.
const (
	bridgeName    = "ext"
	bridgeAsset   = "ETH"
	bridgeParties = 3
	bridgeQuorum  = 2
	bridgeUsers   = 2

	externalPeriod = time.Second // block interval of the external chain
	externalFinal  = 2           // confirmations until a block is final
)

// Env is the environment that the simulator provides for a bridge.
type Env struct {
	Seed     uint64
	Genesis  *chain.Genesis // New adds the bridge to it
	Listener net.Listener   // where the external chain serves its RPC API
	Dial     Dial           // dials from the users' host
	Limit    time.Duration  // how long the cluster may take to recover from the last fault

	Logf, Problemf func(format string, args ...any)
	WaitUntil      func(limit time.Duration, ok func() bool) bool
}

// Dial opens a connection on the simulated network.
type Dial = func(ctx context.Context, network, address string) (net.Conn, error)

// Chain holds the external chain at the other end of the bridge, and the users who move funds across it.
type Chain struct {
	env      Env
	chain    *devchain.Chain
	url      string
	contract ethsig.Address
	stop     func() // stops the external chain

	ending  chan struct{}  // closed to tell the users to start no new transfers
	moving  sync.WaitGroup // waits for the users' goroutines
	cancel  func()         // stops the users immediately
	api     *client.Client // shared by the users and the checks
	users   []*bridgeload.User
	clients []*evm.Client
}

// walletKey derives the EVM key of the i-th party with the given role from the seed.
func walletKey(seed uint64, role byte, i int) *ethkey.PrivateKey {
	var s [ethkey.PrivateKeyBytes]byte
	binary.BigEndian.PutUint64(s[:], seed)
	s[30], s[31] = role, byte(i+1)
	key, err := ethkey.NewPrivateKey(s[:])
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

// New starts an external chain with a contract, and adds the bridge to the genesis file.
func New(env Env) (*Chain, error) {
	g, l, seed := env.Genesis, env.Listener, env.Seed
	c, err := devchain.New(devchain.Config{Period: externalPeriod, FinalAfter: externalFinal})
	if err != nil {
		return nil, fmt.Errorf("external chain: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	server := &http.Server{Handler: devchain.NewProvider(c, providerConfig(seed)), ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(l) }() // returns when the server is closed
	go c.Run(ctx)
	x := &Chain{env: env, chain: c, url: "http://" + l.Addr().String(), ending: make(chan struct{})}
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
	deployer, err := x.client(env.Dial, devchain.Key(0), "latest")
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

// providerConfig returns a provider that fails at random and limits the range of logs. All parties share it, so its
// rate limit is that of several plans together.
func providerConfig(seed uint64) devchain.ProviderConfig {
	const subscribers = 2*bridgeParties + bridgeUsers
	plan := []devchain.Plan{devchain.Alchemy(), devchain.QuickNode()}[seed%2]
	plan.Burst, plan.PerSecond = subscribers*plan.Burst, subscribers*plan.PerSecond
	dialect := []devchain.Dialect{nil, devchain.Erigon(), devchain.Nethermind()}[seed%3]
	return devchain.ProviderConfig{Plan: plan, Dialect: dialect, FailureRate: 0.03, Seed: seed}
}

func signers(seed uint64, role byte) chain.SignerSet {
	s := chain.SignerSet{Quorum: bridgeQuorum}
	for i := range bridgeParties {
		s.PublicKeys = append(s.PublicKeys, chain.EVMAccount(walletKey(seed, role, i).Address()))
	}
	return s
}

// client returns a client for the bridge contract on the external chain. Its transactions are paid for by payer.
func (x *Chain) client(dial Dial, payer *ethkey.PrivateKey, finality string) (*evm.Client, error) {
	c, err := evm.New(evm.Config{
		URLs: []string{x.url}, ChainID: devchain.ChainID, Chain: x.env.Genesis.ChainID, Contract: x.contract,
		Finality: finality, Key: payer,
		ResendAfter: 5 * time.Second, Timeout: 2 * time.Second, Dial: dial,
	})
	if err != nil {
		return nil, fmt.Errorf("client of the contract: %w", err)
	}
	return c, nil
}

// AttachRoles attaches the listener, approver and submitter of the i-th bridge party to replica r. Call release after
// the replica has stopped.
func (x *Chain) AttachRoles(r *replica.Replica, i int, dial Dial, log zerolog.Logger) (release func(), _ error) {
	payer := devchain.Key(1 + i)
	contract, err := x.client(dial, payer, "finalized")
	if err != nil {
		return nil, err
	}
	if err := roles.Attach(r, roles.ServiceConfig{
		Logger: log, Submitter: new(payer.Address()),
		Listener: walletKey(x.env.Seed, roleListener, i), Approver: walletKey(x.env.Seed, roleApprover, i),
		Links: []roles.Link{{
			Name: bridgeName, External: contract, Poll: externalPeriod, Rank: i, ResendAfter: 5 * time.Second,
		}},
	}); err != nil {
		return nil, err
	}
	return contract.Close, nil
}

// Attach attaches the bridge service to a processor, with the key that signs payouts.
func (x *Chain) Attach(n *processor.Node, log zerolog.Logger) error {
	return roles.Attach(n, roles.ServiceConfig{
		Logger: log, Processor: walletKey(x.env.Seed, roleProcessor, 0),
	})
}

// Reorganize replaces blocks of the external chain that are not final yet. force, between 0 and 1, selects the depth.
func (x *Chain) Reorganize(force float64) { x.chain.Reorg(1+uint64(force*externalFinal), false) }

// Stop stops the external chain.
func (x *Chain) Stop() { x.stop() }

// StartUsers starts the bridge users, who deposit and withdraw funds until StopUsers is called.
func (x *Chain) StartUsers(parent context.Context, api *client.Client, d time.Duration) error {
	x.api = api
	ctx, cancel := context.WithCancel(parent)
	x.cancel = cancel
	for i := range bridgeUsers {
		contract, err := x.client(x.env.Dial, devchain.Key(devchain.Keys-1-i), "latest")
		if err != nil {
			return err
		}
		u, err := bridgeload.NewUser(bridgeload.Config{
			API: x.api, Contract: contract, Bridge: bridgeName, Asset: bridgeAsset,
			Limit: d + x.env.Limit, Poll: externalPeriod,
		})
		if err != nil {
			return fmt.Errorf("user of the bridge: %w", err)
		}
		x.clients, x.users = append(x.clients, contract), append(x.users, u)
		x.moving.Go(func() {
			if err := u.Run(ctx, x.ending); err != nil {
				x.env.Problemf("funds: %v", err)
			}
		})
	}
	return nil
}

// StopUsers tells the bridge users to stop, and waits until their last withdrawals are paid or ctx is done.
func (x *Chain) StopUsers(ctx context.Context) {
	close(x.ending)
	defer context.AfterFunc(ctx, x.cancel)()
	x.moving.Wait()
}

// CheckFunds waits until both chains agree, and compares all amounts.
func (x *Chain) CheckFunds(parent context.Context, v *checker.Verdict) (deposits, withdrawals int) {
	ctx, cancel := context.WithTimeout(parent, x.env.Limit)
	defer cancel()
	var audit *roles.Audit
	var err error
	if !x.env.WaitUntil(x.env.Limit, func() bool {
		audit, err = roles.NewAudit(ctx, x.api, bridgeName, x.clients[0])
		return err == nil && audit.Backed != nil && audit.Executed == audit.Events && x.allClosed(ctx)
	}) {
		v.Fail("the two chains do not agree %v after the last transaction: %+v, %v", x.env.Limit, audit, err)
		return 0, 0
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
		deposits += u.Deposits
		withdrawals += u.Withdrawals
	}
	return deposits, withdrawals
}

// allClosed reports whether the chain has no open withdrawal.
func (x *Chain) allClosed(ctx context.Context) bool {
	open, err := x.api.Withdrawals(ctx, bridgeName, api.WithdrawalQuery{Limit: 1})
	return err == nil && len(open.Withdrawals) == 0
}

// ConfirmUpgrade confirms a proposed version on behalf of a quorum of listeners and a quorum of approvers, retrying
// each confirmation until the chain accepts or rejects it.
func (x *Chain) ConfirmUpgrade(version string, at block.Height) {
	text, err := json.Marshal(statemachine.UpgradeMessage{
		Type: statemachine.ConfirmUpgrade, Version: version, ProposedAt: at,
	})
	if err != nil {
		panic(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), x.env.Limit)
	defer cancel()
	for _, role := range []byte{roleListener, roleApprover} {
		for i := range bridgeQuorum {
			sender := x.api.NewSender(walletKey(x.env.Seed, role, i))
			for _, err := sender.Send(ctx, text); ctx.Err() == nil; _, err = sender.Send(ctx, text) {
				x.env.Logf("a confirmation of %s: %v", version, err)
				// A rejection means that the confirmation was already counted, or is no longer needed.
				if err == nil || client.IsCode(err, api.CodeRejected) {
					break
				}
			}
		}
	}
}
