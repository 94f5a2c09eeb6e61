package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	cmtjson "github.com/cometbft/cometbft/libs/json"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/wait"
)

// lookBack is how many commits a watcher reads after a start or a pause.
const lookBack = 100

// watcher reads the commits of one node, and closes the chain at a foreign signature (M13). It does not trust the node,
// and no signature waits for it.
type watcher struct {
	chain  chainConfig
	url    string
	update updateRegister
	memory *signstate.Memory
	log    zerolog.Logger

	mu    sync.Mutex
	state watchState
}

type watchState struct {
	height   int64           // up to which the commits were read
	err      error           // why the last attempt has failed, or nil
	evidence signstate.Place // of a double sign that a block reports, or zero
}

func (w *watcher) status() watchState {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state
}

// run watches until ctx ends.
func (w *watcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		height, err := w.readFrom(ctx, w.status().height)
		w.mu.Lock()
		w.state.height = height
		w.state.err = err
		w.mu.Unlock()
		wait.Sleep(ctx, rpcPoll)
	}
}

// readFrom judges the commits from a height on, newest first, and returns the height for the next call. So each commit
// is read twice: the next block adds the precommits that came late. A node that catches up is read too, because its
// blocks show another signer before it asks for a vote.
func (w *watcher) readFrom(ctx context.Context, from int64) (int64, error) {
	node, err := readSync(ctx, w.url, w.chain.ID)
	if err != nil || node.Height <= 0 || node.Height == from {
		return from, err
	}
	oldest := max(min(from, node.Height-1), node.Height-lookBack, node.Earliest, 1)
	for height := node.Height; height >= oldest; height-- {
		if err := w.readHeight(ctx, height); err != nil {
			return from, err
		}
	}
	return node.Height, nil
}

func (w *watcher) readHeight(ctx context.Context, height int64) error {
	signed, err := readCommit(ctx, w.url, height)
	if err != nil {
		return err
	}
	if vote, ok := w.precommit(signed.Commit); ok && !w.memory.Has(vote) {
		if err := w.judge(ctx, vote); err != nil {
			return err
		}
	}
	if signed.Header == nil || bytes.Equal(signed.EvidenceHash, types.EvidenceList{}.Hash()) {
		return nil
	}
	all, err := readEvidence(ctx, w.url, height)
	if err != nil {
		return err
	}
	for _, evidence := range all {
		votes := w.accused(evidence)
		if len(votes) == 0 {
			continue
		}
		if len(votes) > 1 { // an RPC can present any single vote as an attack on a light client
			w.noteEvidence(votes[0].Place, height)
		}
		if err := w.judge(ctx, votes...); err != nil {
			return err
		}
	}
	return nil
}

func (w *watcher) noteEvidence(at signstate.Place, block int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at.Compare(w.state.evidence) > 0 {
		w.state.evidence = at
		w.log.Error().Stringer("place", at).Int64("block", block).Msg("a block has evidence against the validator")
	}
}

// judge closes the chain if one of the votes for a place is foreign. It waits for a majority without a limit, so that
// the votes are not lost.
func (w *watcher) judge(ctx context.Context, votes ...signstate.Entry) error {
	state, err := w.update(ctx, nil)
	if err != nil {
		return err
	}
	chain, _ := signstate.Find(state, w.chain.ID)
	if chain.Key != keyOf(w.chain.key) || !w.memory.Foreign(chain, votes...) {
		return nil
	}
	w.log.Error().Stringer("place", votes[0].Place).Msg("another signer uses the validator's key; closing the chain")
	_, err = w.update(ctx, signstate.AlarmRequest(chain, votes[0].Place))
	return err
}

// verify returns the entry of a vote that the validator's key has signed.
func (w *watcher) verify(vote *cmtproto.Vote) (signstate.Entry, bool) {
	entry, err := voteEntry(w.chain.ID, vote)
	return entry, err == nil &&
		vote.Timestamp.Equal(time.Unix(0, entry.Time)) && // VoteSignBytes panics at some other times
		w.chain.key.PubKey().VerifySignature(types.VoteSignBytes(w.chain.ID, vote), vote.Signature)
}

// precommit returns the validator's vote in a commit.
func (w *watcher) precommit(commit *types.Commit) (signstate.Entry, bool) {
	address := w.chain.key.PubKey().Address()
	for _, s := range commit.Signatures {
		if !bytes.Equal(s.ValidatorAddress, address) {
			continue
		}
		vote := &cmtproto.Vote{
			Type: cmtproto.PrecommitType, Height: commit.Height, Round: commit.Round, Timestamp: s.Timestamp,
			Signature: s.Signature,
		}
		if s.BlockIDFlag == types.BlockIDFlagCommit {
			vote.BlockID = commit.BlockID.ToProto()
		}
		return w.verify(vote)
	}
	return signstate.Entry{}, false
}

// accused returns the validator's votes in evidence against it, or nil.
func (w *watcher) accused(evidence types.Evidence) []signstate.Entry {
	if e, _ := evidence.(*types.DuplicateVoteEvidence); e != nil {
		a, validA := w.verify(e.VoteA.ToProto())
		b, validB := w.verify(e.VoteB.ToProto())
		if validA && validB && a.Place == b.Place && a.Hash != b.Hash {
			return []signstate.Entry{a, b}
		}
	}
	e, _ := evidence.(*types.LightClientAttackEvidence)
	if e == nil || e.ConflictingBlock == nil || e.ConflictingBlock.SignedHeader == nil ||
		e.ConflictingBlock.Commit == nil {
		return nil
	}
	if vote, ok := w.precommit(e.ConflictingBlock.Commit); ok {
		return []signstate.Entry{vote}
	}
	return nil
}

func readEvidence(ctx context.Context, url string, height int64) (types.EvidenceList, error) {
	var answer struct {
		Block struct{ Evidence json.RawMessage }
	}
	if err := callRPC(ctx, url, fmt.Sprintf("block?height=%d", height), &answer); err != nil {
		return nil, err
	}
	var data types.EvidenceData
	if err := decodePart(answer.Block.Evidence, &data); err != nil {
		return nil, fmt.Errorf("the evidence in block %d: %w", height, err)
	}
	return data.Evidence, nil
}

// decodePart reads a type of CometBFT from an RPC answer.
func decodePart(part json.RawMessage, to any) error {
	if len(part) > maxRPCPart {
		return errors.New("it is too long")
	}
	return cmtjson.Unmarshal(part, to)
}
