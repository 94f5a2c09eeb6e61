// Package external sends payments to a cluster that runs elsewhere, while another program injects faults. It measures
// the longest client wait for each fault, and then checks every receipt on every node.
//
// The two programs communicate through the marks file. [Run] creates it once payments are flowing. The other program
// appends a line with a name just before each fault, and the line "end" after the cluster has recovered from the last
// one. scripts/ansible/chaos.yml is such a program.
package external

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/sim/load"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// accounts is at least the number of nodes, so that every node is some client's first choice.
	accounts = 6
	// balance is what each account receives. Payments are small and random, so it lasts for hours.
	balance = 10_000
	// Cost is the amount of the native asset that a run takes from [Config.Payer].
	Cost = accounts * balance

	endMark      = "end"
	pollInterval = 20 * time.Millisecond
	// clientTimeout is how long a healthy cluster may take to respond.
	clientTimeout = 2 * time.Minute
)

// Config describes a run.
type Config struct {
	URLs  []string // the API of each node
	HTTP  *http.Client
	Token string // needs the scopes submit and read; empty if the API is open
	// Payer funds the test accounts, which are generated anew for each run.
	Payer client.PrivateKey
	Rate  float64 // payments per second
	Marks string  // path of the marks file, which must not exist
	// Silence is how long Run waits for the next mark before it assumes that the other program has died.
	Silence time.Duration
}

// fault is a line of the marks file. Its period lasts until the next fault starts.
type fault struct {
	name  string
	start time.Duration // since the start of the load
}

// Run sends payments until the marks file says "end", and writes a report to out. It returns an error if a check fails.
func Run(ctx context.Context, cfg Config, out io.Writer) error {
	if _, err := os.Stat(cfg.Marks); err == nil {
		return fmt.Errorf("%s already exists", cfg.Marks)
	}
	traffic := load.New(load.Config{
		Groups: 1, Members: accounts, Rate: cfg.Rate, DefaultTimeouts: true, Seed: rand.Uint64(), Balance: balance,
		Token: cfg.Token,
	})
	traffic.UseHTTP(cfg.HTTP)
	chainID, err := cfg.fund(ctx, traffic.Accounts)
	if err != nil {
		return err
	}
	loading, stopLoading := context.WithCancel(ctx)
	defer stopLoading()
	if err := traffic.Start(loading, chainID, cfg.URLs); err != nil {
		return err
	}
	faults, err := cfg.followMarks(ctx, traffic)
	if err != nil {
		return err
	}
	finishing, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	traffic.Finish(finishing)
	problems := traffic.Violations()
	if finishing.Err() != nil {
		problems = append(problems, fmt.Sprintf("a client was still waiting %v after the last fault", clientTimeout))
	}
	stopLoading()

	paid := acknowledged(traffic.Ops())
	table, stalled := waitTable(faults, paid)
	problems = append(append(cfg.checkReceipts(ctx, paid), problems...), stalled...)
	if len(problems) > 0 {
		_, err := fmt.Fprintf(out, "%sFAILED:\n  %s\n", table, strings.Join(problems, "\n  "))
		return errors.Join(errors.New("the cluster failed the test"), err)
	}
	_, err = fmt.Fprintf(out, "%spassed: all %d nodes confirm all %d receipts\n", table, len(cfg.URLs), len(paid))
	return err
}

func (c Config) client(urls ...string) (*client.Client, error) {
	return client.New(urls, client.Options{HTTP: c.HTTP, Token: c.Token})
}

// fund gives the accounts their balances, and returns the chain ID. It first contacts each node, because clients would
// silently avoid a node with a wrong address or certificate.
func (c Config) fund(ctx context.Context, to []load.Account) (chainID string, err error) {
	ctx, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	cluster, err := c.client(c.URLs...)
	if err != nil {
		return "", err
	}
	for _, url := range c.URLs {
		if _, err := cluster.StatusOf(ctx, url); err != nil {
			return "", fmt.Errorf("contact %s: %w", url, err)
		}
	}
	var transfers []client.Transfer
	for _, a := range to {
		transfers = append(transfers,
			client.Transfer{To: a.Key.Public().(ed25519.PublicKey), Amount: strconv.Itoa(balance)})
	}
	if _, err := cluster.NewSender(c.Payer).Transfer(ctx, transfers...); err != nil {
		return "", fmt.Errorf("fund the test accounts, which requires the built-in ledger and a balance of %d: %w",
			Cost, err)
	}
	chain, err := cluster.Chain(ctx)
	return chain.ID, err
}

// followMarks creates the marks file once every client has paid, and returns its faults when it says "end".
func (c Config) followMarks(ctx context.Context, traffic *load.Load) ([]fault, error) {
	for flowing := false; !flowing; _, flowing = traffic.LongestWait(traffic.StartedAt) {
		if !wait.Sleep(ctx, pollInterval) || time.Since(traffic.StartedAt) > clientTimeout {
			return nil, errors.Join(fmt.Errorf("payments did not start: %q", traffic.Violations()), ctx.Err())
		}
	}
	if err := os.WriteFile(c.Marks, nil, 0o600); err != nil {
		return nil, err
	}
	var faults []fault
	for last := time.Now(); time.Since(last) < c.Silence; {
		if !wait.Sleep(ctx, pollInterval) {
			return nil, ctx.Err()
		}
		text, err := os.ReadFile(c.Marks)
		if err != nil {
			return nil, err
		}
		lines := strings.Split(string(text), "\n") // the last element is empty or incomplete
		for i := len(faults); i < len(lines)-1; i++ {
			if lines[i] == endMark {
				return faults, nil
			}
			last = time.Now()
			faults = append(faults, fault{lines[i], last.Sub(traffic.StartedAt)})
		}
	}
	return nil, fmt.Errorf("nothing was appended to %s for %v", c.Marks, c.Silence)
}

func acknowledged(ops []load.Op) (paid []load.Op) {
	for _, op := range ops {
		if op.Kind == load.Transfer && op.Outcome == load.Done {
			paid = append(paid, op)
		}
	}
	return paid
}

// waitTable returns the longest wait among the payments that were acknowledged in each fault's period. A period without
// any payment is a problem.
func waitTable(faults []fault, paid []load.Op) (table string, problems []string) {
	periods := append([]fault{{name: "no fault"}}, faults...)
	table = "longest wait  payments  fault\n"
	for i, f := range periods {
		var longest time.Duration
		count := 0
		for _, op := range paid {
			if op.Return >= f.start && (i+1 == len(periods) || op.Return < periods[i+1].start) {
				longest = max(longest, op.Return-op.Sent())
				count++
			}
		}
		if count == 0 {
			problems = append(problems, fmt.Sprintf("no payment was acknowledged during %q", f.name))
		}
		table += fmt.Sprintf("%9d ms  %8d  %s\n", longest.Milliseconds(), count, f.name)
	}
	return table, problems
}
