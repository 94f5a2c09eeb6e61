// Package tracker follows the progress of backups on a running processor.
package tracker

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

const (
	// maxBackupAge is how old the latest backup may be before the node warns about it.
	maxBackupAge = time.Hour
	// maxStateAge is how old the latest saved state may be. An old state loses no transactions, but it slows a restore
	// down, and suggests that the exports are being killed. For a very large state, the limit is stateAgeCostFactor
	// times the duration of an export instead, which is twice the usual interval between states.
	maxStateAge        = 24 * time.Hour
	stateAgeCostFactor = 10
)

// Config contains the settings and dependencies of [Tracker].
type Config struct {
	// The backup record is stored in MetaDir on Disk, in a file named after the node ID. If MetaDir is empty, the
	// record is not persisted.
	ID, MetaDir string
	Disk        blockstore.FS
	Store       *blockstore.Store
	Monitor     *health.Monitor
	Reports     interface{ Cluster() api.Cluster }
}

// Tracker holds the record that the last run of `baton backup` left on this node. It uses the record to decide
// which blocks must not be pruned yet, and to warn about failed or outdated backups. It is safe for concurrent use.
type Tracker struct {
	cfg      Config
	expected atomic.Pointer[time.Time] // when this process started to expect backups, or nil
	record   atomic.Pointer[adminapi.BackupRecord]
	writing  sync.Mutex
	export   atomic.Pointer[block.Height] // where the latest state export started, or nil once it has ended
}

// New loads the stored backup record. A corrupt record is ignored, because the next `baton backup`
// rebuilds it from the backup store.
func New(cfg Config) *Tracker {
	b := &Tracker{cfg: cfg}
	var stored adminapi.BackupRecord
	if data, err := blockstore.ReadFile(cfg.Disk, b.path()); err != nil || json.Unmarshal(data, &stored) != nil {
		stored = adminapi.BackupRecord{}
	}
	b.record.Store(&stored)
	return b
}

func (b *Tracker) path() string { return filepath.Join(b.cfg.MetaDir, b.cfg.ID+".backup.json") }

// SetExpected sets whether this node expects regular backups.
func (b *Tracker) SetExpected(on bool) {
	if on {
		b.expected.CompareAndSwap(nil, new(time.Now()))
	} else {
		b.expected.Store(nil)
	}
}

// Expected reports whether this node expects regular backups.
func (b *Tracker) Expected() bool { return b.expected.Load() != nil }

// Record returns the current backup record. The caller must not modify its Saved slice.
func (b *Tracker) Record() adminapi.BackupRecord { return *b.record.Load() }

// SetRecord replaces the backup record. If the record cannot be persisted, it still applies until the node stops.
func (b *Tracker) SetRecord(r adminapi.BackupRecord) error {
	b.writing.Lock()
	defer b.writing.Unlock()
	b.record.Store(&r)
	b.cfg.Monitor.CheckNow()
	if b.cfg.MetaDir == "" {
		return nil
	}
	data, err := json.Marshal(r)
	if err == nil {
		err = blockstore.ReplaceFile(b.cfg.Disk, b.path(), string(data))
	}
	if err != nil {
		return fmt.Errorf("store the backup record: %w", err)
	}
	return nil
}

// Latest returns the latest backup, or the zero value if there is none or backups are disabled.
func (b *Tracker) Latest() api.Backup {
	if b.expected.Load() == nil {
		return api.Backup{}
	}
	return b.Record().Latest
}

// TrackExport records that the node is exporting a state at height h or above, until done is called.
func (b *Tracker) TrackExport(h block.Height) (done func()) {
	b.export.Store(&h)
	return func() { b.export.CompareAndSwap(&h, nil) }
}

// Exporting returns the value of [api.NodeReport.Exporting]. The other members wait for a reported export instead of
// starting their own, so a node whose backups fail does not report its retries.
func (b *Tracker) Exporting() block.Height {
	if h := b.export.Load(); h != nil && b.Record().Error == "" {
		return *h
	}
	return 0
}

// RetentionHeight implements execution.Backups. It returns the lowest block that must be kept until it has been backed
// up. When disk space is low, no blocks are kept beyond the retention period, because a gap in the backups is better
// than a stalled chain.
func (b *Tracker) RetentionHeight() (block.Height, bool) {
	if b.cfg.Monitor.DiskLow() || b.expected.Load() == nil {
		return 0, false
	}
	// A backup can save only blocks that this node still stores. The relevant saved range is therefore the last range
	// that starts at or below the lowest stored block.
	stored := health.NewStoredHistory(b.cfg.Store.Inventory())
	lowest := stored.Base
	// Blocks below a gap count only while the gap may still be filled. Otherwise they would stop pruning forever.
	if len(stored.Detached) > 0 && health.MayBackfill(new(b.cfg.Reports.Cluster()), stored) {
		lowest = stored.Detached[0].From
	}
	for _, saved := range slices.Backward(b.Record().Saved) {
		if saved.From <= lowest {
			return saved.To + 1, true
		}
	}
	return 1, true
}

// Problems reports a health problem if the last backup failed, could not delete old states, or is too old.
func (b *Tracker) Problems(now time.Time) []api.Problem {
	since, r := b.expected.Load(), b.Record()
	if signed, _ := b.cfg.Store.SignerRecord(); since == nil || signed == 0 && r.Error == "" {
		return nil
	}
	var p api.Problem
	stateAge, cost := now.Sub(time.UnixMilli(r.StateTime)), time.Duration(r.StateExportMs)*time.Millisecond
	switch age := now.Sub(time.UnixMilli(r.Latest.Time)); {
	case r.Error != "":
		p = health.NewProblem(api.ReasonBackup, "the last backup failed: %s", r.Error)
	case r.State != "" && age > maxBackupAge:
		p = health.NewProblem(api.ReasonBackup, "the latest known backup is %s old", health.FormatDuration(age))
	case r.State == "" && now.Sub(*since) > maxBackupAge:
		p = health.NewProblem(api.ReasonBackup, "backup.to is set, but no backup has been recorded")
	case r.StateTime != 0 && stateAge > max(maxStateAge, stateAgeCostFactor*cost):
		p = health.NewProblem(api.ReasonBackup, "blocks are backed up, but the latest saved state is %s old",
			health.FormatDuration(stateAge))
	case r.Warning != "":
		p = health.NewProblem(api.ReasonBackup, "%s", r.Warning)
		p.Next = "Allow the nodes to delete files in the backup store, and protect it with versioning or snapshots " +
			"instead."
	default:
		return nil
	}
	return []api.Problem{p}
}
