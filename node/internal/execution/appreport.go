package execution

import (
	"cmp"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/health"
)

const (
	// ProblemTTL is how long an application problem remains visible in the node's status.
	ProblemTTL = 10 * time.Minute
	// fetchFailureThreshold is how many consecutive oracle fetches must fail before the status reports a problem. If no
	// fetch has ever succeeded, the first failure is reported.
	fetchFailureThreshold = 3
)

// appReporter records metrics about the application's work on the leader, and reports application problems to the
// health monitor. It is safe for concurrent use.
type appReporter struct {
	monitor                                *health.Monitor
	log                                    zerolog.Logger
	messages, scheduledTotal, fetchesTotal *prometheus.CounterVec

	mu         sync.Mutex
	failed     int // consecutive failed oracle fetches
	hasFetched bool
}

func newAppReporter(cfg *Config) *appReporter {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(cfg.Metrics).NewCounterVec(
			prometheus.CounterOpts{Namespace: "baton", Name: name, Help: help}, labels)
	}
	return &appReporter{
		monitor: cfg.Monitor, log: cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: panicLogInterval}),
		messages: counter("messages_total",
			"Client messages included or rejected by this node as the leader.", "type", "result"),
		scheduledTotal: counter("scheduled_messages_total",
			"Scheduled messages executed by this node as the leader. Postponed messages count as failed.",
			"type", "result"),
		fetchesTotal: counter("oracle_fetches_total",
			"Oracle fetches (requests for external data) made by this node.", "result"),
	}
}

func resultLabel(ok bool) string {
	if ok {
		return "ok"
	}
	return "failed"
}

// recordResults updates the per-type counters of included and rejected messages after a block was built from txs.
func (r *appReporter) recordResults(txs []*statemachine.Tx, results []statemachine.TxResult) {
	counts := map[[2]string]int{}
	for i, result := range results {
		label := "included"
		if result.Outcome == statemachine.OutcomeRejected {
			label = "rejected"
		} else if result.Outcome != statemachine.OutcomeIncluded {
			continue
		}
		for _, m := range txs[i].Messages() {
			counts[[2]string{m.Type, label}]++
		}
	}
	for labels, n := range counts {
		r.messages.WithLabelValues(labels[:]...).Add(float64(n))
	}
}

// recordScheduled counts an executed scheduled message, and logs it if it failed. It implements
// [statemachine.BuildSpec.OnScheduled].
func (r *appReporter) recordScheduled(s statemachine.ScheduledResult) {
	typ := cmp.Or(s.Type, "migration")
	r.scheduledTotal.WithLabelValues(typ, resultLabel(s.Fault == nil)).Inc()
	if s.Fault == nil {
		return
	}
	r.log.Warn().Stringer("timer", s.Name).Str("reason", s.Fault.Message).Bytes("stack", s.Fault.Stack).
		Msg("scheduled message failed; see the timer.failed and timer.postponed events for all failures")
}

// recordFetch records the result of an oracle fetch. The error text is kept out of the status because it may contain a
// secret.
func (r *appReporter) recordFetch(err error) {
	r.fetchesTotal.WithLabelValues(resultLabel(err == nil)).Inc()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed++; err == nil {
		r.failed = 0
		r.hasFetched = true
	}
	var ttl time.Duration
	if r.failed >= fetchFailureThreshold || !r.hasFetched {
		ttl = ProblemTTL
	}
	r.monitor.Note("loads", health.NewProblem(api.ReasonApplication,
		"the application cannot fetch oracle data on this node (consecutive failures: %d)", r.failed), ttl)
}
