package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/bench/internal/load"
	"github.com/baton-ha/baton/node/bench/internal/proc"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/settings"
)

// bridgeOptions are the flags of `bench bridge`.
type bridgeOptions struct {
	baton   string
	count   int
	period  time.Duration
	measure time.Duration
	rounds  int
}

const (
	// bridgeUnit is what each account deposits and withdraws.
	bridgeUnit = 10
	bridgePoll = 200 * time.Millisecond
	// bridgeClients is how many accounts act at the same time.
	bridgeClients = 16
)

// bridgeBench is a cluster with a bridge to a chain in this process.
type bridgeBench struct {
	bridgeOptions
	cluster  *system
	api      *client.Client
	contract *evm.Client
	final    *evm.Client // reads final blocks only
	wallets  []*ethsig.PrivateKey
	start    uint64 // block of the contract
}

// runBridge measures deposits, withdrawals and the cost of wallets' signatures. There is one listener, one approver and
// one submitter.
func runBridge(ctx context.Context, bed *testbed, args []string) error {
	b := &bridgeBench{}
	fs := bed.flags("bench bridge", 17400)
	fs.StringVar(&b.baton, "baton", "bin/baton", "baton binary to measure")
	fs.IntVar(&b.count, "count", 500, "number of deposits, and of withdrawals")
	fs.DurationVar(&b.period, "period", time.Second, "time between two blocks of the external chain")
	fs.DurationVar(&b.measure, "measure", 3*time.Second, "duration of one measurement of signatures")
	fs.IntVar(&b.rounds, "rounds", 3, "number of these measurements; the report has their medians")
	if err := bed.open(fs, args); err != nil {
		return err
	}
	if err := b.startAll(ctx, bed); err != nil {
		return err
	}
	for _, measure := range []func(context.Context) error{b.deposits, b.withdrawals, b.signatures, b.audit} {
		if err := measure(ctx); err != nil {
			return err
		}
	}
	return b.cluster.Err()
}

// startAll starts the external chain, the processors, a listener and an approver.
func (b *bridgeBench) startAll(ctx context.Context, bed *testbed) error {
	rpc, err := launch.ServeDevchain(ctx, b.period)
	if err != nil {
		return err
	}
	one := config.KofN{K: 1, N: 1}
	fund := funds()
	for range b.count {
		key, err := ethsig.GenerateKey()
		if err != nil {
			return err
		}
		b.wallets = append(b.wallets, key)
		fund[accountHex(key)] = map[string]string{chain.NativeAsset: fmt.Sprint(startBalance)}
	}
	files := config.InitOptions{Out: bed.dir, Fund: fund, Listeners: one, Approvers: one, Submitters: 1}
	if b.cluster, err = bed.addBaton("baton", b.baton, files); err != nil {
		return err
	}
	link := config.Bridge{RPC: []string{rpc}, Poll: settings.Duration(bridgePoll)}
	cfg, start, err := b.cluster.AddBridge(ctx, config.Program{Name: "baton"}, strings.Fields(b.baton), link,
		devchain.Key(0))
	if err != nil {
		return err
	}
	b.start = start
	if b.contract, err = evm.New(cfg); err != nil {
		return err
	}
	cfg.Finality = "finalized"
	if b.final, err = evm.New(cfg); err != nil {
		return err
	}
	if b.api, err = b.cluster.Client(0); err != nil {
		return err
	}
	if err := b.cluster.start(ctx); err != nil {
		return err
	}
	return errors.Join(b.startRole(config.RoleListener), b.startRole(config.RoleApprover))
}

func (b *bridgeBench) startRole(role string) error { return launch.Start(b.cluster.WithRole(role)...) }

func accountHex(key *ethsig.PrivateKey) string {
	account := chain.EVMAccount(key.Address())
	return hex.EncodeToString(account[:])
}

