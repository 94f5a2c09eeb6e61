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
	// ErrWrongID is returned by [New] when the store contains the state of a node with a different id.
	ErrWrongID = errors.New("the stored state belongs to another node")
	// ErrStoreFailed is wrapped by the error that [Options.Fatal] receives when writing the hard state fails (R24).
	ErrStoreFailed = errors.New("the store failed")
)

// Store persists the hard state, and orders its writes with all other durable writes of the application that owns it
// (R1). A Store serves a single node. [New] calls [Store.Load] once, before the first [Store.Save].
//
// [Node.Close] does not wait for queued writes. Before you start another node on the same state, close the store, which
// does wait for them, and reopen it.
type Store interface {
	// Load returns the latest durable state, or nil if there is none. It returns an error if the state is corrupt.
	Load() ([]byte, error)
	// Save queues a write and returns immediately. Writes must reach the disk in call order, including relative to the
	// owner's other writes. When this write and all earlier writes have been fsynced, or have failed, Save calls done
	// from another goroutine. Every done callback is called, in the same order as the writes. Once a write has failed,
	// all later writes must fail too. state must not be modified.
	Save(state []byte, done func(error))
}

// loadState loads the hard state, or creates it with a new incarnation if the store is empty. It increments the boot
// number and waits until that is durable, because the node must not send anything before then (R3).
func loadState(s Store, id core.NodeID) (core.HardState, error) {
	raw, err := s.Load()
	if err != nil {
		return core.HardState{}, fmt.Errorf("load hard state: %w", err)
	}
	hs := core.HardState{ID: id, Vote: core.Vote{Kind: core.VoteNone}}
	if raw == nil {
		if _, err := rand.Read(hs.Inc[:]); err != nil {
			return core.HardState{}, fmt.Errorf("generate incarnation id: %w", err)
		}
	} else if hs, err = DecodeState(raw); err != nil {
		return core.HardState{}, fmt.Errorf("load hard state: %w", err)
	}
	if hs.ID != id {
		return core.HardState{}, fmt.Errorf("%w: the state was written by %q, but this node is %q",
			ErrWrongID, hs.ID, id)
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

// ErrNewerFormat is returned when the stored data was written by a newer version of the software. The data is left
// unchanged.
var ErrNewerFormat = errors.New("the stored data requires a newer binary")

// checkFormatVersion returns [ErrNewerFormat] if b starts with the same magic string as prefix, but with a different
// version number. prefix must end in a version such as "v1\n".
func checkFormatVersion(b []byte, prefix string) error {
	family := prefix[:strings.LastIndexByte(prefix, 'v')+1]
	if len(b) < len(prefix) || !strings.HasPrefix(string(b), family) || strings.HasPrefix(string(b), prefix) {
		return nil
	}
	version, _, found := strings.Cut(string(b[len(family):min(len(b), len(family)+8)]), "\n")
	if !found || strings.Trim(version, "0123456789") != "" {
		return nil // not a version number, so the data is corrupt rather than newer
	}
	return fmt.Errorf("%w (found format version %s, this binary supports %s)", ErrNewerFormat, version,
		strings.TrimSpace(prefix[len(family):]))
}

// checkVoteFile returns [ErrNewerFormat] if the vote file in dir was written by a newer version of the software.
func checkVoteFile(dir string) error {
	head, err := readFilePrefix(filepath.Join(dir, voteFile), int64(len(voteMagic)+8))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, checkFormatVersion(head, voteMagic))
}
