package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/driver"
)

const (
	// waitNote is how long the machine waits for a leader before it logs that.
	waitNote = 5 * time.Second
	// shutdownTime limits the leadership transfer at the end.
	shutdownTime = 10 * time.Second
)

// run signs until ctx ends, or until this machine cannot go on. It serves more beside its own metrics.
func run(ctx context.Context, cfg *config, log zerolog.Logger, more ...prometheus.Collector) (err error) {
	store, err := driver.OpenFileStore(cfg.DataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	failed := make(chan error, 1)
	fail := func(err error) {
		select {
		case failed <- err:
		default: // it is ending already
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
	defer func() { // transfers leadership while the requests are still answered
		limit, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTime)
		defer cancel()
		err = errors.Join(err, c.node.Shutdown(limit))
		end()
		wg.Wait()
	}()

	m := newMetrics()
	m.registry.MustRegister(more...)
	var connections []*connection
	var signers []*signer
	for _, ch := range cfg.Chains {
		key := keyOf(ch.key)
		s := &signer{
			chain: ch.ID, key: ch.key, report: m.reporter(ch.ID),
			decide: func(ctx context.Context, want signstate.Entry) (signstate.Entry, error) {
				return c.decide(ctx, ch.ID, key, want)
			},
		}
		signers = append(signers, s)
		connections = append(connections,
			&connection{addr: ch.Node, signer: s, log: log.With().Str("chain", ch.ID).Str("node", ch.Node).Logger()})
	}
	control := &control{cluster: c, connections: connections}
	if err := listen(serving, &wg, "unix", controlPath(cfg), control.handler(), fail); err != nil {
		return fmt.Errorf("control socket: %w", err)
	}
	if cfg.Metrics != "" {
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{}))
		if err := listen(serving, &wg, "tcp", cfg.Metrics, mux, fail); err != nil {
			return fmt.Errorf("metrics: %w", err)
		}
	}
	for _, l := range connections {
		wg.Go(func() { l.serve(serving) })
	}
	wg.Go(func() { c.watchNodes(serving, signers) })
	wg.Go(func() { noteMissingLeader(serving, c.node, log) })

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return nil
	}
}

// noteMissingLeader logs once if the machines do not find each other.
func noteMissingLeader(ctx context.Context, node *driver.Node, log zerolog.Logger) {
	first, cancel := context.WithTimeout(ctx, waitNote)
	defer cancel()
	if _, err := node.WaitLeader(first); err == nil || ctx.Err() != nil {
		return
	}
	var silent []string
	for _, m := range node.Members() {
		if !m.Alive {
			silent = append(silent, fmt.Sprintf("%s (%s)", m.ID, m.Addr))
		}
	}
	log.Warn().Strs("silent", silent).Msg("no machine leads yet, so nothing is signed; waiting for other machines")
}
