package roles

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// counters holds the metric counters of one bridge. They start at zero when the process starts.
type counters struct {
	attest, approve, pay atomic.Int64 // messages and payments sent, including retries
	refused              atomic.Int64 // messages rejected by the chain, excluding redundant ones
	failed               atomic.Int64 // steps that failed for another reason, usually a provider
}

// oldestWithdrawal records the open withdrawal with the lowest id, and when the metrics collector first saw it as the
// oldest.
type oldestWithdrawal struct {
	id    uint64
	since time.Time
}

var _ prometheus.Collector = (*Roles)(nil)

// Describe implements [prometheus.Collector]. It sends no descriptors, which makes Roles an unchecked collector.
func (*Roles) Describe(chan<- *prometheus.Desc) {}

// Collect implements [prometheus.Collector]. It reads only local state, and makes no network requests.
func (r *Roles) Collect(ch chan<- prometheus.Metric) {
	emit := func(kind prometheus.ValueType, name, help string, v float64, bridge string, more ...string) {
		labels, values := []string{"bridge"}, []string{bridge}
		for i := 0; i < len(more); i += 2 {
			labels, values = append(labels, more[i]), append(values, more[i+1])
		}
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc("baton_"+name, help, labels, nil), kind, v, values...)
	}
	gauge := func(name, help string, v float64, bridge string, labels ...string) {
		emit(prometheus.GaugeValue, name, help, v, bridge, labels...)
	}
	state := r.cfg.Chain.State()
	st, err := ledger.Open(state)
	if err != nil {
		return // the role loops log this error
	}
	for i := range r.cfg.Links {
		name := r.cfg.Links[i].Name
		b, err := st.Bridge(name)
		if err != nil || b == nil {
			continue // the role loops log this error
		}
		counts := r.cfg.Links[i].counts
		for kind, n := range map[string]*atomic.Int64{
			"attest": &counts.attest, "approve": &counts.approve, "pay": &counts.pay,
		} {
			emit(prometheus.CounterValue, "bridge_sent_total",
				"Messages sent to the chain and calls sent to the contract, including retries.", float64(n.Load()),
				name, "kind", kind)
		}
		emit(prometheus.CounterValue, "bridge_refused_total", "Messages that the chain has rejected.",
			float64(counts.refused.Load()), name)
		emit(prometheus.CounterValue, "bridge_rpc_errors_total",
			"Failed role iterations, usually caused by an RPC provider.", float64(counts.failed.Load()), name)
		if r.cfg.Chain.IsObserver(state) {
			continue // the remaining gauges describe the state, and stale values would raise false alerts
		}
		collectVotes(ch, st, b)
		gauge("bridge_events", "ID of the latest contract event executed by the chain.", float64(b.Events), name)
		gauge("bridge_stopped", "1 while payments are suspended by a shortfall or an unconfirmed resolution.",
			boolToFloat(b.Stopped()), name)
		gauge("bridge_resolutions", "Resolutions passed with `bridge resolve`.", float64(b.Resolutions), name)
		for j, a := range b.Assets {
			gauge("bridge_consecutive_returns", "Withdrawals returned unpaid since the last successful payment.",
				float64(b.Funds[j].Returned), name, "asset", a.Asset)
		}
		if open, ready, first, err := countOpenWithdrawals(st, b); err == nil {
			gauge("bridge_open", "Open withdrawals.", float64(open), name)
			gauge("bridge_ready", "Open withdrawals that a quorum has approved.", float64(ready), name)
			gauge("bridge_oldest_seconds",
				"Seconds since this node first saw the oldest open withdrawal at the head of the queue.",
				r.trackOldestWithdrawal(name, first).Seconds(), name)
		}
	}
	for _, l := range r.loops {
		l.mu.Lock()
		diverged := boolToFloat(l.diverged)
		l.mu.Unlock()
		gauge("bridge_diverged", "1 while the chain and the contract disagree about the events.",
			diverged, l.link.Name, "role", l.role)
		switch s := l.step.(type) {
		case *listener:
			gauge("bridge_seen", "ID of the latest final contract event that this listener has read.",
				float64(s.seen.Load()), l.link.Name)
		case *watcher:
			s.collectMetrics(gauge)
		case *submitter:
			if balance := s.balance.Load(); balance != nil {
				gauge("submitter_balance_gwei", "The submitter's balance for gas.", float64(*balance), l.link.Name)
			}
		}
	}
}

func boolToFloat(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

// collectVotes emits the per-listener metrics. They are derived from the chain state, so a listener cannot hide its
// votes from the other nodes (PROTOCOL B3).
func collectVotes(ch chan<- prometheus.Metric, st *ledger.State, b *ledger.Bridge) {
	for _, key := range st.Listeners().PublicKeys {
		address, _ := key.EVMAddress()
		gauge := func(name, help string, v uint64) {
			desc := prometheus.NewDesc("baton_"+name, help, []string{"bridge", "listener"}, nil)
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(v), b.Name, address.String())
		}
		if id, err := st.LastOutvotedID(b.Name, key); err == nil {
			gauge("bridge_listener_outvoted", "Latest event that was executed against the vote of a listener.", id)
		}
		if id, err := st.LastAttestedID(b, key); err == nil {
			gauge("bridge_listener_ahead", "How many events ahead of the last executed one a listener has voted.",
				max(id, b.Events)-b.Events)
		}
	}
}

// countOpenWithdrawals returns the number of open withdrawals, how many of them are approved by a quorum, and the
// lowest open id (0 if none is open). It examines at most [maxPaymentsPerStep] withdrawals.
func countOpenWithdrawals(st *ledger.State, b *ledger.Bridge) (open, ready int, first uint64, err error) {
	sets := st.Sets(b)
	list, err := st.Withdrawals(b.Name, 0, maxPaymentsPerStep)
	for i := range list {
		if isApproved(&list[i], &sets) {
			ready++
		}
	}
	if len(list) > 0 {
		first = list[0].ID
	}
	return len(list), ready, first, err
}

// trackOldestWithdrawal returns how long withdrawal first has been the bridge's oldest open withdrawal, or 0 if first
// is 0.
func (r *Roles) trackOldestWithdrawal(bridge string, first uint64) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if first == 0 {
		delete(r.oldest, bridge)
		return 0
	}
	if r.oldest[bridge].id != first {
		r.oldest[bridge] = oldestWithdrawal{first, time.Now()}
	}
	return time.Since(r.oldest[bridge].since)
}
