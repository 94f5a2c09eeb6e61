package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cometbft/cometbft/crypto"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/driver"
)

// decisionTimeout is how long a sign request waits for the cluster's decision. It must stay below 5 seconds, after
// which CometBFT gives up and closes the connection.
const decisionTimeout = 3 * time.Second

// signer signs votes and proposals for one CometBFT node. It signs a message only after a majority of the cluster has
// recorded it on disk (M1).
type signer struct {
	chain  string
	key    crypto.PrivKey
	decide func(ctx context.Context, want signstate.Entry) (signstate.Entry, error)
	report func(err error, took time.Duration) // records metrics; err is nil if the request was signed

	mu sync.Mutex
	// requested is the HRS of the node's most recent request. We do not track the highest HRS, because one bogus
	// request would then stick forever.
	requested signstate.HRS
}

// errNoDecision is returned when a sign request times out waiting for a majority of the machines.
var errNoDecision = errors.New("sign request timed out because the cluster has no quorum")

// keyID returns the identifier of a validator key in the sign state: the first 8 bytes of its address.
func keyID(key crypto.PrivKey) signstate.Key { return signstate.Key(key.PubKey().Address()[:8]) }

func (s *signer) latestHRS() signstate.HRS {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requested
}

func (s *signer) setLatestHRS(p signstate.HRS) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requested = p
}

// requestApproval asks the cluster for permission to sign want, and returns the decided entry. That entry has the same
// height/round/step and hash as want, but its timestamp may come from another machine's request.
func (s *signer) requestApproval(ctx context.Context, want signstate.Entry) (signstate.Entry, error) {
	s.setLatestHRS(want.HRS)
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, decisionTimeout)
	defer cancel()
	got, err := s.decide(ctx, want)
	switch {
	case errors.Is(err, driver.ErrClosed): // shutting down; the node will retry, so do not count the request
		return got, err
	case err != nil && ctx.Err() != nil:
		err = errNoDecision
	}
	s.report(err, time.Since(start))
	return got, err
}

// voteEntry converts a vote to a sign state entry. The hash excludes the vote's timestamp, which differs between
// nodes.
func voteEntry(chain string, vote *cmtproto.Vote) (signstate.Entry, error) {
	if vote == nil {
		return signstate.Entry{}, errors.New("sign request contains no vote")
	}
	if _, err := types.BlockIDFromProto(&vote.BlockID); err != nil { // VoteSignBytes would panic
		return signstate.Entry{}, err
	}
	var step signstate.Step
	switch vote.Type {
	case cmtproto.PrevoteType:
		step = signstate.Prevote
	case cmtproto.PrecommitType:
		step = signstate.Precommit
	default:
		return signstate.Entry{}, fmt.Errorf("unknown vote type %v", vote.Type)
	}
	timeless := *vote
	timeless.Timestamp = time.Time{}
	return signstate.Entry{
		HRS:  signstate.HRS{Height: vote.Height, Round: vote.Round, Step: step},
		Hash: sha256.Sum256(types.VoteSignBytes(chain, &timeless)),
		Time: vote.Timestamp.UnixNano(),
	}, nil
}

// signVote signs a vote. It first replaces the vote's timestamp with the timestamp that the cluster decided, so that
// all machines produce the same signature (M4).
//
// Vote extensions are signed without asking the cluster. Each node generates its own extension, and consensus accepts
// any extension that the validator has signed: signing a second one is not evidence of misbehavior. CometBFT's
// built-in signer also signs extensions again on every request. Every machine's precommit is therefore valid,
// whichever reaches the chain.
func (s *signer) signVote(ctx context.Context, vote *cmtproto.Vote) error {
	want, err := voteEntry(s.chain, vote)
	if err != nil {
		return err
	}
	extended := want.Step == signstate.Precommit && !types.ProtoBlockIDIsNil(&vote.BlockID)
	if !extended && len(vote.Extension) > 0 {
		return errors.New("only a precommit for a block may have an extension")
	}
	entry, err := s.requestApproval(ctx, want)
	if err != nil {
		return err
	}
	vote.Timestamp = time.Unix(0, entry.Time).UTC()
	if vote.Signature, err = s.key.Sign(types.VoteSignBytes(s.chain, vote)); err != nil {
		return err
	}
	if extended {
		vote.ExtensionSignature, err = s.key.Sign(types.VoteExtensionSignBytes(s.chain, vote))
	}
	return err
}

// signProposal signs a proposal exactly as requested. Unlike with a vote, the timestamp is part of the hash, so a
// proposal that differs only in its timestamp is refused as a conflict (M5).
func (s *signer) signProposal(ctx context.Context, p *cmtproto.Proposal) error {
	if p == nil {
		return errors.New("sign request contains no proposal")
	}
	if _, err := types.BlockIDFromProto(&p.BlockID); err != nil { // ProposalSignBytes would panic
		return err
	}
	bytes := types.ProposalSignBytes(s.chain, p)
	_, err := s.requestApproval(ctx, signstate.Entry{
		HRS: signstate.HRS{Height: p.Height, Round: p.Round, Step: signstate.Propose}, Hash: sha256.Sum256(bytes),
	})
	if err != nil {
		return err
	}
	p.Signature, err = s.key.Sign(bytes)
	return err
}
