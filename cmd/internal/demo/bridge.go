package demo

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/funds"
	"github.com/baton-ha/baton/node/settings"
)

// BridgeOptions configure [RunBridge]. Of Options it uses Program, Binary, App, Section, Dir, Keep, Duration, Clients
// and BasePort.
type BridgeOptions struct {
	Options
	// RPC is the URL of an Ethereum node whose newest blocks are soon final. Empty stands for a devchain in this
	// process.
	RPC string
	// Payer has Ether on that chain. Nil stands for an account of the devchain.
	Payer *ethsig.PrivateKey
	// KillEvery is the time between two kills.
	KillEvery time.Duration
}

// Validate returns all invalid options, joined.
func (o BridgeOptions) Validate() error {
	err := o.Options.Validate()
	if o.KillEvery < 100*time.Millisecond || o.KillEvery > time.Hour {
		err = errors.Join(err, fmt.Errorf("--kill-every is %v: want 100ms to 1h", o.KillEvery))
	}
	return err
}

// BridgeReport is the result of [RunBridge]. Times are in milliseconds.
type BridgeReport struct {
	OK       bool     `json:"ok"`
	Problems []string `json:"problems"`
	ChainID  string   `json:"chain_id"`
	Dir      string   `json:"dir"`
	Kills    []string `json:"kills"`

	Deposits    int `json:"deposits"`
	Withdrawals int `json:"withdrawals"`
	// DepositMs is the time from a deposit's transaction to its credit, WithdrawMs that from a withdrawal to its
	// payment.
	DepositMs  Latency `json:"deposit_ms"`
	WithdrawMs Latency `json:"withdraw_ms"`

	Audit  *bridge.Audit `json:"audit"`
	Events []Event       `json:"events"`
}

const (
	// Each of the three sets has so many members, of which two must agree.
	partiesOfSet = 3
	submitters   = 2
	processors   = 3
	// gasFund is what each submitter gets: 1 Ether.
	gasFund = "1000000000000000000"
)

// bridgeRun is one run. Only the goroutine of do uses it, except for the users.
type bridgeRun struct {
	opts   BridgeOptions
	screen *Screen
	dir    string
	report *BridgeReport

	*cluster
	contract *evm.Client // reads the newest blocks
	users    []*funds.User
}

// RunBridge starts a cluster with a bridge to an external chain. Users move funds in and out, while the leader and one
// listener, approver and submitter after the other are killed. At the end it verifies the sums on both chains.
func RunBridge(ctx context.Context, opts BridgeOptions, screen *Screen) (*BridgeReport, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	screen.begin()
	dir, err := opts.directory()
	if err != nil {
		return nil, err
	}
	r := &bridgeRun{
		opts: opts, screen: screen, dir: dir,
		report: &BridgeReport{Problems: []string{}, Kills: []string{}},
	}
	err = r.do(ctx)
	screen.wipe()
	if err != nil {
		r.report.Problems = append(r.report.Problems, err.Error())
	}
	r.report.OK = len(r.report.Problems) == 0
	r.report.Events = screen.history()
	err = errors.Join(err, opts.removeDir(ctx, dir, r.report.OK, &r.report.Dir))
	switch {
	case ctx.Err() != nil:
		return r.report, errInterrupted
	case err == nil && !r.report.OK:
		err = fmt.Errorf("%w: %s", ErrProblems, r.report.Problems[0])
	case err == nil:
		screen.line(screen.paint(green,
			fmt.Sprintf(
				"%d deposits and %d withdrawals with %d kills: every amount arrived once, and the contract backs all",
				r.report.Deposits, r.report.Withdrawals, len(r.report.Kills))))
	}
	return r.report, err
}

