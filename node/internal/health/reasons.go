package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// reasonInfo describes one health reason: its severity, its cause and the advice for the operator. It is the only
// source of the reason's row in reference/health.md, which `go test ./node/internal/health -update` regenerates.
// Pages are named relative to node/docs, and the bridge's guide is bridge/README.md.
type reasonInfo struct {
	reason api.Reason
	alarm  bool          // the cluster cannot fix the problem itself, so it is logged as an error and counted
	quiet  time.Duration // the problem is logged only after it has lasted this long
	cause  string        // Markdown; only the guide shows it
	advice string        // plain text; `baton status`, the log and the guide show it
	guide  string        // an optional page with the details, such as "operating/corruption.md#corrupt-data"
}

// reasonInfos lists all reasons, the most important first.
var reasonInfos = []reasonInfo{
	{
		reason: api.ReasonUnresponsive, alarm: true, quiet: gracePeriod,
		cause: "The node has not handled a vote, heartbeat or block for a second, so its view of the cluster is " +
			"out of date.",
		advice: "Check the load on that machine, and restart the node.",
	},
	{
		reason: api.ReasonRemoved, alarm: true,
		cause: "The node was removed, replaced, left out by a recovery, or never added.",
		advice: "Stop this node. If it was replaced, start it with its new files. To add it back after a removal, " +
			"run `baton member add` on a member. Never add a key that has leaked.",
	},
	{
		reason: api.ReasonReplaced, alarm: true, quiet: gracePeriod,
		cause: "The node has joined with another data directory since it last used this directory, so it cannot " +
			"vote.",
		advice: "Stop that node, run `baton reinit`, and start it again.",
	},
	{
		reason: api.ReasonNoCluster, quiet: gracePeriod,
		cause: "The data directory is new. The node is waiting for a leader, or for `baton bootstrap`. A node " +
			"whose cluster was not kept in a recovery must be " +
			"[retired](operating/split-brain.md#an-old-machine-returns).",
		advice: "Start the missing nodes, and open the peer port between the machines. If the chain has run before, " +
			"mount its data volumes or recover it. Run `baton bootstrap` only to start a new chain.",
		guide: "operating/recover.md",
	},
	{
		reason: api.ReasonNoMajority, alarm: true,
		cause: "There has been no leader for 3 s, and too few voters respond. Clients receive 503.",
		advice: "Start the unresponsive machines and their nodes, or fix the network. A node that you have replaced " +
			"needs its new files. Use `baton recover` only if too few disks survive to form a majority.",
		guide: "operating/recover.md",
	},
	{
		reason: api.ReasonRecovering,
		cause: "After `baton recover start`, fewer than three voters hold the chain. Clients receive 503. " +
			"`baton status` names the missing machines.",
		advice: "Add machines with `baton member add`.",
		guide:  "operating/recover.md",
	},
	{
		reason: api.ReasonIsolated, alarm: true, quiet: gracePeriod,
		cause: "A replica reaches no ready processor, or its token is refused. A processor knows only outdated " +
			"keys for its peers, and needs [new files](operating/keys.md#a-node-has-outdated-keys).",
		advice: "Check the processors and the network to them, including any proxy. If they require TLS and a " +
			"token, check that the replica uses https:// addresses, api.ca_file and keys.token.",
	},
	{
		reason: api.ReasonLargePackets, alarm: true,
		cause: "Only small packets get through, because a switch or a tunnel has a smaller MTU. Nodes test for " +
			"this about twice a minute, and during a stall.",
		advice: "Lower the machines' MTU to match the network between them, or allow ICMP.",
	},
	{
		reason: api.ReasonChainMismatch, alarm: true,
		cause: "A member has a different genesis file, or a replica has received blocks that do not match its chain.",
		advice: "Stop the member with the wrong genesis.json, install the correct file, run `baton reinit`, and " +
			"start it again. A replica reports its own next step.",
	},
	{
		reason: api.ReasonForked, alarm: true,
		cause: "A replica's latest block was lost in a recovery or a restore. Its data directory may be the last " +
			"copy of the lost blocks.",
		advice: "Keep this replica's data directory, and save its blocks with `baton block export --out FILE`. " +
			"Only then let it start over.",
		guide: "operating/replicas.md#a-replica-holds-lost-blocks",
	},
	{
		reason: api.ReasonClusterMismatch, alarm: true,
		cause:  "A node from another cluster of this chain responds, but has no valid processor key.",
		advice: "Retire that machine: stop it, or block the peer port to it.",
		guide:  "operating/split-brain.md#precedence-of-the-root-key",
	},
	{
		reason: api.ReasonMigration, alarm: true,
		cause: "The chain has switched to a new version, whose migration fails or hangs. No transaction can " +
			"commit, and it is too late to cancel the upgrade.",
		advice: "Fix the migration without changing the version name, install that binary on every node, and " +
			"restart the nodes.",
		guide: "operating/upgrade.md#when-a-migration-fails",
	},
	{
		reason: api.ReasonCodeMissing, alarm: true,
		cause: "The binary does not contain the application version that the chain runs, so the node stays at the " +
			"last block of the previous version (`baton_code_missing`).",
		advice: "Install the newer binary on that machine, and restart the node.",
	},
	{
		reason: api.ReasonProcessorKey, alarm: true,
		cause: "The node lacks the current processor key, or the chain needs a new key. A leader without the key " +
			"builds no blocks.",
		advice: "Start a member that holds the key. If no member does, or the chain needs a new key, use the root " +
			"key: `baton key rotate-processor --request FILE`.",
		guide: "operating/keys.md",
	},
	{
		reason: api.ReasonDiskFull, alarm: true,
		cause: "Only the reserve within `limits.min_free_bytes` is free. If that node leads, or the " +
			"majority needs it, transactions are refused with 507.",
		advice: "Free space on that disk or enlarge it. Leave the node running: it resumes by itself, but it cannot " +
			"start on a completely full disk.",
		guide: "operating/administer.md#when-a-disk-fills-up",
	},
	{
		reason: api.ReasonDiskFailing, alarm: true, quiet: gracePeriod,
		cause: "A test write fails or takes more than 2 s, stored data is unreadable, or `meta_dir` is not " +
			"writable.",
		advice: "Check that disk. If its contents are lost, stop the node and run `baton reinit`.",
	},
	{
		reason: api.ReasonDiskSlow, alarm: true,
		cause: "Writes to the data directory have hung for 10 s, or keep taking longer than the election timeout. " +
			"The node does not count as a spare voter, because its acknowledgements and votes come too late.",
		advice: "Check that disk and its load. If all disks are simply slow, raise election.timeout as `baton " +
			"doctor` recommends, and restart one node at a time, even though `baton check --stop` refuses.",
	},
	{
		reason: api.ReasonNoLeader,
		cause:  "There has been no leader for 3 s, although enough voters respond.",
		advice: "If this persists, read the voters' logs, and run `baton doctor`.",
	},
	{
		reason: api.ReasonCommitStalled, alarm: true,
		cause: "Transactions or blocks have waited for 5 s without any block becoming final, or the node has " +
			"stepped down twice because its blocks were not acknowledged.",
		advice: "Read the leader's log, and run `baton doctor` to test the disks and the network.",
	},
	{
		reason: api.ReasonPeerLink, alarm: true,
		cause: "A member's messages arrive but connections to its peer port have failed for 5 s, or its host " +
			"name does not resolve.",
		advice: "Open the peer port in the firewalls and routes of both machines, or fix DNS. `baton doctor` tests " +
			"the connection.",
	},
	{
		reason: api.ReasonSyncStalled, alarm: true,
		cause: "The leader has later blocks, but the node's height has not changed for 10 s.",
		advice: "Read that node's log. On a replica, check sync.sources. If the data directory is corrupt, stop the " +
			"node and run `baton reinit`.",
	},
	{
		reason: api.ReasonCorrupt, alarm: true, quiet: gracePeriod,
		cause: "A block could not be repaired, a table file is corrupt, or files were deleted while the node was " +
			"running.",
		advice: "Start a node that has the block. Use `baton reinit` only if another node has all of this node's " +
			"blocks.",
		guide: "operating/corruption.md#corrupt-data",
	},
	{
		reason: api.ReasonBinaryMismatch, alarm: true,
		cause: "The binary defines different messages than the other nodes do under the same version name.",
		advice: "Install the same binary everywhere. If the messages were meant to change, release them under a new " +
			"version name.",
	},
	{
		reason: api.ReasonNondeterminism, alarm: true,
		cause: "The node could not reproduce a final block within the last hour, or a transaction or proposed " +
			"block within the last 10 minutes.",
		advice: "Keep all data directories, and fix the application.",
		guide:  "coding/faults.md#nondeterministic-blocks",
	},
	{
		reason: api.ReasonHandler, alarm: true,
		cause: "Within the last 10 minutes, a handler terminated the process or ran for 2 s (the log contains its " +
			"stack). Each leader restarts once, and then rejects the transaction or postpones the scheduled message. " +
			"After several faults, it rejects all of the account's orders with that message type, and reports this " +
			"reason until an upgrade or a service restart ends the refusal.",
		advice: "If a message is the cause, disable its type with `baton message disable`. Then fix the " +
			"application.",
		guide: "coding/faults.md#disable-a-message-type",
	},
	{
		reason: api.ReasonCrashed, alarm: true,
		cause: "Within the last 10 minutes, the node's process exited unexpectedly and was restarted. The message " +
			"contains the first line of the panic, which `baton history` also keeps.",
		advice: "Read the stack trace in that node's log, and fix the bug.",
	},
	{
		reason: api.ReasonCannotRestart, alarm: true, quiet: gracePeriod,
		cause: "The node's config, keys, genesis file, certificate or tokens have changed on disk, and a start would " +
			"refuse them. The node keeps working until its next restart or crash.",
		advice: "Correct the file on that machine, and do not restart the node until the warning has gone.",
	},
	{
		reason: api.ReasonQuery, alarm: true,
		cause: "A query or dry run is still running 2 s after its request, or has terminated the process twice. " +
			"The node refuses that query, or all dry runs, with 503.",
		advice: "Fix the application, and restart the node's service: an endless loop keeps a core busy until then.",
	},
	{
		reason: api.ReasonClock, alarm: true,
		cause: "The clock is more than 5 s away from the majority's time (`baton_clock_offset_seconds`); the " +
			"majority may be wrong. Alternatively, the latest block is ahead of the clocks, so new blocks repeat " +
			"its time. If that block is the genesis block, no blocks are built until its time, unless you create " +
			"the cluster again with `baton init`.",
		advice: "Run `timedatectl` on every machine, and correct the wrong clocks.",
	},
	{
		reason: api.ReasonIndex, alarm: true,
		cause:  "The index database fails or does not match the chain, or the application's `Index` fails or hangs.",
		advice: "Fix the database or the indexer's code. The index then catches up.",
		guide:  "coding/indexer.md#failure-modes",
	},
	{
		reason: api.ReasonWebhook, alarm: true, quiet: gracePeriod,
		cause:  "A webhook fails, or is a minute behind (`baton_webhook_height`).",
		advice: "Read the receiver's log. It receives all missed events once it works again.",
	},
	{
		reason: api.ReasonBridge,
		cause:  "A bridge role has been failing or has seen a shortfall for a minute, or the two chains disagree.",
		advice: "Check that node's RPC providers, and run `baton bridge status` and `baton bridge audit`.",
		guide:  "bridge/README.md",
	},
	{
		reason: api.ReasonIndexBehind,
		cause: "The index has been missing a block for 10 s (`baton_index_height`), is still being built, or lacks " +
			"older blocks that its node now stores.",
		advice: "If the lag grows, check the database's load and disk. For older blocks, rebuild the index.",
		guide:  "coding/indexer.md#where-the-index-starts",
	},
	{
		reason: api.ReasonSlow,
		cause: "The node is [much slower](operating/hardware.md#leader-placement) than another voter, and leaves the " +
			"leadership to that voter.",
		advice: "Check the network and the load on that machine with `baton doctor`. If it is small on " +
			"purpose, set \"lead\": \"last\" in its config.",
	},
	{
		reason: api.ReasonApplication,
		cause: "The application's own health check fails, its worker failed within the last 30 s, or every `Fetch` " +
			"fails on this node (`baton_oracle_fetches_total`). As leader, the node then rejects transactions " +
			"that load data.",
		advice: "Fix what the application needs, as its error in `baton status` describes. If that node is the " +
			"leader, run `baton leader transfer` first.",
	},
	{
		reason: api.ReasonUpgrade,
		cause: "The proposed version's migration failed its final trial on the leader. The current version keeps " +
			"running.",
		advice: "Wait for the leader to retry, or run `baton upgrade cancel` and fix the migration.",
		guide:  "operating/upgrade.md#when-a-migration-fails",
	},
	{
		reason: api.ReasonScheduled,
		cause: "Scheduled messages have failed and are waiting for a retry, or they have run for 5 s without a " +
			"pause (`baton_scheduled_message_lateness_seconds`). Clients are still served, but the leader slows " +
			"down transactions that schedule messages while others are overdue.",
		advice: "Wait for the leader to catch up, or reduce the load. If messages keep failing, or stay due " +
			"without any load, fix their handler. Do not disable their type to clear a backlog: that postpones " +
			"all of them, including any that release funds.",
	},
	{
		reason: api.ReasonReplica,
		cause: "A replica reports a problem (`behind` only after a minute). Anyone who can reach `sync.listen` can " +
			"send such a report.",
		advice: "Run `baton status` on that machine.",
	},
	{
		reason: api.ReasonDiskLow,
		cause: "Less than `limits.min_free_bytes` is free, so a leader transfers its leadership. Alternatively, the " +
			"disk that holds `meta_dir` is full.",
		advice: "Free space on that disk or enlarge it. To store less history, shorten retention.period and restart " +
			"the node.",
		guide: "operating/administer.md#limit-the-disk-space",
	},
	{
		reason: api.ReasonBackup,
		cause: "The last run of `baton backup` on that node failed or could not delete old states, or the latest " +
			"backup that the node has seen is an hour old, or its state is a day old. The node does not prune " +
			"blocks that have not been backed up.",
		advice: "Run `baton backup` on that machine, and fix the error that it reports. Check `systemctl status " +
			"baton-backup.timer` on all nodes.",
	},
	{
		reason: api.ReasonCertificate,
		cause: "The API's certificate, or an issuer's certificate in the same file, has expired or has less than a " +
			"sixth of its lifetime left (`baton_certificate_expiry_timestamp_seconds`).",
		advice: "Renew api.tls_cert, and run `baton reload`.",
	},
	{
		reason: api.ReasonBehind, quiet: gracePeriod,
		cause:  "The node is catching up.",
		advice: "Wait until the node has caught up. The sync field of /v1/status shows the progress.",
	},
	{
		reason: api.ReasonHistoryMissing,
		cause: "For 10 s, no responding member has stored some of the blocks within the retention period, so " +
			"clients cannot look up their receipts. This does not change the verdict.",
		advice: "Start any member that is down, or import the missing blocks with `baton block import`. If no copy " +
			"survives, run `baton block accept-loss`.",
		guide: "operating/corruption.md#missing-history",
	},
	{
		reason: api.ReasonKilled,
		cause: "Within the last 10 minutes, the node's process was killed by a signal, for example from the " +
			"kernel's OOM killer, and was restarted. This does not change the verdict.",
		advice: "Unless an operator sent the signal, look for an out-of-memory kill in `journalctl -k`.",
	},
}

