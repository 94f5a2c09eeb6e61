// Package doctor tests the machines of a cluster and the network between them. Each running node takes its own
// measurements, which works even without a leader. This package collects and evaluates the results.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

const (
	// slowFsync is the median fsync time above which we warn, because the disk then dominates transaction latency.
	slowFsync = 50 * time.Millisecond
	// The election timeout should be at least timeoutRoundTrips round trips and timeoutFsyncs fsyncs long.
	timeoutRoundTrips = 10
	timeoutFsyncs     = 5
	// A clock offset above clockOffsetCritical is a failure, and the node raises an alarm.
	clockOffsetCritical = 5 * time.Second
)

// Finding is the result of one test.
type Finding struct {
	Level   api.Level `json:"level"`
	Subject string    `json:"subject"`
	Text    string    `json:"text"`
}

// Diagnosis is the result of [Diagnose].
type Diagnosis struct {
	Level    api.Level `json:"level"` // the worst level of any finding
	Findings []Finding `json:"findings"`
	// ElectionTimeoutMs is the recommended value of election.timeout, or 0 if no round trip was measured.
	ElectionTimeoutMs int64 `json:"election_timeout_ms"`

	rtt, fsync time.Duration // the worst values measured on any node
}

// Diagnose tests the files of node n, and then the disks, clocks and connections of all running members. For a replica
// it tests the local machine and its upstream connection. If user is not empty, file access is checked as that user
// instead of the user of the node's systemd unit. Failed tests are reported as findings; an error is returned only if
// the node's files are invalid.
func Diagnose(ctx context.Context, n *operator.Node, user string) (*Diagnosis, error) {
	files, err := n.Binary.LoadForStart(n.ConfigFile)
	if err != nil {
		return nil, err
	}
	d := &Diagnosis{}
	d.checkFiles(ctx, n, files.Config, user)
	if files.Config.IsReplica() {
		d.checkLocalDisk(files.Config)
		d.checkUpstream(ctx, n)
	} else {
		d.checkCluster(ctx, n, files)
		d.checkBackups(ctx, n)
	}
	return d, nil
}

func (d *Diagnosis) addFinding(level api.Level, subject, format string, args ...any) {
	d.Findings = append(d.Findings, Finding{level, subject, fmt.Sprintf(format, args...)})
	if d.Level == "" || level.ExitStatus() > d.Level.ExitStatus() {
		d.Level = level
	}
}

func (d *Diagnosis) checkFiles(ctx context.Context, n *operator.Node, c *config.Config, user string) {
	const subject = "permissions"
	if as, err := host.CheckAccess(ctx, n.ConfigFile, c, user); err != nil {
		d.addFinding(api.LevelCritical, subject, "%s", admin.OneLine(err))
	} else {
		d.addFinding(api.LevelOK, subject, "%s can read the files and write to the directories; the keys are private",
			cmp.Or(as, "this user"))
	}
	for _, path := range []string{n.ConfigFile, c.Paths().Genesis, c.Paths().DataDir} {
		if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o002 != 0 {
			d.addFinding(api.LevelWarning, subject, "%s is world-writable: run chmod o-w %s", path,
				shellquote.Path(path))
		}
	}
}

func (d *Diagnosis) checkLocalDisk(c *config.Config) {
	var own adminapi.Diagnostics
	health.MeasureFsync(blockstore.Disk(), host.NearestExistingDir(c.Paths().DataDir), &own)
	d.checkDisk(c.ID, &own)
}

// checkUpstream reports whether a replica can reach the processors. It asks the running replica, whose environment may
// specify a different proxy or CA than this process's environment.
func (d *Diagnosis) checkUpstream(ctx context.Context, n *operator.Node) {
	const subject = "upstream"
	c, err := n.Client().Cluster(ctx)
	if err != nil {
		d.addFinding(api.LevelWarning, subject, "not tested: %s", admin.OneLine(err))
		return
	}
	switch p, isolated := health.FindProblem(c.Problems, api.ReasonIsolated); {
	case isolated:
		d.addFinding(api.LevelCritical, subject, "%s", p.Text)
	case c.Leader == "":
		d.addFinding(api.LevelWarning, subject, "no processor reports a leader")
	default:
		d.addFinding(api.LevelOK, subject, "a processor responds, and %s is the leader", c.Leader)
	}
}

// checkLocalPorts checks that the local node, which is not running, would be able to listen on its ports.
func (d *Diagnosis) checkLocalPorts(ctx context.Context, files *config.Node) {
	c, hosts := files.Config, processor.NewConfig(files).PeerLink().Hosts()
	var errs []error
	for _, addr := range []string{c.Listen, c.API.Listen} {
		l, err := hosts.Listen(ctx, new(net.ListenConfig), addr)
		if err == nil {
			err = l.Close()
		}
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		d.addFinding(api.LevelCritical, c.ID, "cannot listen: %s", admin.OneLine(err))
	} else {
		d.addFinding(api.LevelWarning, c.ID,
			"not running, and its ports are free: start the node to test its connections")
	}
}

