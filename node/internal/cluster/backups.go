package cluster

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
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
)

// backupOld is the age of the newest backup from which on a node warns.
const backupOld = time.Hour

// BackupsConfig has the settings and dependencies of [Backups].
type BackupsConfig struct {
	// The record is a file in MetaDir on Disk, named after the node ID. Without MetaDir it is not stored.
	ID, MetaDir string
	Disk        blockstore.FS
	Store       *blockstore.Store
	Monitor     *health.Monitor
}

// Backups holds the record that the last run of `baton backup` has left on this node. From it follow the blocks that
// must not be pruned, and the warnings. It is safe for concurrent use.
type Backups struct {
	cfg      BackupsConfig
	expected atomic.Pointer[time.Time] // since when this run of the node expects backups; nil if it expects none
	record   atomic.Pointer[api.BackupRecord]
	writing  sync.Mutex
}

// NewBackups reads the stored record. It ignores a corrupt record, because the next run rebuilds it from the
// backup store.
func NewBackups(cfg BackupsConfig) *Backups {
	b := &Backups{cfg: cfg}
	var stored api.BackupRecord
	if data, err := blockstore.ReadFile(cfg.Disk, b.path()); err != nil || json.Unmarshal(data, &stored) != nil {
		stored = api.BackupRecord{}
	}
	b.record.Store(&stored)
	return b
}

func (b *Backups) path() string { return filepath.Join(b.cfg.MetaDir, b.cfg.ID+".backup.json") }

// Expect sets whether backups are made.
func (b *Backups) Expect(on bool) {
	if on {
		b.expected.CompareAndSwap(nil, new(time.Now()))
	} else {
		b.expected.Store(nil)
	}
}

// Expected reports whether backups are made.
func (b *Backups) Expected() bool { return b.expected.Load() != nil }

// Record returns the record. The caller must not change its list.
func (b *Backups) Record() api.BackupRecord { return *b.record.Load() }

// SetRecord replaces the record. If it cannot be stored, it still counts until the node stops.
func (b *Backups) SetRecord(r api.BackupRecord) error {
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
		return fmt.Errorf("store the record of the backup: %w", err)
	}
	return nil
}

// Newest returns the newest backup, zero if there is none or if backups are switched off.
func (b *Backups) Newest() api.Backup {
	if b.expected.Load() == nil {
		return api.Backup{}
	}
	return b.Record().Newest
}

// Awaited implements execution.Backups. No block waits on a disk that is low: a gap in the backups is better than a
// chain that stalls.
func (b *Backups) Awaited() (block.Height, bool) {
	if b.cfg.Monitor.DiskLow() || b.expected.Load() == nil {
		return 0, false
	}
	// A run saves only blocks whose events are here, so the saved range that counts is the last one that begins there
	// or lower.
	lowest, _ := b.cfg.Store.HistoryBase() // after an error it is not too high
	for _, saved := range slices.Backward(b.Record().Saved) {
		if saved.From <= lowest {
			return saved.To + 1, true
		}
	}
	return 1, true
}

// Problems returns a problem if the last run failed or could not delete old states, or if the latest backup is old.
func (b *Backups) Problems(now time.Time) []api.Problem {
	since, r := b.expected.Load(), b.Record()
	if signed, _ := b.cfg.Store.SignerRecord(); since == nil || signed == 0 && r.Error == "" {
		return nil
	}
	var p api.Problem
	switch age := now.Sub(time.UnixMilli(r.Newest.Time)); {
	case r.Error != "":
		p = health.NewProblem(api.ReasonBackup, "the last backup has failed: %s", r.Error)
	case r.State != "" && age > backupOld:
		p = health.NewProblem(api.ReasonBackup, "the newest backup that it knows of is %s old", health.Length(age))
	case r.State == "" && now.Sub(*since) > backupOld:
		p = health.NewProblem(api.ReasonBackup, "backup.to is set, but it knows of no backup")
	case r.Warning != "":
		p = health.NewProblem(api.ReasonBackup, "%s", r.Warning)
		p.Next = "Allow the nodes to delete files in the backup store, and protect it with versioning or snapshots " +
			"instead. Until then the store grows with every state, and a restore takes longer."
	default:
		return nil
	}
	return []api.Problem{p}
}