func reasonRank(r api.Reason) int {
	return slices.IndexFunc(reasonInfos, func(k reasonInfo) bool { return k.reason == r })
}

// Reasons returns all health reasons that this binary can report.
func Reasons() []api.Reason {
	out := make([]api.Reason, len(reasonInfos))
	for i, k := range reasonInfos {
		out[i] = k.reason
	}
	return out
}

// NewProblem returns a problem with the general advice for its reason, which must be one of Reasons. A caller that
// knows more about the cause may replace the advice.
func NewProblem(reason api.Reason, format string, args ...any) api.Problem {
	k := reasonInfos[reasonRank(reason)]
	p := api.Problem{Reason: reason, Text: fmt.Sprintf(format, args...), Next: k.advice}
	if page, _, _ := strings.Cut(k.guide, "#"); page != "" {
		p.Next += " See " + page + "."
	}
	return p
}

// ReplicaProblemText returns the description of a problem reported by a replica, or "" if replicas do not report that
// reason.
func ReplicaProblemText(r api.Reason) string {
	return map[api.Reason]string{
		api.ReasonCodeMissing:    "the binary lacks the application version that the chain runs",
		api.ReasonBinaryMismatch: "the binary contains different code under the same version name",
		api.ReasonIndex:          "the index database or the application's Index method is failing",
		api.ReasonNondeterminism: "a block could not be reproduced",
		api.ReasonHandler:        "the application crashed the process",
		api.ReasonCrashed:        "the process crashed and was restarted",
		api.ReasonQuery:          "a query is hanging",
		api.ReasonDiskLow:        "the disk is low on free space",
		api.ReasonDiskFull:       "the disk is full",
		api.ReasonDiskFailing:    "the disk is failing",
		api.ReasonCorrupt:        "the data directory is corrupt",
		api.ReasonChainMismatch:  "the local blocks do not match the chain",
		api.ReasonForked:         "the local blocks are on a fork of the chain",
		api.ReasonSyncStalled:    "block sync has stalled",
		api.ReasonBehind:         "block sync has been behind for more than a minute",
		api.ReasonIndexBehind:    "the index is behind or incomplete",
		api.ReasonWebhook:        "a webhook is failing or behind",
		api.ReasonBridge:         "a bridge role is failing",
		api.ReasonCannotRestart:  "the node would fail to restart with its current files",
		api.ReasonCertificate:    "the TLS certificate is expiring or invalid",
	}[r]
}