func (r *bridgeRun) do(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.screen.line(r.screen.paint(bold,
		fmt.Sprintf(
			"%s demo: %d processors, %d of %d listeners and approvers, %d submitters, %v of deposits and withdrawals",
			r.opts.Program, processors, partiesOfSet-1, partiesOfSet, submitters, r.opts.Duration)))
	if r.opts.RPC == "" {
		if r.opts.RPC, err = launch.ServeDevchain(ctx, 0); err != nil {
			return err
		}
		r.opts.Payer = devchain.Key(0)
		r.screen.event(plain, "a small external chain runs at %s", r.opts.RPC)
	}
	set := config.KofN{K: partiesOfSet - 1, N: partiesOfSet}
	files := config.InitOptions{Out: r.dir, Nodes: processors, Listeners: set, Approvers: set, Submitters: submitters}
	if r.cluster, err = newCluster(ctx, r.opts.Options, files); err != nil {
		return err
	}
	defer r.close()
	r.report.ChainID = r.Genesis.ChainID
	for _, step := range []func(context.Context) error{r.deploy, r.fundSubmitters, r.startAll, r.moveFunds, r.verify} {
		if err := r.Guard(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

// deploy creates the contract and writes the files of the roles.
func (r *bridgeRun) deploy(ctx context.Context) error {
	cfg, start, err := r.AddBridge(ctx, r.opts.Program, []string{r.opts.Binary}, config.Bridge{
		RPC: []string{r.opts.RPC}, Poll: settings.Duration(100 * time.Millisecond),
		Patience: settings.Duration(3 * time.Second),
	}, r.opts.Payer)
	if err != nil {
		return err
	}
	r.screen.event(plain, "the contract %s is in block %d of the external chain", cfg.Contract, start)
	r.contract, err = evm.New(cfg)
	return err
}

// fundSubmitters gives each submitter Ether for gas.
func (r *bridgeRun) fundSubmitters(ctx context.Context) error {
	amount, err := chain.ParseAmount(gasFund)
	if err != nil {
		return err
	}
	paths, err := filepath.Glob(filepath.Join(r.dir, config.RoleSubmitter+"*", "keys", "*.json"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		key, err := r.opts.Program.LoadWalletKey(path)
		if err != nil {
			return err
		}
		if err := r.contract.Send(ctx, key.Address(), amount); err != nil {
			return fmt.Errorf("send Ether to a submitter: %w", err)
		}
	}
	return nil
}

func (r *bridgeRun) startAll(ctx context.Context) error {
	if err := launch.Start(slices.Concat(r.Nodes, r.Roles)...); err != nil {
		return err
	}
	leader, _, err := r.awaitLeader(ctx, 0)
	if err != nil {
		return err
	}
	if err := r.awaitReady(ctx, r.Roles...); err != nil {
		return err
	}
	r.screen.event(green, "%s leads, and all %d roles follow the chain", leader.ID, len(r.Roles))
	return nil
}

// moveFunds runs the users, and kills one node at a time meanwhile. All withdrawals are paid when it returns.
func (r *bridgeRun) moveFunds(ctx context.Context) error {
	for i := range r.opts.Clients {
		c, err := r.Client(i)
		if err != nil {
			return err
		}
		u, err := funds.NewUser(funds.Config{
			API: c, Contract: r.contract, Bridge: launch.BridgeName, Asset: launch.BridgeAsset,
			Limit: waitTimeout, Poll: pollEvery,
		})
		if err != nil {
			return err
		}
		r.users = append(r.users, u)
	}
	begin := time.Now()
	stop := make(chan struct{})
	var users sync.WaitGroup
	killing, end := context.WithCancelCause(ctx)
	defer end(nil)
	failures := make([]error, len(r.users))
	for i, u := range r.users {
		users.Go(func() {
			if failures[i] = u.Run(ctx, stop); failures[i] != nil {
				end(failures[i])
			}
		})
	}
	err := r.killOneByOne(killing, begin)
	close(stop)
	users.Wait()
	err = errors.Join(append(failures, err)...)
	if err == nil {
		r.screen.event(plain, "end of the traffic: every deposit was credited, and every withdrawal paid")
	}
	return err
}

// killOneByOne kills the leader, then one listener, approver and submitter after the other, again and again. Each
// starts again at once.
func (r *bridgeRun) killOneByOne(ctx context.Context, begin time.Time) error {
	end := begin.Add(r.opts.Duration)
	for k := 0; ; k++ {
		at := begin.Add(time.Duration(k+1) * r.opts.KillEvery)
		if at.After(end) {
			return until(ctx, end)
		}
		if err := until(ctx, at); err != nil {
			return err
		}
		victim, err := r.victim(ctx, k)
		if err != nil {
			return err
		}
		victim.Kill()
		r.report.Kills = append(r.report.Kills, victim.ID)
		r.screen.event(red, "kill -9 %s", victim.ID)
		if err := victim.Start(); err != nil {
			return err
		}
	}
}

// victim returns the node that is killed k-th.
func (r *bridgeRun) victim(ctx context.Context, k int) (*launch.Node, error) {
	kinds := []string{"", config.RoleListener, config.RoleApprover, config.RoleSubmitter}
	kind := kinds[k%len(kinds)]
	if kind == "" {
		leader, _, err := r.awaitLeader(ctx, 0)
		return leader, err
	}
	all := r.WithRole(kind)
	return all[k/len(kinds)%len(all)], nil
}

// verify compares the two chains with each other, and with the users' records.
func (r *bridgeRun) verify(ctx context.Context) error {
	c, err := r.Client(0)
	if err != nil {
		return err
	}
	audit, err := r.finalAudit(ctx, c)
	if err != nil {
		return err
	}
	r.report.Audit = audit
	a := audit.Assets[0]
	r.screen.event(plain, "the contract holds %s, and the accounts of the chain hold %s", a.Held, a.Supply)
	if !audit.Backed || a.Held != a.Supply {
		r.report.Problems = append(r.report.Problems,
			fmt.Sprintf("the contract holds %s for %s on the chain", a.Held, a.Supply))
	}
	var deposits, withdrawals []time.Duration
	for _, u := range r.users {
		problems, err := u.Check(ctx)
		if err != nil {
			return err
		}
		r.report.Problems = append(r.report.Problems, problems...)
		deposits = append(deposits, u.Deposits...)
		withdrawals = append(withdrawals, u.Withdrawals...)
	}
	r.report.Deposits = len(deposits)
	r.report.DepositMs = latencyOf(deposits)
	r.report.Withdrawals = len(withdrawals)
	r.report.WithdrawMs = latencyOf(withdrawals)
	for _, n := range r.Roles {
		if _, err := n.Terminate(ctx, waitTimeout); err != nil {
			r.report.Problems = append(r.report.Problems, err.Error())
		}
	}
	if err := r.stopAll(ctx); err != nil {
		return err
	}
	r.screen.event(plain, "all nodes exited with status 0 after SIGTERM")
	return nil
}

// finalAudit returns the audit after the chain has executed all events of the contract.
func (r *bridgeRun) finalAudit(parent context.Context, c *client.Client) (*bridge.Audit, error) {
	ctx, cancel := context.WithTimeout(parent, waitTimeout)
	defer cancel()
	var audit *bridge.Audit
	err := launch.Await(ctx, waitTimeout, "the execution of all events of the contract", func() (_ bool, err error) {
		audit, err = bridge.NewAudit(ctx, c, launch.BridgeName, r.contract)
		return err == nil && audit.Executed == audit.Events && audit.Assets[0].Open == "0", err
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %+v", err, audit)
	}
	return audit, nil
}
