package main

import (
	"context"
	"sync"
	"time"

	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// lookBack is how many commits a watcher reads after a start or a pause.
	lookBack = 100
	// maxBackoff is the longest pause after errors of an RPC. The pause begins at rpcPoll, and doubles.
	maxBackoff = 5 * time.Second
	// maxFailures is how many attempts in a row must fail without any progress before an RPC counts as dead. That takes
	// about ten seconds, so a provider's occasional error raises no warning.
	maxFailures = 6
	// After each commit a watcher pauses for commitPause, and for bytePause for each byte of it. So an RPC that always
	// has new commits cannot keep a processor or the register busy.
	commitPause = 10 * time.Millisecond
	bytePause   = time.Microsecond
)

// watcher reads the commits of one node, and closes the chain at a foreign signature (M13). It does not trust the node,
// and no signature waits for it.
type watcher struct {
	chain  chainConfig
	rpc    rpc
	update updateRegister
	memory *signstate.Memory
	log    zerolog.Logger

	mu    sync.Mutex
	state watchState
}

type watchState struct {
	height   int64 // up to which the commits were read
	err      error // why the last attempt has failed, or nil
	failures int   // consecutive attempts that have failed without progress
}

func (w *watcher) status() watchState {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state
}

// run watches until ctx ends.
func (w *watcher) run(ctx context.Context) {
	for pause := rpcPoll; ctx.Err() == nil; {
		height, err := w.readFrom(ctx, w.status().height)
		w.record(height, err)
		if err == nil {
			pause = rpcPoll
		} else {
			pause = min(2*pause, maxBackoff)
		}
		wait.Sleep(ctx, pause)
	}
}

// record stores the result of an attempt, and logs when the RPC dies or recovers.
func (w *watcher) record(height int64, err error) {
	w.mu.Lock()
	before, after := w.state, watchState{height: height, err: err}
	if err != nil && height == before.height {
		after.failures = before.failures + 1
	}
	w.state = after
	w.mu.Unlock()
	switch {
	case after.failures == maxFailures:
		w.log.Warn().Stringer("rpc", w.rpc).Err(err).Msg("an rpc keeps failing, so another signer may go unnoticed")
	case after.failures == 0 && before.failures >= maxFailures:
		w.log.Info().Stringer("rpc", w.rpc).Msg("the rpc works again")
	}
}

// readFrom judges the commits from a height on, and returns the height for the next call. So each commit is read twice:
// the next block adds the precommits that came late. A node that catches up is read too, because its blocks show
// another signer before it asks for a vote.
//
// The newest commit comes first, because it is the most urgent. The others follow in their order, so that an RPC with a
// rate limit does not undo the progress.
func (w *watcher) readFrom(ctx context.Context, from int64) (int64, error) {
	node, err := w.rpc.readSync(ctx, w.chain.ID)
	if err != nil || node.Height <= 0 || node.Height == from {
		return from, err
	}
	oldest := max(min(from, node.Height-1), node.Height-lookBack, node.Earliest, 1)
	if err := w.readHeight(ctx, node.Height); err != nil {
		return from, err
	}
	for height := oldest; height < node.Height; height++ {
		if err := w.readHeight(ctx, height); err != nil {
			w.readDown(ctx, node.Height-1, height)
			return from, err
		}
		from = height
	}
	return node.Height, nil
}

// readDown judges the commits from a height down to above another one, up to the first error. So one commit that an RPC
// lacks does not hide the later ones.
func (w *watcher) readDown(ctx context.Context, height, above int64) {
	for height > above && w.readHeight(ctx, height) == nil {
		height--
	}
}

func (w *watcher) readHeight(ctx context.Context, height int64) error {
	precommit, size, err := w.rpc.readPrecommit(ctx, height, w.chain.key.PubKey().Address())
	if err != nil {
		return err
	}
	if vote, ok := w.verify(precommit); ok && !w.memory.Has(vote) {
		if err := w.judge(ctx, vote); err != nil {
			return err
		}
	}
	wait.Sleep(ctx, commitPause+time.Duration(size)*bytePause)
	return nil
}

// judge closes the chain if a vote is foreign. It waits for a majority without a limit, so that the vote is not lost.
func (w *watcher) judge(ctx context.Context, vote signstate.Entry) error {
	state, err := w.update(ctx, nil)
	if err != nil {
		return err
	}
	chain, _ := signstate.Find(state, w.chain.ID)
	if chain.Key != keyOf(w.chain.key) || !w.memory.Foreign(chain, vote) {
		return nil
	}
	w.log.Error().Stringer("hrs", vote.HRS).Msg("another signer uses the validator's key; closing the chain")
	_, err = w.update(ctx, signstate.AlarmRequest(chain, vote.HRS))
	return err
}

// verify returns the entry of a vote that the validator's key has signed. vote may be nil.
func (w *watcher) verify(vote *cmtproto.Vote) (signstate.Entry, bool) {
	entry, err := voteEntry(w.chain.ID, vote)
	return entry, err == nil &&
		vote.Timestamp.Equal(time.Unix(0, entry.Time)) && // VoteSignBytes panics at some other times
		w.chain.key.PubKey().VerifySignature(types.VoteSignBytes(w.chain.ID, vote), vote.Signature)
}
