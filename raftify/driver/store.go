package driver

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/baton-ha/baton/raftify/core"
)

var (
	// ErrWrongID is returned by New when the store has the state of a node with another id.
	ErrWrongID = errors.New("the stored state belongs to another node")
	// ErrStoreFailed is wrapped by the error that Options.Fatal gets after a failed write of the hard state (R24).
	ErrStoreFailed = errors.New("the store failed")
)

// Store keeps the hard state, in one order with all other durable data of its owner (R1). New calls Load once, before
// the first Save. A Store serves one node. Node.Close does not wait for queued writes. To start another node with the
// same state, close the store, which waits for them, and open it again.
type Store interface {
	// Load returns the newest state that was durable, or nil if there is none. A damaged state is an error.
	Load() ([]byte, error)
	// Save queues a write and returns at once. Writes reach the disk in the order of the calls, together with all
	// other writes of the store's owner. Save calls done from another goroutine when this write and all earlier ones
	// are fsynced, or have failed. The calls of done have the same order, and none is left out. After a failed write
	// all later ones fail. state must not be modified.
	Save(state []byte, done func(error))
}

// loadState loads the hard state, or makes one with a new incarnation. It raises the boot number and makes it
// durable, because nothing may be sent before that (R3).
func loadState(s Store, id core.NodeID) (core.HardState, error) {
	raw, err := s.Load()
	if err != nil {
		return core.HardState{}, fmt.Errorf("load hard state: %w", err)
	}
	hs := core.HardState{ID: id, Vote: core.Vote{Kind: core.VoteNone}}
	if raw == nil {
		if _, err := rand.Read(hs.Inc[:]); err != nil {
			return core.HardState{}, fmt.Errorf("new incarnation: %w", err)
		}
	} else if hs, err = DecodeState(raw); err != nil {
		return core.HardState{}, fmt.Errorf("load hard state: %w", err)
	}
	if hs.ID != id {
		return core.HardState{}, fmt.Errorf("%w: it is of %q, and this node is %q", ErrWrongID, hs.ID, id)
	}
	if hs.Stale {
		return core.HardState{}, ErrStaleDir
	}
	hs.Boot++
	out, err := EncodeState(hs)
	if err != nil {
		return core.HardState{}, fmt.Errorf("encode hard state: %w", err)
	}
	done := make(chan error, 1)
	s.Save(out, func(err error) { done <- err })
	if err := <-done; err != nil {
		return core.HardState{}, fmt.Errorf("save boot number %d: %w: %w", hs.Boot, ErrStoreFailed, err)
	}
	return hs, nil
}

// ErrNewerFormat is returned for durable data of a newer program. Nothing was changed.
var ErrNewerFormat = errors.New(
	"written by a newer program: install that one, or move the directory aside, and the node joins as a new member")

// checkNewer returns [ErrNewerFormat] if b begins like the text prefix, which ends with a version such as "v1\n", but
// has another version.
func checkNewer(b []byte, prefix string) error {
	family := prefix[:strings.LastIndexByte(prefix, 'v')+1]
	if len(b) < len(prefix) || !strings.HasPrefix(string(b), family) || strings.HasPrefix(string(b), prefix) {
		return nil
	}
	version, _, found := strings.Cut(string(b[len(family):min(len(b), len(family)+8)]), "\n")
	if !found || strings.Trim(version, "0123456789") != "" {
		return nil // damaged
	}
	return fmt.Errorf("%w (version %s, this program knows %s)", ErrNewerFormat, version,
		strings.TrimSpace(prefix[len(family):]))
}

// checkVoteFile returns [ErrNewerFormat] if a newer program has written the vote file of a directory.
func checkVoteFile(dir string) error {
	head, err := readHead(filepath.Join(dir, voteFile), int64(len(voteMagic)+8))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, checkNewer(head, voteMagic))
}