// each calls f for each wallet, bridgeClients at a time.
func (b *bridgeBench) each(f func(i int) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(b.wallets))
	places := make(chan struct{}, bridgeClients)
	for i := range b.wallets {
		places <- struct{}{}
		wg.Go(func() {
			errs[i] = f(i)
			<-places
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// until polls until ready returns true, and returns the time.
func until(ctx context.Context, what string, ready func() (bool, error)) (time.Time, error) {
	err := launch.Await(ctx, 5*time.Minute, what, ready)
	return time.Now(), err
}

// deposits measures the time from final deposits to credits.
func (b *bridgeBench) deposits(ctx context.Context) error {
	begin := time.Now()
	var wg sync.WaitGroup // a deposit waits for its block, so all are sent at once
	errs := make([]error, len(b.wallets))
	for i, key := range b.wallets {
		wg.Go(func() {
			_, errs[i] = b.contract.Deposit(ctx, chain.EVMAccount(key.Address()), ethsig.Address{},
				chain.NewAmount(bridgeUnit))
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("deposit: %w", err)
	}
	last := uint64(1 + b.count) // the first event has the keys
	final, err := until(ctx, "final deposits", func() (bool, error) {
		events, err := b.final.Events(ctx, 0, b.start, int(last))
		return uint64(len(events)) == last, err
	})
	if err != nil {
		return err
	}
	credited, err := until(ctx, "credits", func() (bool, error) {
		all, err := b.api.Bridges(ctx)
		return err == nil && all.Bridges[0].Events >= last, err
	})
	if err != nil {
		return err
	}
	after := credited.Sub(final)
	fmt.Printf(
		"deposits      %d in %.1f s, %.0f a second; the last one was credited %.0f ms after it was final (aim: 2 "+
			"polls and 100 ms, %.0f ms)\n", b.count,
		credited.Sub(begin).Seconds(), float64(b.count)/credited.Sub(begin).Seconds(), ms(after),
		ms(2*bridgePoll+100*time.Millisecond))
	return nil
}

// withdrawals measures how many external blocks the payments of many open withdrawals take.
func (b *bridgeBench) withdrawals(ctx context.Context) error {
	begin := time.Now()
	err := b.each(func(i int) error {
		text, err := json.Marshal(ledger.WithdrawMessage{
			Bridge: launch.BridgeName, To: b.wallets[i].Address(), Asset: launch.BridgeAsset,
			Amount: chain.NewAmount(bridgeUnit),
		})
		if err != nil {
			return err
		}
		_, err = b.api.NewSender(b.wallets[i]).Send(ctx, text)
		return err
	})
	if err != nil {
		return fmt.Errorf("withdraw: %w", err)
	}
	opened := time.Now()
	approved, err := until(ctx, "approvals", func() (bool, error) {
		list, err := b.api.Withdrawals(ctx, launch.BridgeName, api.WithdrawalQuery{Limit: b.count})
		return err == nil && !slices.ContainsFunc(list.Withdrawals, func(w api.Withdrawal) bool {
			return w.State != api.WithdrawalApproved
		}), err
	})
	if err != nil {
		return err
	}
	before, err := b.contract.Holdings(ctx, []ethsig.Address{{}})
	if err != nil {
		return err
	}
	if err := b.startRole(config.RoleSubmitter); err != nil {
		return err
	}
	var first, last uint64 // blocks with payments
	if _, err = until(ctx, "payments", func() (bool, error) {
		now, err := b.contract.Holdings(ctx, []ethsig.Address{{}})
		if err != nil {
			return false, err
		}
		if last = now.Block; now.Events == before.Events {
			first = last + 1
		}
		return now.Amounts[ethsig.Address{}].IsZero(), nil
	}); err != nil {
		return err
	}
	fmt.Printf(
		"withdrawals   %d opened in %.1f s and approved %.1f s later; the submitter started then, and paid all "+
			"within %d external blocks (aim: 5; one at a time: %d)\n",
		b.count, opened.Sub(begin).Seconds(), approved.Sub(opened).Seconds(), last-first+1, b.count)
	return nil
}

// signatures compares transactions of wallets with those of Ed25519 keys.
func (b *bridgeBench) signatures(ctx context.Context) error {
	st, err := b.cluster.state(ctx)
	if err != nil {
		return err
	}
	var perSecond, perTx []float64
	for range b.rounds {
		var rate, cpu [2]float64
		for kind := range 2 {
			keys := make([]client.PrivateKey, bridgeClients)
			for i := range keys {
				if keys[i] = load.Key(i); kind == 1 {
					keys[i] = b.wallets[i]
				}
			}
			if rate[kind], cpu[kind], err = b.pay(ctx, keys, st.pids); err != nil {
				return err
			}
		}
		perSecond = append(perSecond, rate[1]/rate[0])
		perTx = append(perTx, cpu[1]/cpu[0])
	}
	fmt.Printf(
		"signatures    transactions of wallets need %.2f of the CPU time of those of Ed25519 keys, and %d clients "+
			"get %.2f of the throughput\n",
		median(perTx), bridgeClients, median(perSecond))
	return nil
}

// pay sends payments with each key. It returns the transactions a second, and the processors' CPU seconds for each.
func (b *bridgeBench) pay(ctx context.Context, keys []client.PrivateKey, pids []int) (perSecond, perTx float64,
	err error,
) {
	before, err := proc.Read(pids)
	if err != nil {
		return 0, 0, err
	}
	var wg sync.WaitGroup
	var count atomic.Int64
	errs := make([]error, len(keys))
	end := time.Now().Add(b.measure)
	for i, key := range keys {
		wg.Go(func() {
			s := b.api.NewSender(key)
			to := config.PublicKey(load.Key(i + 1))
			for errs[i] == nil && time.Now().Before(end) {
				_, errs[i] = s.Transfer(ctx, client.Transfer{To: to, Amount: "1"})
				count.Add(1)
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return 0, 0, err
	}
	now, err := proc.Read(pids)
	if err != nil {
		return 0, 0, err
	}
	use := now.Since(before)
	n := float64(count.Load())
	return n / use.Seconds, sum(use.PIDs) * use.Seconds / n, nil
}

// audit returns an error if the contract does not hold what the chain has.
func (b *bridgeBench) audit(ctx context.Context) error {
	a, err := bridge.NewAudit(ctx, b.api, launch.BridgeName, b.contract)
	if err == nil && !a.Backed {
		err = fmt.Errorf("the contract holds too little: %+v", a)
	}
	return err
}
