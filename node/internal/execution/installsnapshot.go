package execution

import (
	"context"
	"fmt"
	"sync"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// Snapshot is a committed block whose state has been transferred to this node. Installing it takes these steps:
//
//	OpenSnapshot -> InstallSnapshot -> Loop.Install -> Begin -> MarkQueued -> MarkDurable -> published
//	(------- any goroutine -------)    (---------- owner loop -----------)      (store)     (finalizer)
type Snapshot struct {
	engine  *Engine
	install *blockstore.SnapshotInstall
	state   *statemachine.State
	queued  chan struct{} // closed once the install is in the store's write queue
	written chan struct{} // closed once the install is durable

	mu   sync.Mutex
	step installStep
}

// installStep tracks the progress of an install. An install can be canceled only until the owner loop starts it.
type installStep uint8

const (
	installRequested installStep = iota
	installStarted
	installCancelled
)

// transition changes a requested install to started or canceled. It returns false if another goroutine has already done
// so.
func (s *Snapshot) transition(to installStep) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.step != installRequested {
		return false
	}
	s.step = to
	return true
}

// markRequested resets the install to the requested step, so that a refused install can be retried.
func (s *Snapshot) markRequested() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.step = installRequested
}

// Final returns the snapshot's block, with its signature and the term of its commit certificate.
func (s *Snapshot) Final() block.Final { return s.install.Final }

// MarkQueued records that the change returned by Begin is in the store's write queue. Only the owner loop may call it.
func (s *Snapshot) MarkQueued() { close(s.queued) }

// MarkDurable records that the change returned by Begin is durable.
func (s *Snapshot) MarkDurable() { close(s.written) }

// OpenSnapshot loads a transferred snapshot's state in preparation for installing it. It returns ErrWrongKey if the
// configured processor key does not allow this node to continue from that state.
func (e *Engine) OpenSnapshot(install *blockstore.SnapshotInstall) (*Snapshot, error) {
	cp, b := install.Checkpoint(), install.Final.Block
	st, err := statemachine.LoadState(e.cfg.Store, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs,
		e.cfg.MapOptions()...)
	if err != nil {
		return nil, err
	}
	if err := e.cfg.Keys.CheckConfiguredKey(st.Signers(), st.Height()); err != nil {
		return nil, err
	}
	if ex := e.cfg.Executor; !ex.HasCode(st.ChainVersion()) && !ex.HasCode(b.Header.ChainVersion) &&
		!ex.NeedsSnapshot(st) {
		return nil, binaryTooOldError(ex, b.Header.Height, b.Header.ChainVersion)
	}
	return &Snapshot{
		engine: e, install: install, state: st, queued: make(chan struct{}), written: make(chan struct{}),
	}, nil
}

// InstallSnapshot replaces the local chain with a snapshot, and returns once the change is durable. If the replication
// core refuses the snapshot (see [replication.Chain.InstallSnapshot]), nothing changes and the call may be retried.
//
// Canceling ctx takes effect only until the owner loop starts the install. After that, only a node shutdown interrupts
// the wait.
func (e *Engine) InstallSnapshot(ctx context.Context, s *Snapshot) error {
	s.markRequested()
	result := make(chan error, 1)
	start := func() bool { return s.transition(installStarted) }
	if !e.cfg.Loop.Install(s, start, func(err error) { result <- err }) {
		return context.Canceled
	}
	var err error
	select {
	case err = <-result:
	case <-ctx.Done():
		if s.transition(installCancelled) {
			return fmt.Errorf("install a snapshot: %w", ctx.Err())
		}
		err = <-result
	}
	if err != nil {
		return err
	}
	<-s.queued // closed in the same step of the owner loop, so this wait is brief
	select {
	case <-s.written:
		return nil
	case <-e.cfg.Stopping:
		return fmt.Errorf("install a snapshot: %w", context.Canceled)
	}
}

// Begin starts a new generation of the state cache from the snapshot's state, and returns the change to write to the
// store. From then on, any execution or finalization that belongs to the old generation is discarded. The finalizer
// publishes the snapshot once it is durable. Only the owner loop may call Begin.
func (s *Snapshot) Begin() *blockstore.SnapshotInstall {
	e := s.engine
	b := s.install.Final.Block
	e.states.reset(s.state)
	e.queuedFinal = b.Header.Height
	e.finalizer.push(finalTask{ref: replication.Ref{Height: b.Header.Height, Hash: b.Hash()}, install: s})
	e.cfg.Signatures.Wake() // the finalizer may be waiting for the signature of a replaced block
	return s.install
}

// publishSnapshot waits until a snapshot is durable, and publishes it.
func (f *finalizer) publishSnapshot(ctx context.Context, s *Snapshot) {
	select {
	case <-s.written:
	case <-ctx.Done():
		return
	}
	b := s.install.Final.Block
	f.final.install(s.install.Final, s.state)
	f.cfg.Signatures.ForgetUpTo(b.Header.Height)
	f.cfg.Observer.Installed(b, s.state)
	f.cfg.Logger.Info().Uint64("height", uint64(b.Header.Height)).Stringer("hash", b.Hash()).
		Msg("installed snapshot; the skipped blocks will be backfilled in the background")
}
