package processor

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/raftify/core"
)

// metrics holds the counters and histograms that the node's components update.
type metrics struct {
	blocks       prometheus.Counter
	txs          prometheus.Counter
	scheduled    prometheus.Counter
	submit       prometheus.Histogram
	commit       prometheus.Histogram
	blockTxs     prometheus.Histogram
	dropped      prometheus.Counter
	malformed    prometheus.Counter
	elected      prometheus.Counter
	unplanned    prometheus.Counter
	upgradePause prometheus.Gauge
}

func newMetrics(reg *prometheus.Registry) *metrics {
	registered := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return registered.NewCounter(prometheus.CounterOpts{Namespace: "baton", Name: name, Help: help})
	}
	histogram := func(name, help string, start float64, count int) prometheus.Histogram {
		return registered.NewHistogram(prometheus.HistogramOpts{
			Namespace: "baton", Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(start, 2, count),
		})
	}
	return &metrics{
		blocks: counter("blocks_final_total", "Blocks that became final on this node since it started."),
		txs: counter("transactions_final_total",
			"Client transactions that became final on this node since it started."),
		scheduled: counter("scheduled_messages_final_total",
			"Scheduled messages and migration steps that became final on this node since it started."),
		dropped: counter("peer_messages_dropped_total",
			"Replication messages dropped because the peer's send queue was full."),
		malformed: counter("peer_messages_malformed_total", "Malformed messages and responses from peers."),
		elected:   counter("elections_won_total", "Elections that this node won since it started."),
		unplanned: counter("unplanned_elections_won_total",
			"Elections that this node won since it started, not counting leadership transfers."),
		submit: histogram("submit_seconds",
			"Time from when this node accepts a transaction until the transaction is final.", 0.0005, 16),
		commit: histogram("commit_seconds",
			"Time from when this node proposes a block until the block is committed.", 0.0005, 16),
		blockTxs: histogram("block_transactions", "Number of transactions per final block.", 1, 14),
		upgradePause: registered.NewGauge(prometheus.GaugeOpts{
			Namespace: "baton", Name: "upgrade_pause_seconds",
			Help: "Time between the last block of the previous version and the first block of the current version, " +
				"or 0 if the node has not seen both since it started.",
		}),
	}
}

func (m *metrics) observeFinalBlock(b *block.Block) {
	m.blocks.Inc()
	submitted, scheduled := statemachine.CountTxs(b)
	m.txs.Add(float64(submitted))
	m.scheduled.Add(float64(scheduled))
	m.blockTxs.Observe(float64(len(b.Txs)))
}

// metricsCollector reads the values that the components track themselves.
type metricsCollector struct {
	*statusReporter
	poller *cluster.StatusPoller
	engine *execution.Engine
	submit *submit.Tracker
	growth *mempool.Limiter
}

// collectFollowerLag sends the lag of each follower, measured by its acknowledgements. The follower's own height would
// not do: it is unavailable while the follower is down, and keeps growing while the follower's disk is stalled.
func (c *metricsCollector) collectFollowerLag(ch fullnode.Samples) {
	all := c.poller.Cluster()
	if all.Leader != all.Node {
		return
	}
	// A frozen owner loop must not fail the scrape.
	ctx, cancel := context.WithTimeout(c.fullNode.Context(), time.Second)
	defer cancel()
	acknowledged, ok := c.loop.AckedHeights(ctx)
	if !ok {
		return
	}
	desc := fullnode.NewDesc("follower_lag_blocks",
		"Final blocks that a follower has not acknowledged. Only the leader exports it.", "follower")
	for _, m := range all.Members {
		height, inThisTerm := acknowledged[core.NodeID(m.ID)]
		if !inThisTerm {
			height = m.Height // from its last status report
		}
		if m.ID != all.Node && (inThisTerm || m.ReportAgeMs >= 0) {
			lag := max(all.Height, height) - height
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(lag), m.ID)
		}
	}
}

