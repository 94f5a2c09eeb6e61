// Package external sends payments to a cluster that runs elsewhere, while another program injects faults. It checks
// each fault's expectation, measures the longest client wait, and finally checks every receipt on every node.
//
// The two programs communicate through the marks file. [Run] creates it once payments are flowing, and the other
// program appends a line for each of its steps, as `baton-chaos external --help` describes. scripts/ansible/chaos.yml
// is such a program.
package external

import (
	"cmp"
	"context"
	"crypto/ed25519"
	cryptorand "crypto/rand"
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
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/report"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// accounts is at least the number of nodes, so that every node is some client's first choice.
	accounts = 6
	// balance is what each account receives. Payments are small and random, so it lasts for hours.
	balance = 10_000
	// Cost is the amount of the native asset that a run takes from [Config.Payer].
	Cost = accounts * balance

	expectMark = "expect "
	healMark   = "heal"
	endMark    = "end"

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

// Run sends payments until the marks file says "end", and writes a report to out. It returns an error only if it could
// not run the test.
func Run(ctx context.Context, cfg Config, out io.Writer) (checker.Result, error) {
	if _, err := os.Stat(cfg.Marks); err == nil {
		return checker.Fail, fmt.Errorf("%s already exists", cfg.Marks)
	}
	traffic := load.New(load.Config{
		Groups: 1, Members: accounts, Rate: cfg.Rate, DefaultTimeouts: true, Seed: rand.Uint64(), Balance: balance,
		Token: cfg.Token,
	})
	traffic.UseHTTP(cfg.HTTP)
	chainID, err := cfg.fund(ctx, traffic.Accounts)
	if err != nil {
		return checker.Fail, err
	}
	loading, stopLoading := context.WithCancel(ctx)
	defer stopLoading()
	if err := traffic.Start(loading, chainID, cfg.URLs); err != nil {
		return checker.Fail, err
	}
	faults, err := cfg.followMarks(ctx, traffic)
	if err != nil {
		return checker.Fail, err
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
	problems = append(cfg.checkReceipts(ctx, paid), problems...)
	result := checker.Pass
	if len(problems) > 0 {
		result = checker.Fail
	} else if len(faults) == 0 {
		result, problems = checker.Inconclusive, []string{"the marks file lists no fault"}
	}
	for _, f := range faults {
		if r, reason := f.judge(); r != checker.Pass {
			result = checker.Worst(result, r)
			problems = append(problems, f.name+": "+reason)
		}
	}
	details := "\n  " + strings.Join(problems, "\n  ")
	if result == checker.Pass {
		details = fmt.Sprintf(" all %d nodes confirm all %d receipts", len(cfg.URLs), len(paid))
	}
	_, err = fmt.Fprintf(out, "%s%s:%s\n", faultTable(faults, paid), report.Word(result), details)
	return result, err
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
	funded, err := cluster.NewSender(c.Payer).Transfer(ctx, "chaos-"+cryptorand.Text(), transfers...)
	if err := cmp.Or(err, funded.Reason); err != nil {
		return "", fmt.Errorf("fund the test accounts, which requires the built-in ledger and a balance of %d: %w",
			Cost, err)
	}
	chain, err := cluster.Chain(ctx)
	return chain.ID, err
}

// followMarks creates the marks file once every client has paid, and returns its faults when it says "end".
func (c Config) followMarks(ctx context.Context, traffic *load.Load) ([]fault, error) {
	cluster, err := c.client(c.URLs...)
	if err != nil {
		return nil, err
	}
	ctx, stopPolling := context.WithCancel(ctx)
	defer stopPolling()
	nodes := pollStatuses(ctx, cluster, c.URLs)
	for flowing := false; !flowing; _, flowing = traffic.LongestWait(traffic.StartedAt) {
		if !wait.Sleep(ctx, pollInterval) || time.Since(traffic.StartedAt) > clientTimeout {
			return nil, errors.Join(fmt.Errorf("payments did not start: %q", traffic.Violations()), ctx.Err())
		}
	}
	if err := os.WriteFile(c.Marks, nil, 0o600); err != nil {
		return nil, err
	}
	var faults []fault
	var current fault
	seen := 0
	for last := time.Now(); time.Since(last) < c.Silence; {
		if !wait.Sleep(ctx, pollInterval) {
			return nil, ctx.Err()
		}
		text, err := os.ReadFile(c.Marks)
		if err != nil {
			return nil, err
		}
		lines := strings.Split(string(text), "\n") // the last element is empty or incomplete
		for ; seen < len(lines)-1; seen++ {
			last = time.Now()
			line := strings.TrimSpace(lines[seen])
			if line == "" {
				return nil, fmt.Errorf("%s: line %d is empty", c.Marks, seen+1)
			}
			if name, ok := strings.CutPrefix(line, expectMark); ok {
				if current.expect, err = parseExpectation(name); err != nil {
					return nil, fmt.Errorf("%s: %w", c.Marks, err)
				}
				current.activeFrom = last
				continue
			}
			if line == healMark {
				if current.name == "" || current.activeFrom.IsZero() {
					return nil, fmt.Errorf("%s: %q must follow a fault's name and expectation", c.Marks, line)
				}
				current.held, current.during = last.Sub(current.activeFrom), nodes.latest()
				_, everyClient := traffic.LongestWait(current.activeFrom)
				current.served = everyClient && !traffic.FirstAck(last.Add(-finalPeriod)).IsZero()
				continue
			}
			if current.name != "" {
				current.after = nodes.latest()
				faults = append(faults, current)
			}
			if line == endMark {
				return faults, nil
			}
			current = fault{name: line, start: last.Sub(traffic.StartedAt), before: nodes.latest()}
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

// faultTable returns each fault's result, and the longest wait among the payments that were acknowledged in its period.
func faultTable(faults []fault, paid []load.Op) string {
	periods := append([]fault{{name: "no fault"}}, faults...)
	table := "longest wait  payments  expected         result        fault\n"
	for i, f := range periods {
		var longest time.Duration
		count := 0
		for _, op := range paid {
			if op.Return >= f.start && (i+1 == len(periods) || op.Return < periods[i+1].start) {
				longest = max(longest, op.Return-op.Sent())
				count++
			}
		}
		var expected string
		var result checker.Result
		if i > 0 {
			expected = f.expect.String()
			result, _ = f.judge()
		}
		table += fmt.Sprintf("%9d ms  %8d  %-15s  %-12s  %s\n", longest.Milliseconds(), count, expected,
			report.Word(result), f.name)
	}
	return table
}
