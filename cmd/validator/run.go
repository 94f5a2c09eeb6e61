package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/config/durable"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

const (
	// leaderWarningDelay is how long the signer waits for a leader at startup before it logs a warning.
	leaderWarningDelay = 5 * time.Second
	// shutdownTimeout limits how long a graceful shutdown waits for the leadership transfer.
	shutdownTimeout = 10 * time.Second
)

// run runs the signer until ctx is canceled or a fatal error occurs. The collectors in more are exported along with
// the signer's own metrics.
func run(ctx context.Context, cfg *config, log zerolog.Logger, more ...prometheus.Collector) (err error) {
	if err := durable.Sync(cfg.files()...); err != nil {
		return err
	}
	store, err := driver.OpenFileStore(cfg.DataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	failed := make(chan error, 1)
	fail := func(err error) {
		select {
		case failed <- err:
		default: // an earlier error is already stopping the signer
		}
	}
	//nolint:contextcheck // it runs until Shutdown
	c, err := openCluster(cfg, driver.Options{
		Config: cfg.raftify, Store: store, Logger: slog.New(zerolog.NewSlogHandler(log)), Fatal: fail,
	})
	if err != nil {
		return err
	}
	serving, end := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	defer func() { // transfer leadership first, while we are still serving sign requests
		limit, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		err = errors.Join(err, c.node.Shutdown(limit))
		end()
		wg.Wait()
	}()

	m := newMetrics()
	validators := newValidators(cfg, c, m, log)
	control := &controlServer{cfg: cfg, cluster: c, validators: validators, peerRTTs: &peerRTTs{}}
	m.registry.MustRegister(append(more, statusCollector{control})...)
	if cfg.Metrics != "" {
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{}))
		if err := startHTTPServer(serving, &wg, "tcp", cfg.Metrics, mux, fail); err != nil {
			return fmt.Errorf("metrics: %w", err)
		}
	}
	// Open the control socket last, so that the metrics are available by the time the signer responds to commands.
	if err := startHTTPServer(serving, &wg, "unix", controlPath(cfg), control.handler(), fail); err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	for _, v := range validators {
		for _, l := range v.connections {
			wg.Go(func() { l.serve(serving) })
		}
		for _, w := range v.watchers {
			wg.Go(func() { w.run(serving) })
		}
	}
	wg.Go(func() { c.watchNodes(serving, control.validators) })
	wg.Go(func() { control.peerRTTs.measure(serving, c.node, cfg.Election.Timeout.Std(), log) })
	wg.Go(func() { warnIfNoLeader(serving, c.node, log) })

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return nil
	}
}

// newValidators creates a validator, with its connections and watchers, for each configured chain. It does not start
// them.
func newValidators(cfg *config, c *cluster, m *metrics, log zerolog.Logger) []*validator {
	var validators []*validator
	for _, ch := range cfg.Chains {
		v, key := &validator{chainConfig: ch}, keyID(ch.key)
		v.advanced.Store(new(time.Now()))
		decide := func(ctx context.Context, want signstate.Entry) (signstate.Entry, error) {
			return c.decide(ctx, v, key, want)
		}
		for _, addr := range ch.nodes {
			v.connections = append(v.connections, &connection{
				addr: addr, identity: cfg.nodeKey, down: errNotDialed, log: log.With().Stringer("node", addr).Logger(),
				signer: &signer{chain: ch.ID, key: ch.key, decide: decide, report: m.reporter(ch.ID)},
			})
		}
		for _, r := range ch.rpcs {
			v.watchers = append(v.watchers, &watcher{
				chain: ch, rpc: r, update: c.update, decisions: &v.decisions, state: watchState{err: errNotDialed},
				log: log.With().Str("chain", ch.ID).Logger(),
			})
		}
		validators = append(validators, v)
	}
	return validators
}

// warnIfNoLeader logs a single warning if no leader has been elected shortly after startup.
func warnIfNoLeader(ctx context.Context, node *driver.Node, log zerolog.Logger) {
	first, cancel := context.WithTimeout(ctx, leaderWarningDelay)
	defer cancel()
	if _, err := node.WaitLeader(first); err == nil || ctx.Err() != nil {
		return
	}
	log.Warn().Str("reason", noLeaderReason(node)).Msg("no leader elected yet; cannot sign")
}

// noLeaderReason returns an explanation for the operator of why this machine has no leader.
func noLeaderReason(node *driver.Node) string {
	const guide = "If a machine will not return, see INCIDENTS.md#a-machine-is-gone-and-another-has-lost-its-disk"
	members := node.Members()
	var silent []string
	for _, m := range members {
		if !m.Alive {
			silent = append(silent, fmt.Sprintf("%s at %s", m.ID, m.Addr))
		}
	}
	responding := fmt.Sprintf("%d of %d machines are responding", len(members)-len(silent), len(members))
	if len(silent) > 0 {
		responding += " (no response from " + strings.Join(silent, ", ") + ")"
	}
	switch {
	case node.Status().Cfg.Version.Ver == 0:
		return responding + ". This machine has no state yet, so it can only join a cluster that already has a " +
			"leader (forming a new cluster requires all machines, each with an empty state). " + guide
	case len(members)-len(silent) < core.Majority(len(members)):
		return responding + ", which is not a majority. " + guide
	default:
		return responding + ", but a machine that has lost its state cannot vote until there is a leader. If no " +
			"state was lost, election.timeout may be too short. " + guide
	}
}
