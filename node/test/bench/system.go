package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/baseline"
	"github.com/baton-ha/baton/node/test/bench/internal/delay"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

const (
	nodes        = 3
	validators   = 4 // CometBFT needs four nodes to survive the loss of one
	chainID      = "bench"
	startBalance = 100_000_000
	// startTimeout is how long a cluster may take to load its accounts and elect a leader.
	startTimeout   = 3 * time.Minute
	requestTimeout = 5 * time.Second
)

// system is a cluster under test. Nothing polls it in the background, because that would add to its CPU time.
type system struct {
	*localnet.Cluster
	name    string
	hosts   []string    // the nodes' addresses; nil on loopback
	nonces  []uint64    // number of acknowledged transactions, by account
	fsyncs  proc.Fsyncs // used only with testbed.countFsyncs or slowDisk
	packets delay.Meter // the delays of the packets between nodes

	chainID  string
	workload load.Workload
	// balanceChanges is the effect of the load generator's acknowledged transactions on each account's native balance.
	balanceChanges [load.Accounts]int64
	// recipients contains the expected balances of a sample of the accounts that clients pay at random, by number.
	recipients map[int]int64

	members []baseline.Member // the addresses of a peer's nodes; nil for baton
}

func (s *system) isBaton() bool { return s.members == nil }

// signalComet sends SIGSTOP or SIGCONT to the nodes if s is CometBFT, and does nothing otherwise. CometBFT's validators
// poll their peers even when idle, which would take CPU time away from the system being measured.
func (s *system) signalComet(sig syscall.Signal) {
	if s.name != peerComet {
		return
	}
	for _, n := range s.Nodes {
		_ = n.Signal(sig) // check reports a node that has exited
	}
}

// addrs returns the host and port of each node's API.
func (s *system) addrs() (all []string) {
	for _, url := range s.URLs() {
		all = append(all, strings.TrimPrefix(url, "http://"))
	}
	return all
}

func status(ctx context.Context, n *localnet.Node) (st api.Status, err error) {
	err = n.GetJSON(ctx, requestTimeout, "/v1/status", &st)
	return st, err
}

// state summarizes the status of all nodes.
type state struct {
	pids         []int          // of the worker processes
	height, term uint64         // the maximum over all nodes; a peer's height is its log index
	leader       *localnet.Node // nil unless all nodes report the same leader
	settled      bool           // all nodes have the same height and term
}

func (s *system) state(ctx context.Context) (state, error) {
	sum := state{settled: true}
	var first api.Status
	agreed := true
	for i, n := range s.Nodes {
		st, err := status(ctx, n)
		if err != nil {
			return state{}, cmp.Or(s.Err(), err)
		}
		if i == 0 {
			first = st
		}
		if st.State == api.StateLeader {
			sum.leader = n
		}
		sum.pids = append(sum.pids, st.PID)
		sum.height = max(sum.height, uint64(st.Height))
		sum.term = max(sum.term, st.Term)
		sum.settled = sum.settled && st.Height == first.Height && st.Term == first.Term
		agreed = agreed && st.Leader != "" && st.Leader == first.Leader
	}
	if !agreed {
		sum.leader = nil
	}
	return sum, nil
}

// await waits until all nodes report the same leader. If settled is true, they must also report the same height and
// term.
func (s *system) await(ctx context.Context, settled bool) (st state, err error) {
	err = s.Guard(ctx, func(ctx context.Context) error {
		return localnet.Await(ctx, startTimeout, "the nodes of "+s.name+" to agree", func() (bool, error) {
			st, err = s.state(ctx)
			return st.leader != nil && (st.settled || !settled), err
		})
	})
	return st, err
}

// start starts all nodes and waits for a leader.
func (s *system) start(ctx context.Context) error {
	if err := localnet.Start(s.Nodes...); err != nil {
		return err
	}
	_, err := s.await(ctx, false)
	return err
}

// grow appends blocks that contain one payment each.
func (s *system) grow(ctx context.Context, leader *localnet.Node, blocks int) error {
	probe, err := load.NewProbe(chainID, 0, s.addrs()[leader.Index], s.nonces[0])
	if err != nil {
		return err
	}
	defer probe.Close()
	for ; blocks > 0 && err == nil; blocks-- {
		_, err = probe.Send(ctx)
	}
	s.nonces[0] = probe.Nonce()
	return err
}

// check verifies that no transaction was lost or duplicated: on every node, each account's nonce must equal its number
// of acknowledged transactions.
func (s *system) check(ctx context.Context, nonces []uint64) error {
	for _, n := range s.Nodes {
		for i, want := range nonces {
			var acc api.Account
			if err := localnet.Await(ctx, 10*time.Second, "the last block", func() (bool, error) {
				err := n.GetJSON(ctx, requestTimeout, "/v1/accounts/"+publicHex(i)+"?consistency=local", &acc)
				return acc.Nonce == want, err
			}); err != nil {
				return fmt.Errorf("%s, %s: account %d has nonce %d, but %d transactions were acknowledged: %w",
					s.name, n.ID, i, acc.Nonce, want, err)
			}
		}
	}
	return s.Err()
}

// checkBalances verifies the balances of all funded accounts and of the sampled recipients on every node. Call it after
// check, which waits until the nodes have executed all transactions.
func (s *system) checkBalances(ctx context.Context) error {
	balances := map[chain.PublicKey]int64{}
	for i, change := range s.balanceChanges {
		balances[fundedAccount(i)] = startBalance + change
	}
	for i, held := range s.recipients {
		balances[aged.Account(i)] = held
	}
	// Thousands of sequential requests would take minutes on a busy machine.
	const readers = 32
	slots := make(chan struct{}, readers)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var wg sync.WaitGroup
	for id, want := range balances {
		for _, n := range s.Nodes {
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				if got, err := balance(ctx, n, id); err != nil {
					fail(fmt.Errorf("%s, %s: %w", s.name, n.ID, err))
				} else if got != want {
					fail(fmt.Errorf("%s, %s: account %v has balance %d, want %d", s.name, n.ID, id, got, want))
				}
			})
		}
	}
	wg.Wait()
	return context.Cause(ctx)
}
