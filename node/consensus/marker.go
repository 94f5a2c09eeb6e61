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

// Marker owns a small file outside of the data directory. The protocol assumes that a node never forgets a vote or an
// acknowledged block, and an operator breaks that by emptying the directory or by restoring a copy of it. The directory
// cannot show that by itself, but a file elsewhere can:
//
//   - The file exists once the node has been a member of a cluster. With an empty directory the node then joins, and
//     never bootstraps a second cluster (R26).
//   - The file has the node's high-water mark: its newest boot number, term, configuration version and acknowledged
//     position. A directory with less is a stale copy, and the node refuses to start with it (R3).
//   - The term also orders the directories of different incarnations. A directory that returns after a recovery has a
//     lower term than the one that has replaced it, and is refused as well (R3.5).
//
// A Marker is for one goroutine at a time, except for Failure.
type Marker struct {
	disk    blockstore.FS
	path    string                // "" if there is no file: then nothing is recorded and nothing is checked
	text    string                // the first line of the file, for operators
	written core.HighWaterMark    // the content of the file, as far as this run wrote it
	failure atomic.Pointer[error] // the result of the newest write of Run
}

// markerEvery is how often the marker is written while the node acknowledges new blocks.
const markerEvery = time.Second

// NewMarker returns the marker of the node id in the directory dir of a disk. If dir is "", the marker has no file and
// checks nothing.
func NewMarker(disk blockstore.FS, dir, id, chainID string) *Marker {
	if dir == "" {
		return &Marker{}
	}
	return &Marker{
		disk: disk,
		path: filepath.Join(dir, id+".member"),
		text: fmt.Sprintf("%s was a member of chain %s; with an empty data directory it joins and never bootstraps", id,
			chainID),
	}
}

// Exists reports whether the node was once a member.
func (m *Marker) Exists() bool {
	if m.path == "" {
		return false
	}
	_, err := m.disk.Stat(m.path)
	return err == nil
}

// CheckDir returns driver.ErrStaleDir if the data directory has less than the marker records. election is the stored
// hard state, and position the promised position of the stored chain. A new directory passes: the node joins as a new
// incarnation, which has promised nothing.
//
// CheckDir must be called before the boot number of this run is stored. Otherwise each refused start would raise that
// number, and a stale copy would catch up with the marker after enough starts.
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
	// This is the mark with which the run would begin, so it has the next boot number.
	now := core.HighWaterMark{
		ID: hs.ID, Inc: hs.Inc, Boot: hs.Boot + 1, Term: hs.Term, Cfg: hs.Cfg.Version,
		Pos: position,
	}
	if missing := now.Lacks(*recorded); missing != "" {
		return fmt.Errorf("%w (%s, as %s says)", driver.ErrStaleDir, missing, m.path)
	}
	if wasReplaced(&hs, recorded) {
		return fmt.Errorf("%w (it is in term %d, but another directory of this node was in term %d, as %s says)",
			driver.ErrStaleDir, hs.Term, recorded.Term, m.path)
	}
	return nil
}

// wasReplaced reports whether the node has reached a later term with another directory. That one may belong to a
// recovered cluster, which has signed other blocks at the next heights of this directory's cluster (R3.5).
func wasReplaced(hs *core.HardState, recorded *core.HighWaterMark) bool {
	if hs.Cfg.Version.Ver == 0 {
		return false // the directory still waits to join, so it has no cluster whose term it could know
	}
	return hs.Inc != recorded.Inc && hs.Term < recorded.Term
}

// Recorded returns the mark in the file, zero if there is no file. A recovery must form its cluster in a later term, or
// CheckDir would refuse the result.
func (m *Marker) Recorded() (core.HighWaterMark, error) {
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
			"%s is damaged; delete it, and only the other nodes notice whether the data directory is a stale copy: %w",
			m.path, err)
	}
	return &s.HighWaterMark, nil
}

// Write brings the file up to date. It writes nothing before the node is a member of a cluster, because the file would
// keep the node from its first bootstrap. The mark of a new member replaces the old one also if its term is lower: the
// operator may have given up a recovered cluster, and kept the old one.
func (m *Marker) Write(s core.HighWaterMark) error {
	if m.path == "" || s == m.written || s.Cfg.Ver == 0 {
		return nil
	}
	if err := blockstore.ReplaceFile(m.disk, m.path,
		fmt.Sprintf("%s\n%x\n", m.text, driver.EncodeStatement(core.Statement{HighWaterMark: s}))); err != nil {
		return fmt.Errorf("record what this node has shown: %w", err)
	}
	m.written = s
	return nil
}

// MarkerSource is the part of driver.Node that a Marker needs.
type MarkerSource interface {
	HighWaterMark() core.HighWaterMark
	Stopped() <-chan struct{}
}

// Run writes the file about once a second, and a last time when the election stops. No acknowledgement waits for the
// file, because that would add a second fsync to each commit. So the marker can miss a copy that lacks only the last
// second, and only the other nodes can detect such a copy (R3).
func (m *Marker) Run(election MarkerSource) {
	tick := time.NewTicker(markerEvery)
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

// Failure returns the error of the newest write of Run, or nil.
func (m *Marker) Failure() error {
	if err := m.failure.Load(); err != nil {
		return *err
	}
	return nil
}
