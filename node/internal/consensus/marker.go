package consensus

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Marker manages a small file outside the data directory that detects a wiped or rolled-back directory. The protocol
// assumes that a node never forgets a vote or an acknowledged block. An operator can break that assumption by emptying
// the directory or restoring a copy of it. The directory itself cannot reveal this, but a file stored elsewhere can:
//
//   - The file exists once the node has been a cluster member. A node with the file and an empty directory joins the
//     existing cluster and never bootstraps a second cluster (R26).
//   - The file records the node's high-water mark: its latest boot number, term, configuration version and
//     acknowledged position. A directory that is behind this mark is a stale copy, and the node refuses to start with
//     it (R3).
//   - The term also reveals a directory that has been superseded by one with a different identity (incarnation). For
//     example, a disaster recovery gives the node a new incarnation and a higher term. If a directory from before the
//     recovery is put back, its lower term causes it to be rejected (R3.5).
//
// A Marker is not safe for concurrent use, except for [Marker.Failure].
type Marker struct {
	disk    blockstore.FS
	path    string                // "" disables the marker: nothing is recorded or checked
	text    string                // the human-readable first line of the file
	written core.HighWaterMark    // the mark that this run last wrote
	failure atomic.Pointer[error] // the result of the latest write by [Marker.Run]
}

// markerInterval is how often the marker is written while the node acknowledges new blocks.
const markerInterval = time.Second

// NewMarker returns the marker for node id, stored in dir. If dir is "", the marker has no file and checks nothing.
func NewMarker(disk blockstore.FS, dir, id, chainID string) *Marker {
	if dir == "" {
		return &Marker{}
	}
	return &Marker{
		disk: disk,
		path: filepath.Join(dir, id+".member"),
		text: "this node was a member of chain " + chainID + "; with an empty data directory it never bootstraps",
	}
}

// Exists reports whether the marker file exists, which means that the node has been a cluster member before.
func (m *Marker) Exists() bool {
	if m.path == "" {
		return false
	}
	_, err := m.disk.Stat(m.path)
	return err == nil
}

// CheckDir returns [driver.ErrStaleDir] if the data directory is older than the state recorded in the marker file.
// election is the stored hard state, and position is the chain position that the node has acknowledged. An empty
// directory passes the check, because the node then joins under a new identity (incarnation) that has never voted or
// acknowledged a block.
//
// Each start increments the directory's boot number, and CheckDir must be called before the new number is stored.
// Otherwise even rejected starts would increment it, and a stale copy would pass after enough attempts.
func (m *Marker) CheckDir(election []byte, position core.Position) error {
	if m.path == "" || election == nil {
		return nil
	}
	hs, err := driver.DecodeState(election)
	if err != nil {
		return fmt.Errorf("stored election state: %w", err)
	}
	recorded, err := m.read()
	if err != nil || recorded == nil {
		return err
	}
	// Build the mark that this run would start with, which uses the next boot number.
	now := core.HighWaterMark{
		ID: hs.ID, Inc: hs.Inc, Boot: hs.Boot + 1, Term: hs.Term, Cfg: hs.Cfg.Version,
		Pos: position,
	}
	if missing := now.StaleReason(*recorded); missing != "" {
		return fmt.Errorf("%w (%s, according to %s)", driver.ErrStaleDir, missing, m.path)
	}
	if wasReplaced(&hs, recorded) {
		return fmt.Errorf(
			"%w (the directory is in term %d, but another directory of this node reached term %d, according to %s)",
			driver.ErrStaleDir, hs.Term, recorded.Term, m.path)
	}
	return nil
}

// wasReplaced reports whether this node has used a different data directory that reached a later term than hs. The
// other directory may belong to a cluster that was formed by a disaster recovery. Starting with the older directory
// could then sign different blocks at heights that the recovered cluster has already signed (R3.5).
func wasReplaced(hs *core.HardState, recorded *core.HighWaterMark) bool {
	if hs.Cfg.Version.Ver == 0 {
		return false // the directory has not joined a cluster yet, so its term means nothing
	}
	return hs.Inc != recorded.Inc && hs.Term < recorded.Term
}

