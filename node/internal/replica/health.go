package replica

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/health/fitness"
	"github.com/baton-ha/baton/node/internal/server"
)

// tokenAdvice is the next step for a replica that the processors refuse.
const tokenAdvice = "Set the replica's keys.token to a token with the submit, read and monitor scopes. See " +
	"operating/access.md."

// healthChecker finds the health problems that only a replica can have. The health monitor polls it.
type healthChecker struct {
	*statusReporter
	disk *fitness.Monitor

	awaited      block.Height // height of the block that the replica is waiting for, or 0; see isStalled
	awaitedSince time.Time
}

// stallTimeout is how long a replica may wait for a block that the processors already have before it reports itself as
// stuck.
const stallTimeout = 10 * time.Second

// isStalled reports whether the next block has been missing for stallTimeout. Only the monitor calls it.
func (h *healthChecker) isStalled(now time.Time) bool {
	next, _, wanted := h.follower.nextRange()
	if _, installing := h.fullNode.Installer.Progress(); !wanted || installing {
		next = 0
	}
	if next != h.awaited {
		h.awaited = next
		h.awaitedSince = now
	}
	return next > 0 && now.Sub(h.awaitedSince) > stallTimeout
}

// describeRoute formats urls for an error message, and mentions the HTTP proxy if requests to them go through one.
// Machines often have a proxy in their environment that was never meant for cluster traffic.
func (h *healthChecker) describeRoute(urls []string) string {
	text := strings.Join(urls, ", ")
	if h.cfg.Machine.Net != nil { // a simulated network does not use proxies
		return text
	}
	for _, raw := range urls {
		target, err := url.Parse(raw)
		if err != nil {
			continue
		}
		if proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: target}); proxy != nil {
			// Print only the host, because the full proxy URL may contain a password.
			return fmt.Sprintf("%s through the proxy %s of %s_proxy (list the processors in no_proxy to bypass it)",
				text, proxy.Host, target.Scheme)
		}
	}
	return text
}

// CheckHealth implements health.Source.
func (h *healthChecker) CheckHealth(now time.Time) []api.Problem {
	problems, v := slices.Clone(h.disk.Problems()), h.upstream.view()
	refusal := h.upstream.refusal.Load()
	switch err := h.Ready(); {
	case errors.Is(err, server.ErrShuttingDown):
		return problems
	case errors.Is(err, statemachine.ErrNondeterministic):
		return append(problems, health.NewProblem(api.ReasonNondeterminism, "%v", err))
	case h.fork.halted.Load() != nil, errors.Is(err, execution.ErrForked):
		return append(problems, chainMismatchProblem(err))
	case h.isStalled(now) && time.Since(v.at) <= maxViewAge:
		p := health.NewProblem(api.ReasonSyncStalled, "cannot fetch block %d from %s", h.awaited,
			h.describeRoute(h.cfg.Sync.Sources))
		p.Next = "Read the source node's log, and check sync.sources in this replica's config."
		return append(problems, p)
	// Add nothing here: the processors report a missing leader, and package fullnode reports missing application code.
	case err == nil, time.Since(v.at) <= maxViewAge && (v.Leader == "" || h.fullNode.CheckAppVersion() != nil):
		return problems
	case time.Since(v.at) > maxViewAge && refusal != nil:
		p := health.NewProblem(api.ReasonIsolated, "the processors refuse this replica: %s", refusal.Message)
		if h.cfg.Token == "" {
			p = health.NewProblem(api.ReasonIsolated, "the processors require a token, but this replica has none")
		}
		p.Next = tokenAdvice
		return append(problems, p)
	case time.Since(v.at) > maxViewAge:
		route := h.describeRoute(h.cfg.Upstream)
		if failure := h.upstream.failure.Load(); failure != nil {
			route += fmt.Sprintf(" (last error: %v)", *failure)
		}
		return append(problems, health.NewProblem(api.ReasonIsolated, "no processor responds at %s", route))
	case errors.Is(err, errSubmitDenied):
		p := health.NewProblem(api.ReasonIsolated, "%v", err)
		p.Next = tokenAdvice
		return append(problems, p)
	case errors.Is(err, errUpstreamNotReady):
		return append(problems, health.NewProblem(api.ReasonIsolated, "%v", err))
	default:
		return append(problems, health.NewProblem(api.ReasonBehind, "%v", err))
	}
}

// chainMismatchProblem describes why this replica no longer follows the processors' chain.
func chainMismatchProblem(err error) api.Problem {
	p := health.NewProblem(api.ReasonForked, "%v", err)
	switch {
	case errors.Is(err, blockstore.ErrForked):
		// The remedy is the same, but only blocks from before a snapshot are affected. Replicas that follow this
		// replica must not conclude that its latest block has been undone.
		p.Reason = api.ReasonChainMismatch
	case !errors.Is(err, execution.ErrForked):
		p.Reason = api.ReasonChainMismatch
		p.Next = "Keep the data directory of this replica: it may be the last copy of its blocks. See " +
			"operating/recover.md."
	}
	return p
}
