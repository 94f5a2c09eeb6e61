//go:build faults

package blockstore

import (
	"errors"
	"runtime"
	"testing"
)

// Mutation test: if Close releases the maintenance lock before the install is durable, a checkpoint or the next
// snapshot deletes the newly installed state.
func TestMutationInstallReleasesLockEarly(t *testing.T) {
	for _, name := range []string{"checkpoint", "next transfer"} {
		s := beginInstall(t, func(o *Options) { o.faults = faults{faultReleaseEarly} })
		result := make(chan error, 1)
		go func() { result <- backgroundOperations[name].do(s) }()
		waitQueued(s.Store)
		s.release()
		t.Logf("%s: %v", name, <-result)
		cp := mustCheckpoint(t, s.Store)
		if err := s.WalkState(cp, nil, func([]byte, int) error { return nil }); cp.Height != 50 || err == nil {
			t.Errorf("%s: the state of block %d is whole", name, cp.Height)
		}
	}
}

// waitQueued waits until a batch is queued behind the current group.
func waitQueued(s *Store) {
	for {
		s.mu.Lock()
		n := len(s.queue)
		s.mu.Unlock()
		if n > 0 {
			return
		}
		runtime.Gosched()
	}
}

// Mutation test: if the new base is published late, readers report the deleted blocks as corrupt or unknown.
func TestMutationBaseIsPublishedLate(t *testing.T) {
	s := beginInstall(t, func(o *Options) { o.faults = faults{faultBaseLate} })
	bad := errors.Join(s.wrongReads()...)
	s.release()
	if !IsCorruption(bad) {
		t.Errorf("readers see nothing wrong: %v", bad)
	}
}