// collect reports the processor's metrics when Prometheus scrapes the node.
func (c *metricsCollector) collect(ch fullnode.Samples) {
	gauge := ch.Gauge
	counter := ch.Counter
	s, v := c.raft.Status(), c.view.Load()
	gauge("term", "The latest election term that this node knows.", float64(s.Term))
	for role := core.RoleFollower; role <= core.RoleLearner; role++ {
		ch <- prometheus.MustNewConstMetric(fullnode.NewDesc("role", "1 for the node's role in the election.", "role"),
			prometheus.GaugeValue, fullnode.BoolToFloat(role == s.Role), role.String())
	}
	gauge("leading", "1 while this node is the leader and holds a valid lease.", fullnode.BoolToFloat(c.raft.Leading()))
	c.collectFollowerLag(ch)
	gauge("lease_seconds", "Remaining time of this node's lease.", c.raft.Lease().Seconds())
	gauge("backup_configured", "1 if backup.to is set on this node.", fullnode.BoolToFloat(c.backups.Expected()))
	gauge("backup_timestamp_seconds", "Unix time of the latest backup that this node knows of, or 0 if there is none.",
		float64(c.backups.Latest().Time/1000))
	gauge("tip_height", "Height of this node's latest block, final or not.", float64(v.Tip.Height))
	ch <- prometheus.MustNewConstMetric(fullnode.NewDesc("chain_version_info",
		"1 for the version of the application that executes the next block.", "version"),
		prometheus.GaugeValue, 1, c.fullNode.Final.State().ChainVersion())
	gauge("migrating", "1 while the application is migrating a map.",
		fullnode.BoolToFloat(c.fullNode.Final.State().Migration() != nil))
	if offset, known := c.clocks.Offset(); known {
		gauge("clock_offset_seconds", "How far this machine's clock is ahead of the cluster's time.", offset.Seconds())
	}
	if late, err := c.timerLateness(); err == nil {
		gauge("scheduled_message_lateness_seconds",
			"How long the oldest due scheduled message has waited, or 0 if no message is due.", late.Seconds())
	}
	waiting, waitingBytes := c.engine.PoolSize()
	gauge("mempool_transactions", "Transactions waiting to be included in a block.", float64(waiting))
	gauge("mempool_bytes", "Total size of the transactions waiting to be included in a block.", float64(waitingBytes))
	if left, limited := c.growth.Remaining(time.Now()); limited {
		gauge("growth_limit_remaining_bytes", "Remaining burst allowance of the chain growth limit, in bytes.", left)
	}
	counter("growth_limit_refused_total", "Transactions refused because the chain grew too fast.",
		c.growth.RefusedCount())
	load := c.submit.Load()
	gauge("pending_transactions", "Transactions submitted to this node that are not final yet.",
		float64(load.Transactions))
	gauge("pending_bytes", "Total size of the transactions submitted to this node that are not final yet.",
		float64(load.Bytes))

	l := c.link.Stats()
	gauge("peers_connected", "Number of other nodes connected to this node on the peer port.",
		float64(len(c.link.Connected())))
	counter("peer_received_bytes_total", "Bytes of frames received from peers.", l.BytesIn)
	counter("peer_sent_bytes_total", "Bytes of frames sent to peers.", l.BytesOut)
	counter("peer_received_frames_total", "Frames received from peers.", l.FramesIn)
	counter("peer_sent_frames_total", "Frames sent to peers.", l.FramesOut)
	counter("peer_frames_dropped_total", "Frames lost because a queue was full or a connection was lost.", l.Drops)
	counter("peer_refused_total", "Connections on the peer port that were refused.", l.Refused)
	gauge("peer_queued_bytes", "Bytes queued for sending to peers.", float64(l.QueuedBytes))

	g := c.raft.Stats()
	counter("election_messages_sent_total", "Election messages sent.", g.Sent)
	counter("election_messages_received_total", "Election messages received.", g.Received)
	counter("election_heartbeats_repeated_total", "Heartbeats sent again because the owner loop was late.", g.Repeated)
	counter("election_messages_malformed_total", "Election messages that were malformed or not authentic.", g.Malformed)
	counter("election_messages_dropped_total", "Election messages dropped because a queue was full.", g.Overflow)

	d := c.fullNode.Store.Stats()
	counter("store_batches_total", "Atomic changes written to the block store.", d.Batches)
	counter("store_bytes_total", "Bytes of changes written to the block store.", d.Bytes)
	counter("store_cache_hits_total", "Table file reads served from the cache.", d.CacheHits)
	counter("store_cache_misses_total", "Table file reads that missed the cache.", d.CacheMisses)
	w := c.fullNode.Store.WriteStats()
	counter("disk_log_bytes_total", "Bytes written to the block store's write-ahead log.", w.Log)
	counter("disk_journal_bytes_total", "Bytes written to the block store's journal.", w.Journal)
	counter("disk_flushed_bytes_total", "Bytes written to new tables of the block store.", w.Flushed)
	counter("disk_compacted_bytes_total", "Bytes written by compactions of the block store.", w.Compacted)
	gauge("store_queued_batches", "Changes waiting to be written to the block store.", float64(d.Queued))
	buckets := map[float64]uint64{}
	for i, bound := range blockstore.SyncBounds() {
		buckets[bound.Seconds()] = d.SyncBuckets[i]
	}
	ch <- prometheus.MustNewConstHistogram(
		fullnode.NewDesc("fsync_seconds", "How long a group of changes to the block store waited for its fsync."),
		d.Syncs, d.TotalSync.Seconds(), buckets)
	if cp, ok := c.fullNode.Store.Checkpoint(); ok {
		gauge("checkpoint_height",
			"Height of the latest state checkpoint. After a restart, the node applies the later blocks to it.",
			float64(cp.Height))
	}
	counter("sync_sent_bytes_total",
		"Bytes of snapshots and blocks sent to nodes that are catching up.", c.fullNode.Sync.BytesSent())
	p, syncing := c.fullNode.Installer.Progress()
	counter("sync_snapshots_total", "Snapshots that this node has installed.", c.fullNode.Final.InstallCount())
	gauge("syncing", "1 while a snapshot is being transferred.", fullnode.BoolToFloat(syncing))
	gauge("sync_height", "Height of the snapshot in the current or most recent transfer.", float64(p.Height))
	gauge("sync_progress_ratio", "Fraction of the current snapshot that has arrived, from 0 to 1.", p.Done)
	gauge("sync_chunks", "Chunks stored so far from the snapshot that is being transferred.", float64(p.Chunks))
	gauge("sync_bytes_per_second", "Download rate of the current snapshot transfer.", p.BytesPerSecond)
	gauge("sync_remaining_seconds",
		"Estimated time until the current snapshot transfer completes.", p.Remaining.Seconds())
	counter("sync_received_bytes_total", "Bytes received in the current or the last snapshot transfer.", p.Bytes)
	counter("corruptions_total", "Corrupt blocks and states detected on this node.",
		c.fullNode.Repairer.CorruptionCount())
	counter("repaired_blocks_total", "Corrupt blocks that were repaired.", c.fullNode.Repairer.RepairCount())
	counter("scrub_passes_total",
		"Scrub passes, each of which checks the state and all blocks for corruption.", c.fullNode.Scrubber.Passes())
	counter("scrub_bytes_total",
		"Approximate bytes read while checking stored data for corruption.", c.fullNode.Scrubber.BytesRead())
}