// HighWaterMark returns the node's progress as recorded in the file, or the zero value if there is no file. A disaster
// recovery must form its new cluster in a later term than the recorded term, or [Marker.CheckDir] would reject the
// recovered directory.
func (m *Marker) HighWaterMark() (core.HighWaterMark, error) {
	if m.path == "" {
		return core.HighWaterMark{}, nil
	}
	recorded, err := m.read()
	if recorded == nil {
		return core.HighWaterMark{}, err
	}
	return *recorded, nil
}

// read returns the mark in the file, or nil if there is no file.
func (m *Marker) read() (*core.HighWaterMark, error) {
	raw, err := blockstore.ReadFile(m.disk, m.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("marker: %w", err)
	}
	_, line, _ := strings.Cut(string(raw), "\n")
	statement, hexErr := hex.DecodeString(strings.TrimSpace(line))
	s, err := driver.ParseStatement(statement)
	if errors.Is(err, driver.ErrNewerFormat) {
		return nil, fmt.Errorf("%s: %w", m.path, driver.ErrNewerFormat)
	}
	if err = errors.Join(hexErr, err); err != nil {
		return nil, fmt.Errorf(
			"marker file %s is corrupt (%w); delete the file only if the data directory was not restored or copied",
			m.path, err)
	}
	return &s.HighWaterMark, nil
}

// Write records s, the node's latest progress, in the file. It writes nothing until the node is a cluster member,
// because the file's existence would prevent the initial bootstrap.
//
// The mark of a data directory with a new identity (incarnation) replaces the old mark even if its term is lower. This
// happens when an operator abandons a cluster that was formed by a disaster recovery, and the node rejoins the original
// cluster.
//
// If the node crashes in the second between joining and this write, the old mark still rejects the directory, and the
// node must join again (PROTOCOL R3.5).
func (m *Marker) Write(s core.HighWaterMark) error {
	if m.path == "" || s == m.written || s.Cfg.Ver == 0 {
		return nil
	}
	content := fmt.Sprintf("%s\n%x\n", m.text, driver.EncodeStatement(core.Statement{HighWaterMark: s}))
	if err := m.store(content); err != nil {
		return fmt.Errorf("write the marker file: %w", err)
	}
	m.written = s
	return nil
}

// sectorBytes is the size of the smallest unit that a disk writes atomically.
const sectorBytes = 512

// store durably sets the content of the file. Every start must update the marker, even if logs have filled its disk,
// so an existing file is overwritten in place, which allocates no space. A power failure cannot tear that write,
// because the file fits in one sector and keeps its size. PostgreSQL updates its control file in the same way.
func (m *Marker) store(content string) error {
	if info, err := m.disk.Stat(m.path); err != nil || info.Size() != int64(len(content)) || info.Size() > sectorBytes {
		return blockstore.ReplaceFile(m.disk, m.path, content)
	}
	f, err := m.disk.OpenReadWrite(m.path, "marker")
	if errors.Is(err, os.ErrPermission) { // for example, root has copied the file into the service's directory
		return blockstore.ReplaceFile(m.disk, m.path, content)
	}
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte(content), 0)
	// The call that created the file may have been interrupted before it synced the directory.
	return errors.Join(err, f.Sync(), f.Close(), blockstore.SyncDir(m.disk, filepath.Dir(m.path)))
}

// MarkerSource is the part of [driver.Node] that a [Marker] needs.
type MarkerSource interface {
	HighWaterMark() core.HighWaterMark
	Stopped() <-chan struct{}
}

// Run updates the file about once per second, and one last time when the election stops. Acknowledgements do not wait
// for the file, because that would add a second fsync to every commit. The marker can therefore miss a stale copy that
// is less than a second behind. Only the other nodes can detect such a copy (R3).
func (m *Marker) Run(election MarkerSource) {
	tick := time.NewTicker(markerInterval)
	defer tick.Stop()
	for running := true; running; {
		select {
		case <-tick.C:
		case <-election.Stopped():
			running = false
		}
		m.failure.Store(new(m.Write(election.HighWaterMark())))
	}
}

// Failure returns the error from the latest attempt by [Marker.Run] to write the file, or nil if it succeeded.
func (m *Marker) Failure() error {
	if err := m.failure.Load(); err != nil {
		return *err
	}
	return nil
}
