package scenario

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
)

// Report is the result of a run. Times are in milliseconds, and event times are relative to the start of the run.
type Report struct {
	// OK is true if Problems is empty.
	OK       bool     `json:"ok"`
	Problems []string `json:"problems"`

	ChainID  string `json:"chain_id"`
	Nodes    int    `json:"nodes"`
	Clients  int    `json:"clients"`
	BasePort int    `json:"base_port"`
	// Dir is the directory of the cluster's files, or "" if it was removed.
	Dir string `json:"dir"`

	// TrafficMs is how long the clients sent payments.
	TrafficMs    float64      `json:"traffic_ms"`
	Transactions Transactions `json:"transactions"`
	LatencyMs    Latency      `json:"latency_ms"`
	Failovers    []Failover   `json:"failovers"`
	// Upgrades lists the application upgrades performed during the run.
	Upgrades []Upgrade `json:"upgrades,omitempty"`
	// LeaderChangesWithoutFault counts unexpected elections: terms that were not caused by startup or by a kill.
	LeaderChangesWithoutFault int `json:"leader_changes_without_fault"`

	// Signers lists which node signed which blocks, according to the nodes' trace files.
	Signers []Signer `json:"signers"`

	Chains         []*checker.Summary `json:"chains"`
	ChainsMatch    bool               `json:"chains_match"`
	MoneyConserved bool               `json:"money_conserved"`
	NoncesMatch    bool               `json:"nonces_match"`
	// DataVerified is true if the data directories were verified after the nodes had stopped.
	DataVerified bool `json:"data_verified"`
	// LogErrors contains the error lines from the nodes' logs. They are informational and do not fail the run.
	LogErrors []string `json:"log_errors"`
	Events    []Event  `json:"events"`
}

// Transactions counts the payments.
type Transactions struct {
	Acknowledged int     `json:"acknowledged"`
	PerSecond    float64 `json:"per_second"`
	checker.Counts
}

// Latency is the time from sending a payment to its receipt.
type Latency struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

// Failover describes one kill of the leader and the recovery from it.
type Failover struct {
	AtMs   float64 `json:"at_ms"`
	Killed string  `json:"killed"`
	// Supervisor is true if the node's supervisor was killed too, so that no exit notice was sent. In that case the
	// node's data directory is also deleted.
	Supervisor bool   `json:"supervisor"`
	Leader     string `json:"leader"` // next leader
	Term       uint64 `json:"term"`
	// LeaderMs is the time from the kill until the new leader was seen with a lease (polled every 40 ms) or had
	// acknowledged a payment.
	LeaderMs float64 `json:"leader_ms"`
	// LongestWaitMs is the longest time that any client waited for one payment around the kill.
	LongestWaitMs float64 `json:"longest_wait_ms"`
	// CaughtUpMs is the time until the killed node had caught up and was ready. It is measured from the kill, or from
	// the restart if the supervisor was killed too.
	CaughtUpMs float64 `json:"caught_up_ms"`
	// FastSync is true if the killed node installed a snapshot in order to catch up.
	FastSync bool `json:"fast_sync"`
}

// Upgrade describes one switch to a new application version on the running cluster.
type Upgrade struct {
	Version string `json:"version"`
	// PauseMs is the longest time without an acknowledgement around the switch.
	PauseMs float64 `json:"pause_ms"`
}

// Event is one entry in the run's timeline.
type Event struct {
	AtMs float64 `json:"at_ms"`
	Text string  `json:"text"`
}

func newReport(o Options) *Report {
	return &Report{
		Nodes: o.Nodes, Clients: o.Clients,
		Problems: []string{}, Failovers: []Failover{}, LogErrors: []string{}, Events: []Event{},
	}
}

func toMillis(d time.Duration) float64 {
	return math.Round(float64(d)/float64(time.Microsecond)) / 1000
}

// measure fills in the report's throughput and latency from the payments that l recorded.
func (r *Report) measure(l *load.Load, begin, end time.Time) {
	took := load.Latencies(l.Ops())
	r.TrafficMs = toMillis(end.Sub(begin))
	r.Transactions.Acknowledged = len(took)
	if d := end.Sub(begin).Seconds(); d > 0 {
		r.Transactions.PerSecond = math.Round(float64(len(took))/d*10) / 10
	}
	r.LatencyMs = latencyPercentiles(took)
}

// latencyPercentiles sorts took in place and returns its percentiles.
func latencyPercentiles(took []time.Duration) Latency {
	slices.Sort(took)
	return Latency{
		P50: toMillis(load.Percentile(took, 50)), P99: toMillis(load.Percentile(took, 99)),
		Max: toMillis(load.Percentile(took, 100)),
	}
}

// audit compares the nodes' chains and accounts with the clients' operations, and adds the findings to report. The
// clients must have stopped sending.
func (r *run) audit(ctx context.Context, report *Report, nodes []checker.Source, ops []load.Op) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(nodes))*(waitTimeout+time.Since(r.load.StartedAt)))
	defer cancel()
	apps := []chain.App{r.opts.App}
	if r.opts.Upgrades > 0 {
		apps = chain.Renamed(r.opts.App, r.opts.versions())
	}
	c, verdicts, err := checker.CheckChains(ctx, r.Genesis, nodes, apps...)
	if err != nil {
		return err
	}
	balances, err := c.CheckBalances(ctx, r.load.Fund(), nodes)
	if err != nil {
		return err
	}
	verdicts = append(verdicts, c.CheckReceipts(ops, nil), balances, c.CheckOrder(ops, r.load.Accounts, r.load.Fund()))
	for _, v := range verdicts {
		report.Problems = append(report.Problems, v.Violations...)
	}
	report.Transactions.Counts = c.Counts
	report.Chains = c.Nodes
	report.ChainsMatch = c.ForkAt == 0
	report.MoneyConserved = !c.WrongBalance
	report.NoncesMatch = !c.WrongNonce
	return nil
}
