package main

import (
	"errors"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
)

// signOutcome maps the error of a sign request (nil on success) to the labels of baton_validator_requests_total.
type signOutcome struct {
	err            error
	result, reason string
}

var (
	outcomes = []signOutcome{
		{nil, "signed", "none"},
		{errNoDecision, "missed", "no_majority"},
		{signstate.ErrRegression, "refused", "passed"},
		{signstate.ErrConflict, "refused", "conflict"},
		{signstate.ErrNotImported, "refused", "not_imported"},
		{signstate.ErrForeignSignature, "refused", "foreign_signature"},
		{signstate.ErrImportDistance, "refused", "old_import"},
		{signstate.ErrTooFarAhead, "refused", "jump"},
		{signstate.ErrKeyMismatch, "refused", "key_mismatch"},
		{signstate.ErrVersion, "refused", "unreadable_state"},
		{errOtherChain, "refused", "chain_mismatch"},
	}
	otherOutcome = signOutcome{result: "refused", reason: "malformed"}
)

// metrics records the outcome and latency of the nodes' sign requests.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
}

func newMetrics() *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "baton_validator_requests_total",
			Help: "Sign requests from this machine's nodes, by result: signed, refused (see the reason label), or " +
				"missed because the cluster had no quorum.",
		}, []string{"chain", "result", "reason"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "baton_validator_decision_seconds", Help: "Time for the cluster to approve a sign request.",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 12),
		}, []string{"chain"}),
	}
	m.registry.MustRegister(m.requests, m.seconds)
	return m
}

// reporter returns a function that records the outcome and duration of one sign request for a chain. It creates all of
// the chain's counters up front, so that they are exported as zero before the first request.
func (m *metrics) reporter(chain string) func(error, time.Duration) {
	for _, o := range append(slices.Clone(outcomes), otherOutcome) {
		m.requests.WithLabelValues(chain, o.result, o.reason)
	}
	seconds := m.seconds.WithLabelValues(chain)
	return func(err error, took time.Duration) {
		o := otherOutcome
		if i := slices.IndexFunc(outcomes, func(o signOutcome) bool { return errors.Is(err, o.err) }); i >= 0 {
			o = outcomes[i]
		}
		m.requests.WithLabelValues(chain, o.result, o.reason).Inc()
		if err == nil {
			seconds.Observe(took.Seconds())
		}
	}
}

// statusCollector exports the signer's status as gauges. The status command and the alerts thus use the same data and
// cannot disagree.
type statusCollector struct{ control *controlServer }

// Describe implements prometheus.Collector. It sends no descriptors, because the set of series changes with the
// cluster's membership.
func (statusCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c statusCollector) Collect(out chan<- prometheus.Metric) {
	gauge := func(name, help string, value float64, labels prometheus.Labels) {
		desc := prometheus.NewDesc("baton_validator_"+name, help, nil, labels)
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value)
	}
	s := c.control.status()
	gauge("verdict", "Exit code of the status command: 0 if healthy, 1 for a warning, 2 if a chain is not being "+
		"signed.", float64(s.Verdict), nil)
	for r := range verdicts {
		present := slices.ContainsFunc(s.Problems, func(p problem) bool { return p.Reason == r })
		gauge("problem", "1 while the status command reports this problem.", boolToFloat(present),
			prometheus.Labels{"reason": string(r)})
	}
	gauge("leader", "1 while this machine is the leader.", boolToFloat(s.Leader == s.ID),
		prometheus.Labels{"machine": s.ID})
	var voters, alive float64
	for _, m := range s.Machines {
		voters += boolToFloat(m.Voter)
		alive += boolToFloat(m.Voter && m.Alive)
		if m.RoundTrip > 0 {
			gauge("round_trip_seconds", "Round-trip time to another machine (minimum of the recent measurements).",
				m.RoundTrip, prometheus.Labels{"machine": m.ID})
		}
	}
	gauge("machines", "Number of voting machines in the cluster.", voters, nil)
	gauge("machines_alive", "Number of voting machines that are responding, including this machine.", alive, nil)
	for _, ch := range s.Chains {
		chain := prometheus.Labels{"chain": ch.ID}
		gauge("imported", "1 if the chain has been imported, and has not since been exported or closed because "+
			"another signer used the key.", boolToFloat(ch.Open), chain)
		gauge("last_signed_height", "Height of the last signature by any machine in the cluster.", float64(ch.Height),
			chain)
		gauge("last_signed_round", "Round of the last signature by any machine in the cluster.", float64(ch.Round),
			chain)
		gauge("watched_height", "Height of the latest block checked for votes by another signer.", float64(ch.Watched),
			chain)
		gauge("silence_seconds", "Time since any machine in the cluster last signed a vote.", ch.Silence, chain)
		for _, n := range ch.Nodes {
			gauge("node_connected", "1 while the CometBFT node is connected to this signer.", boolToFloat(n.Connected),
				prometheus.Labels{"chain": ch.ID, "node": n.Address})
		}
	}
}

func boolToFloat(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}
