package execution

import (
	"cmp"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/health"
)

const (
	// TroubleLasts is how long an application problem remains visible in the node's status.
	TroubleLasts = 10 * time.Minute
	// failedLoads is how many consecutive oracle fetches must fail before the status reports a problem. If no fetch
	// has ever succeeded, the first failure is reported.
	failedLoads = 3
)

// appReport records metrics about the application's work on the leader, and reports application problems to the health
// monitor. It is safe for concurrent use.
type appReport struct {
	monitor                        *health.Monitor
	log                            zerolog.Logger
	messages, scheduledBy, loadsBy *prometheus.CounterVec

	mu        sync.Mutex
	failed    int // consecutive failed oracle fetches
	hasLoaded bool
}

func newAppReport(cfg *Config) *appReport {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(cfg.Metrics).NewCounterVec(
			prometheus.CounterOpts{Namespace: "baton", Name: name, Help: help}, labels)
	}
	return &appReport{
		monitor: cfg.Monitor, log: cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: logPanicEvery}),
		messages: counter("messages_total",
			"Client messages included or rejected by this node as the leader.", "type", "result"),
		scheduledBy: counter("scheduled_messages_total",
			"Scheduled messages executed by this node as the leader. Postponed messages count as failed.",
			"type", "result"),
		loadsBy: counter("oracle_fetches_total",
			"Oracle fetches (requests for external data) made by this node.", "result"),
	}
}

func resultLabel(ok bool) string {
	if ok {
		return "ok"
	}
	return "failed"
}

// decided updates the per-type counters of included and rejected messages after a block was built from txs.
func (r *appReport) decided(txs []*chain.Tx, results []chain.TxResult) {
	counts := map[[2]string]int{}
	for i, result := range results {
		label := "included"
		if result.Outcome == chain.OutcomeRejected {
			label = "rejected"
		} else if result.Outcome != chain.OutcomeIncluded {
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

// scheduled counts an executed scheduled message, and logs it if it failed. It implements
// [chain.BuildSpec.OnScheduled].
func (r *appReport) scheduled(s chain.Scheduled) {
	typ := cmp.Or(s.Type, "migration")
	r.scheduledBy.WithLabelValues(typ, resultLabel(s.Fault == nil)).Inc()
	if s.Fault == nil {
		return
	}
	r.log.Warn().Stringer("timer", s.Name).Str("reason", s.Fault.Message).Bytes("stack", s.Fault.Stack).
		Msg("scheduled message failed; see the timer.failed and timer.postponed events for all failures")
}

// loaded records the result of an oracle fetch. The error text is kept out of the status because it may contain a
// secret.
func (r *appReport) loaded(err error) {
	r.loadsBy.WithLabelValues(resultLabel(err == nil)).Inc()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed++; err == nil {
		r.failed = 0
		r.hasLoaded = true
	}
	var lasts time.Duration
	if r.failed >= failedLoads || !r.hasLoaded {
		lasts = TroubleLasts
	}
	r.monitor.Note("loads", health.NewProblem(api.ReasonApplication,
		"the application cannot fetch oracle data on this node (consecutive failures: %d)", r.failed), lasts)
}