func (d *Diagnosis) checkCluster(ctx context.Context, n *operator.Node, files *config.Node) {
	responses, err := operator.Inspect[adminapi.Diagnostics](ctx, n, adminapi.TopicDiagnostics)
	if err != nil {
		d.addFinding(api.LevelCritical, files.Config.ID, "%s", admin.OneLine(err))
		return
	}
	stopped := ""
	notRunning := func(a operator.Response[adminapi.Diagnostics]) bool { return a.Error == processor.NotRunning }
	if slices.ContainsFunc(responses, notRunning) {
		stopped = files.Config.ID
		d.checkLocalPorts(ctx, files)
		d.checkLocalDisk(files.Config)
	}
	timeouts := map[int64]bool{}
	for _, a := range responses {
		switch {
		case a.ID == stopped:
		case a.Value == nil:
			d.addFinding(api.LevelCritical, a.ID, "no response from %s: %s", a.Addr, a.Error)
		default:
			d.checkDisk(a.ID, a.Value)
			d.checkClock(a.ID, a.Value)
			d.checkBackupRecipient(a.ID, a.Value, files.Config)
			for _, path := range a.Value.Paths {
				if path.To != stopped {
					d.checkNetworkPath(a.ID, path)
				}
			}
			timeouts[a.Value.ElectionTimeoutMs] = true
		}
	}
	if len(timeouts) > 1 {
		d.addFinding(api.LevelWarning, "timing", "the nodes have different election timeouts: see `baton config check`")
	}
	d.recommendTimeout(files.Config.Election.Timeout.Std())
}

// checkBackups adds findings for the backup status that the running members report.
func (d *Diagnosis) checkBackups(ctx context.Context, n *operator.Node) {
	c, err := n.ClusterStatus(ctx)
	if err != nil {
		return // checkCluster has already reported that the cluster is unreachable
	}
	for _, m := range c.Members {
		if p, found := health.FindProblem(m.Problems, api.ReasonBackup); found {
			d.addFinding(api.LevelWarning, m.ID+" backup", "%s", p.Text)
		}
	}
	d.addFinding(api.LevelOK, "backup", "%s",
		cmp.Or(health.DescribeBackup(c), "no backup has been made yet: see operating/backup.md"))
}

// checkBackupRecipient warns if a running node's backup.recipient differs from the one in the local config file.
func (d *Diagnosis) checkBackupRecipient(id string, c *adminapi.Diagnostics, local *config.Config) {
	if want := adminapi.BackupKeyID(local.Backup.Recipient); c.BackupKey != want {
		d.addFinding(api.LevelWarning, id+" backup", "backup.recipient differs from the config file of %s (this node "+
			"uses key %s, the file specifies %s): reload all nodes with the same recipient", local.ID,
			cmp.Or(c.BackupKey, "none"), cmp.Or(want, "none"))
	}
}

func fromMicros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

func (d *Diagnosis) checkDisk(id string, c *adminapi.Diagnostics) {
	median := fromMicros(c.FsyncMicros)
	d.fsync = max(d.fsync, median)
	text := fmt.Sprintf("fsync takes %s, at worst %s",
		health.FormatDuration(median), health.FormatDuration(fromMicros(c.MaxFsyncMicros)))
	switch {
	case c.FsyncError != "":
		d.addFinding(api.LevelCritical, id+" disk", "%s", c.FsyncError)
	case c.InMemory:
		d.addFinding(api.LevelWarning, id+" disk", "the data directory is in memory (tmpfs or ramfs), so a reboot "+
			"erases this node's copy of the chain: move data_dir to a disk")
	case median > slowFsync:
		d.addFinding(api.LevelWarning, id+" disk", "%s: this delays every transaction, so use an SSD", text)
	default:
		d.addFinding(api.LevelOK, id+" disk", "%s", text)
	}
}

func (d *Diagnosis) checkClock(id string, c *adminapi.Diagnostics) {
	if c.ClockOffsetMs == nil {
		d.addFinding(api.LevelWarning, id+" clock", "offset unknown: this node cannot reach a majority of the voters")
		return
	}
	offset := (time.Duration(*c.ClockOffsetMs) * time.Millisecond).Abs()
	reference := "the cluster's time"
	if c.DisputedBy != "" {
		offset = time.Duration(c.DisputedMs) * time.Millisecond
		reference = "the clock of " + c.DisputedBy + ", and either may be wrong"
	}
	level, advice := api.LevelOK, ""
	if offset > adminapi.ClockOffsetWarning {
		level, advice = api.LevelWarning, ": check `timedatectl`"
	}
	if offset > clockOffsetCritical {
		level = api.LevelCritical
	}
	d.addFinding(level, id+" clock", "differs by %s from %s%s", health.FormatDuration(offset), reference, advice)
}

func (d *Diagnosis) checkNetworkPath(from string, p adminapi.Path) {
	subject := from + " -> " + p.To
	d.rtt = max(d.rtt, fromMicros(p.RTTMicros))
	switch {
	case p.Error != "":
		d.addFinding(api.LevelCritical, subject, "unreachable: %s", p.Error)
	case !p.LargePacketsOK:
		d.addFinding(api.LevelCritical, subject,
			"small packets reach %s, but large packets do not: check the MTU", p.Addr)
	default:
		d.addFinding(api.LevelOK, subject, "round trip %s; small and large packets work",
			health.FormatDuration(fromMicros(p.RTTMicros)))
	}
}

// recommendTimeout derives a value for election.timeout from the measured round trip and fsync times, and warns
// if the configured election timeout is too short.
func (d *Diagnosis) recommendTimeout(timeout time.Duration) {
	if d.rtt == 0 {
		return
	}
	needed := max(timeoutRoundTrips*d.rtt, timeoutFsyncs*d.fsync)
	const margin = 0.9 // tolerate noise: a round trip of 31 ms should get the same advice as one of 30 ms
	step := settings.DefaultElection().Timeout.Std()
	recommended := step * time.Duration(max(1, math.Ceil(margin*float64(needed)/float64(step))))
	d.ElectionTimeoutMs = recommended.Milliseconds()
	level := api.LevelOK
	if recommended > timeout {
		level = api.LevelWarning
	}
	d.addFinding(level, "timing", "election.timeout should be at least %v on all nodes, for a round trip of %s and "+
		"an fsync of %s (currently %v)",
		recommended, health.FormatDuration(d.rtt), health.FormatDuration(d.fsync), timeout)
}
