package execution

import (
	"context"
	"fmt"
	"sync"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
)

// Snapshot is a committed block whose state was transferred to this node. The install passes through these steps:
//
//	OpenSnapshot -> InstallSnapshot -> Loop.Install -> Begin -> Queued -> Written -> published
//	(------- any goroutine -------)    (------------ owner loop ------------)    (store)    (finalizer)
type Snapshot struct {
	engine  *Engine
	install *blockstore.SnapshotInstall
	state   *chain.State
	queued  chan struct{} // closed when the change is in the queue of the store
	written chan struct{} // closed when it is durable

	mu   sync.Mutex
	step installStep
}

// installStep records whether an install can still be cancelled: only until the owner loop has started it.
type installStep uint8

const (
	installRequested installStep = iota
	installStarted
	installCancelled
)

// move takes a requested install to its next step. It returns false if another goroutine was first.
func (s *Snapshot) move(to installStep) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.step != installRequested {
		return false
	}
	s.step = to
	return true
}

// request makes an install that was refused possible again.
func (s *Snapshot) request() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.step = installRequested
}

// Final returns the block of the snapshot, with its signature and the term of its commit certificate.
func (s *Snapshot) Final() block.Final { return s.install.Final }

// Queued records that the change which Begin returned is in the queue of the store. Owner loop.
func (s *Snapshot) Queued() { close(s.queued) }

// Written records that the change is durable.
func (s *Snapshot) Written() { close(s.written) }

// OpenSnapshot opens the state of a snapshot. It returns ErrWrongKey if this node may not continue from it.
func (e *Engine) OpenSnapshot(install *blockstore.SnapshotInstall) (*Snapshot, error) {
	cp, b := install.Checkpoint(), install.Final.Block
	st, err := chain.LoadState(e.cfg.Store, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs,
		e.cfg.MapOptions()...)
	if err != nil {
		return nil, err
	}
	if err := e.cfg.Keys.CheckConfigured(st.Signers(), st.Height()); err != nil {
		return nil, err
	}
	if ex := e.cfg.Executor; !ex.HasCode(st.ChainVersion()) && !ex.HasCode(b.Header.ChainVersion) && !ex.Observes(st) {
		return nil, tooOld(ex, b.Header.Height, b.Header.ChainVersion)
	}
	return &Snapshot{
		engine: e, install: install, state: st, queued: make(chan struct{}), written: make(chan struct{}),
	}, nil
}

// InstallSnapshot replaces the own chain by a snapshot and returns when that is durable. The replication core may
// refuse it, see [replication.Chain.InstallSnapshot]; then nothing has changed, and it may be tried again. ctx counts
// only until the owner loop has started the install. After that only a stop of the node ends the wait.
func (e *Engine) InstallSnapshot(ctx context.Context, s *Snapshot) error {
	s.request()
	result := make(chan error, 1)
	start := func() bool { return s.move(installStarted) }
	if !e.cfg.Loop.Install(s, start, func(err error) { result <- err }) {
		return context.Canceled
	}
	var err error
	select {
	case err = <-result:
	case <-ctx.Done():
		if s.move(installCancelled) {
			return fmt.Errorf("install a snapshot: %w", ctx.Err())
		}
		err = <-result
	}
	if err != nil {
		return err
	}
	<-s.queued // in the same step of the owner loop
	select {
	case <-s.written:
		return nil
	case <-e.cfg.Stopping:
		return fmt.Errorf("install a snapshot: %w", context.Canceled)
	}
}

// Begin starts a new generation of states with the snapshot, and returns the change to write. Everything that
// executes or finalizes blocks of the old generation ends without a result from then on. The finalizer publishes the
// snapshot when it is durable. Owner loop.
func (s *Snapshot) Begin() *blockstore.SnapshotInstall {
	e := s.engine
	b := s.install.Final.Block
	e.states.reset(s.state)
	e.queuedFinal = b.Header.Height
	e.finalizer.push(finalTask{ref: replication.Ref{Height: b.Header.Height, Hash: b.Hash()}, install: s})
	e.Signatures().Wake() // the finalizer may wait for the signature of a replaced block
	return s.install
}

// publishInstalled waits until a snapshot is durable, and publishes it.
func (f *finalizer) publishInstalled(ctx context.Context, s *Snapshot) {
	select {
	case <-s.written:
	case <-ctx.Done():
		return
	}
	b := s.install.Final.Block
	f.final.install(s.install.Final, s.state)
	f.signatures.ForgetUpTo(b.Header.Height)
	f.cfg.Observer.Installed(b, s.state)
	f.cfg.Logger.Warn().Uint64("height", uint64(b.Header.Height)).Stringer("hash", b.Hash()).
		Msg("snapshot installed: this node lacks the blocks below it, or will fetch them later")
}
