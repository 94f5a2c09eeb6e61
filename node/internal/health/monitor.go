package health

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	checkInterval = 500 * time.Millisecond
	// gracePeriod is the grace period before a transient condition, such as a missing leader, is reported as a problem.
	gracePeriod = 3 * time.Second
	// A persistent problem is logged again after relogChangedAfter if its text has changed, and otherwise after
	// relogSameAfter.
	relogChangedAfter = time.Minute
	relogSameAfter    = 10 * time.Minute
)

// These alarm kinds label one-off events in baton_alarms_total. All other kinds are the reasons of ongoing problems.
const (
	AlarmElection    = "election"
	AlarmReplication = "replication"
	AlarmStaleDir    = "stale_dir"
)

// Source detects a node's current problems. A Monitor calls it from a single goroutine. It must not block on I/O.
type Source interface {
	CheckHealth(now time.Time) []api.Problem
}

// Monitor tracks a node's current problems. It logs when each problem appears and when it is resolved, and maintains
// the metrics baton_health and baton_alarms_total. It is safe for concurrent use.
type Monitor struct {
	log      zerolog.Logger
	alarms   *prometheus.CounterVec
	gauges   *prometheus.GaugeVec
	wake     chan struct{}
	problems atomic.Pointer[[]api.Problem]
	lasting  map[api.Reason]*problemOccurrence // ongoing problems; accessed only by Run

	mu    sync.Mutex
	notes map[api.Reason][]note // oldest first
}

// maxNotes limits how many problems reported through Note a Monitor keeps for each reason.
const maxNotes = 8

// note is a problem that a component has reported through Note, together with its expiry time.
type note struct {
	key     string
	problem api.Problem
	until   time.Time
}

// problemOccurrence tracks one occurrence of a problem, from when it appears until it is resolved.
type problemOccurrence struct {
	started, logged time.Time
	text            string // the description that was last logged
}

// NewMonitor returns a Monitor that initially reports no problems, and registers its metrics.
func NewMonitor(log zerolog.Logger, metrics prometheus.Registerer) *Monitor {
	m := &Monitor{log: log, wake: make(chan struct{}, 1), lasting: map[api.Reason]*problemOccurrence{}}
	m.notes = map[api.Reason][]note{}
	m.alarms = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "baton_alarms_total",
		Help: "Number of events and problems on this node that need an operator's attention, by kind. Each is also " +
			"logged as an error.",
	}, []string{"kind"})
	m.gauges = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "baton_health",
		Help: "1 while this node reports the problem given by the reason label, otherwise 0. All series are 0 on a " +
			"healthy node.",
	}, []string{"reason"})
	metrics.MustRegister(m.alarms, m.gauges)
	// Initialize each series to 0, so that Prometheus sees the first alarm as an increase.
	for _, name := range []string{AlarmElection, AlarmReplication, AlarmStaleDir} {
		m.alarms.WithLabelValues(name)
	}
	for _, k := range reasonInfos {
		if k.alarm {
			m.alarms.WithLabelValues(string(k.reason))
		}
	}
	m.update(nil, time.Time{})
	return m
}

// CountAlarm increments baton_alarms_total for the given kind. The caller is responsible for logging the event.
func (m *Monitor) CountAlarm(kind string) { m.alarms.WithLabelValues(kind).Inc() }

// Note reports a one-off event as a problem for the duration lasts. It replaces any earlier note with the same reason
// and key, so passing a duration of 0 clears that problem.
func (m *Monitor) Note(key string, p api.Problem, lasts time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	notes := slices.DeleteFunc(m.notes[p.Reason], func(n note) bool { return n.key == key })
	m.notes[p.Reason] = append(notes[max(0, len(notes)+1-maxNotes):], note{key, p, time.Now().Add(lasts)})
}

// activeNotes returns the problems reported through Note that have not expired yet.
func (m *Monitor) activeNotes(now time.Time) (problems []api.Problem) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, notes := range m.notes {
		for _, n := range notes {
			if n.until.After(now) {
				problems = append(problems, n.problem)
			}
		}
	}
	return problems
}

// Problems returns the node's current problems, most important first. The result is at most half a second old. The
// caller must not modify the slice.
func (m *Monitor) Problems() []api.Problem { return *m.problems.Load() }

// DiskLow reports whether the disk of the node is low on space, or full.
func (m *Monitor) DiskLow() bool {
	_, low := FindProblem(m.Problems(), api.ReasonDiskLow, api.ReasonDiskFull)
	return low
}

// CheckNow makes Run examine the node immediately instead of at the next tick. Call it when something has changed.
func (m *Monitor) CheckNow() {
	wait.Wake(m.wake)
}

// Run examines the node periodically until ctx is canceled.
func (m *Monitor) Run(ctx context.Context, source Source) {
	for now := range wait.Ticks(ctx, checkInterval, m.wake) {
		m.update(append(source.CheckHealth(now), m.activeNotes(time.Now())...), now)
	}
}

func (m *Monitor) update(problems []api.Problem, now time.Time) {
	slices.SortStableFunc(problems, func(a, b api.Problem) int { return reasonRank(a.Reason) - reasonRank(b.Reason) })
	for _, k := range reasonInfos {
		found := slices.DeleteFunc(slices.Clone(problems), func(p api.Problem) bool { return p.Reason != k.reason })
		value := 0.0
		if len(found) > 0 {
			value = 1
			m.recordOngoing(k, api.Problem{Text: Summary(found), Next: found[0].Next}, now)
		} else if e := m.lasting[k.reason]; e != nil {
			delete(m.lasting, k.reason)
			if !e.logged.IsZero() {
				m.log.Info().Str("reason", string(k.reason)).Msgf("problem resolved after %s: %s",
					FormatDuration(now.Sub(e.started)), e.text)
			}
		}
		m.gauges.WithLabelValues(string(k.reason)).Set(value)
	}
	m.problems.Store(&problems)
}

// recordOngoing records that a problem is ongoing. It logs the problem once its quiet period has passed, and again at
// intervals while it persists.
func (m *Monitor) recordOngoing(k reasonInfo, p api.Problem, now time.Time) {
	e := m.lasting[k.reason]
	if e == nil {
		e = &problemOccurrence{started: now}
		m.lasting[k.reason] = e
	}
	first, age := e.logged.IsZero(), now.Sub(e.logged)
	if now.Sub(e.started) < k.quiet || !first && age < relogSameAfter && (age < relogChangedAfter || p.Text == e.text) {
		return
	}
	level := zerolog.WarnLevel
	if k.alarm {
		level = zerolog.ErrorLevel
	}
	if k.alarm && first {
		m.CountAlarm(string(k.reason))
	}
	e.logged = now
	e.text = p.Text
	m.log.WithLevel(level).Str("reason", string(k.reason)).Msgf("%s. %s", p.Text, p.Next)
}
