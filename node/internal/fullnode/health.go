package fullnode

import (
	"context"
	"errors"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
)

// CheckHealth implements health.Source. It combines the problems specific to the node's Role with the problems that any
// node can have.
func (n *Node) CheckHealth(now time.Time) []api.Problem {
	c := n.Backend.Cluster()
	problems := slices.Concat(n.health.CheckHealth(now), n.Backend.CheckHealth(now),
		health.BinaryMismatch(&c, n.Fingerprints))
	if err := n.CheckAppVersion(); err != nil && !errors.Is(err, execution.ErrNoState) {
		p := health.NewProblem(api.ReasonCodeMissing, "%v", err)
		if n.Executor.NeedsSnapshot(n.Final.State()) {
			p.Next = "The node starts to execute blocks when the chain switches. If no upgrade is planned, install a " +
				"binary that contains the chain's version."
		}
		problems = append(problems, p)
	}
	if err := n.Repairer.Failure(); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonCorrupt, "%v", err))
	}
	if err := n.Scrubber.Failure(); err != nil {
		problems = append(problems, health.NewProblem(api.ReasonDiskFailing, "stored data cannot be read: %.300v", err))
	}
	if err := n.restartErr.Load(); err != nil && *err != nil {
		problems = append(problems, health.NewProblem(api.ReasonCannotRestart, "the node would fail to restart: %.500s",
			strings.ReplaceAll((*err).Error(), "\n", "; ")))
	}
	for _, s := range n.services {
		if source, ok := s.(health.Source); ok {
			problems = append(problems, source.CheckHealth(now)...)
		}
	}
	if valid, ok := n.server.CertificateValidity(); ok {
		if err := valid.Check(now); err != nil {
			problems = append(problems, health.NewProblem(api.ReasonCertificate, "%v", err))
		} else if valid.ExpiresSoon(now) {
			problems = append(problems, health.NewProblem(api.ReasonCertificate,
				"the API's TLS certificate is valid only until %s", health.FormatTime(valid.NotAfter.UnixMilli())))
		}
	}
	return problems
}

// HasExpiredCertificate reports whether clients would refuse the API's TLS certificate because it has expired.
func (n *Node) HasExpiredCertificate() bool {
	valid, ok := n.server.CertificateValidity()
	return ok && valid.Check(time.Now()) != nil
}

func (n *Node) handleReport(w http.ResponseWriter, r *http.Request) {
	report, host := n.Replicas.Receive(w, r)
	for _, reason := range report.Reasons {
		if text := health.ReplicaProblemText(reason); text != "" {
			p := health.NewProblem(api.ReasonReplica, "the replica %s at %s reports: %s", report.ID, host, text)
			n.Monitor.Note(p.Text, p, 3*cluster.ReportInterval)
		}
	}
}

func (n *Node) runMonitor(ctx context.Context) { n.Monitor.Run(ctx, n) }

// registerMetrics registers the metrics that every node has.
func (n *Node) registerMetrics() {
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "baton_build_info",
		Help: "Always 1. The labels identify the node, its chain and the version of its binary.",
		ConstLabels: prometheus.Labels{
			"node": n.cfg.ID, "chain_id": n.cfg.Genesis.ChainID, "version": n.cfg.Version,
			"goversion": runtime.Version(),
		},
	})
	build.Set(1)
	// The standard process collector reads the start time from /proc/stat, which our systemd units hide, so export it
	// separately.
	started := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "baton_start_time_seconds", Help: "Unix time at which this node started.",
	})
	started.SetToCurrentTime()
	n.Metrics.MustRegister(build, started, Collector(n.collectMetrics), Collector(n.collectHealth),
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
}

func (n *Node) collectHealth(s Samples) {
	c := n.Backend.Cluster()
	resilience := health.Assess(&c)
	s.Gauge("verdict", "Verdict of `baton status` on this node: 0 is OK, 1 a warning, 2 critical.",
		float64(c.Verdict.Level.ExitStatus()))
	_, frozen := health.FindProblem(c.Problems, api.ReasonUnresponsive) // a frozen node's view is out of date
	s.Gauge("has_leader", "1 while this node is the leader or is in contact with a leader.",
		BoolToFloat(c.Leader != "" && !frozen))
	s.Gauge("voters",
		"Number of voters in the cluster, or 0 if this node has not joined a cluster yet.", float64(resilience.Voters))
	s.Gauge("voters_alive", "Voters that respond to this node, including itself.", float64(resilience.Alive))
	s.Gauge("failures_tolerated",
		"How many more voters can stop without halting the chain. Negative if the majority is already lost.",
		float64(resilience.StopsTolerated()))
	s.Gauge("disk_failures_tolerated",
		"How many more disks can be lost without halting the chain or losing retained blocks.",
		float64(resilience.DiskLossesTolerated()))
	s.Gauge("backfill_remaining_blocks",
		"Old blocks that this node has yet to fetch from the members.",
		float64(health.BackfillRemaining(&c, n.StoredHistory())))
	s.Gauge("paused", "1 while an operator has paused automatic membership changes.", BoolToFloat(c.PausedUntil > 0))
	if valid, ok := n.server.CertificateValidity(); ok {
		s.Gauge("certificate_expiry_timestamp_seconds", "Unix time at which the TLS certificate of the API expires.",
			float64(valid.NotAfter.Unix()))
	}
}
