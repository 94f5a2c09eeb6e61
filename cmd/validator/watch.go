package main

import (
	"context"
	"sync"
	"time"

	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// lookBack limits how many past commits a watcher reads when it starts or has fallen behind.
	lookBack = 100
	// maxMissed is the number of consecutive commits without the validator's vote at which the status becomes critical.
	// A failover or an import misses fewer.
	maxMissed = 10
	// maxBackoff caps the exponential backoff after RPC errors, which starts from rpcPollInterval.
	maxBackoff = 5 * time.Second
	// maxFailures is how many consecutive attempts must fail without progress before an RPC endpoint is considered
	// down. This takes about ten seconds, so that an occasional error from a provider does not raise a warning.
	maxFailures = 6
	// After reading a commit, a watcher sleeps for commitPause plus bytePause per byte of the response. This keeps a
	// hostile endpoint that always offers new commits from saturating a CPU or the register.
	commitPause = 10 * time.Millisecond
	bytePause   = time.Microsecond
)

// watcher polls one node for commits and stops the cluster from signing for the chain if it finds a foreign signature:
// a vote that was signed with the validator's key, but not by this cluster (M13). The watcher does not trust the node,
// and signing never waits for the watcher.
type watcher struct {
	chain     chainConfig
	rpc       rpcClient
	update    updateRegister
	decisions *signstate.DecisionCache
	log       zerolog.Logger

	// voted is the height above which no commit that was read contains a valid vote by the validator, and latest is the
	// node's last status. Only run accesses them.
	voted  int64
	latest syncInfo

	mu    sync.Mutex
	state watchState
}

type watchState struct {
	height   int64 // commits have been checked up to this height
	err      error // error of the last attempt, or nil
	failures int   // consecutive attempts that failed without progress
	// missed is the number of consecutive commits up to the node's latest block that lack the validator's vote, and
	// blockTime is the time of that block. Both date from the last successful attempt.
	missed    int64
	blockTime time.Time
}

func (w *watcher) status() watchState {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state
}

// run polls the node for new commits until ctx is canceled, backing off after errors.
func (w *watcher) run(ctx context.Context) {
	for pause := rpcPollInterval; ctx.Err() == nil; {
		height, err := w.readFrom(ctx, w.status().height)
		w.recordPoll(height, err)
		if err == nil {
			pause = rpcPollInterval
		} else {
			pause = min(2*pause, maxBackoff)
		}
		wait.Sleep(ctx, pause)
	}
}

// recordPoll stores the result of a polling attempt, and logs when the endpoint goes down or recovers.
func (w *watcher) recordPoll(height int64, err error) {
	w.mu.Lock()
	before, after := w.state, w.state
	after.height, after.err, after.failures = height, err, 0
	if err == nil {
		after.missed, after.blockTime = height-w.voted, w.latest.Time
	}
	if err != nil && height == before.height {
		after.failures = before.failures + 1
	}
	w.state = after
	w.mu.Unlock()
	switch {
	case after.failures == maxFailures:
		w.log.Warn().Stringer("rpc", w.rpc).Err(err).Msg("RPC endpoint keeps failing; another signer may go undetected")
	case after.failures == 0 && before.failures >= maxFailures:
		w.log.Info().Stringer("rpc", w.rpc).Msg("RPC endpoint recovered")
	}
}

// readFrom checks the commits from height from up to the node's latest block, and returns the height at which the next
// call should start. Successive calls overlap, so each commit is read twice, because the next block can add precommits
// that arrived late. A node that is catching up is read too, since its blocks can reveal another signer before the
// node requests its first vote.
//
// The latest commit is checked first, because it is the most urgent. The rest are checked in ascending order, so that
// progress is not lost when a rate-limited endpoint rejects a request.
func (w *watcher) readFrom(ctx context.Context, from int64) (int64, error) {
	node, err := w.rpc.fetchSyncInfo(ctx, w.chain.ID)
	if err != nil || node.Height <= 0 || node.Height == from {
		return from, err
	}
	oldest := max(min(from, node.Height-1), node.Height-lookBack, node.Earliest, 1)
	w.latest, w.voted = node, min(w.voted, node.Height)
	if oldest > from { // the commits that we skip may contain votes
		w.voted = oldest - 1
	}
	if err := w.readHeight(ctx, node.Height); err != nil {
		return from, err
	}
	for height := oldest; height < node.Height; height++ {
		if err := w.readHeight(ctx, height); err != nil {
			w.scanBackwards(ctx, node.Height-1, height)
			return from, err
		}
		from = height
	}
	return node.Height, nil
}

// scanBackwards checks commits in descending order, from height down to above+1, and stops at the first error. readFrom
// uses it so that one commit that the endpoint cannot serve does not hide the later commits.
func (w *watcher) scanBackwards(ctx context.Context, height, above int64) {
	for height > above && w.readHeight(ctx, height) == nil {
		height--
	}
}

func (w *watcher) readHeight(ctx context.Context, height int64) error {
	precommit, size, err := w.rpc.readPrecommit(ctx, height, w.chain.key.PubKey().Address())
	if err != nil {
		return err
	}
	vote, ok := w.verifyVote(precommit)
	if ok {
		w.voted = max(w.voted, height)
	}
	if ok && !w.decisions.Has(vote) {
		if err := w.checkVote(ctx, vote); err != nil {
			return err
		}
	}
	wait.Sleep(ctx, commitPause+time.Duration(size)*bytePause)
	return nil
}

// checkVote checks whether another signer made the vote and, if so, stops the cluster from signing for the chain. It
// waits for a majority without a timeout, so that the evidence is not lost during an outage.
func (w *watcher) checkVote(ctx context.Context, vote signstate.Entry) error {
	state, err := w.update(ctx, nil)
	if err != nil {
		return err
	}
	chain, _ := signstate.Find(state, w.chain.ID)
	if chain.Key != keyID(w.chain.key) || !w.decisions.IsForeignVote(chain, vote) {
		return nil
	}
	w.log.Error().Stringer("hrs", vote.HRS).Msg("detected another signer using the validator key; the cluster will " +
		"stop signing for this chain")
	_, err = w.update(ctx, signstate.AlarmRequest(chain, vote.HRS))
	return err
}

// verifyVote returns the sign state entry for a vote, and reports whether the vote has a valid signature by the
// validator's key. vote may be nil.
func (w *watcher) verifyVote(vote *cmtproto.Vote) (signstate.Entry, bool) {
	entry, err := voteEntry(w.chain.ID, vote)
	return entry, err == nil &&
		vote.Timestamp.Equal(time.Unix(0, entry.Time)) && // VoteSignBytes panics on out-of-range timestamps
		w.chain.key.PubKey().VerifySignature(types.VoteSignBytes(w.chain.ID, vote), vote.Signature)
}
