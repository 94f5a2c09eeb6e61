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

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/driver"
)

// patience is how long a request waits for a decision. CometBFT closes the connection after 5 seconds without an
// answer.
const patience = 3 * time.Second

// signer signs the votes and proposals of one node. It signs only what the cluster has decided (M1).
type signer struct {
	chain  string
	key    crypto.PrivKey
	decide func(ctx context.Context, want signstate.Entry) (signstate.Entry, error)
	report func(err error, took time.Duration) // err is nil for a signature

	mu    sync.Mutex
	asked signstate.HRS // of the last request of the node; not the highest one, which may be false
}

// errNoDecision is returned when a request has waited in vain for the other machines.
var errNoDecision = errors.New("no decision in time, because the cluster has no quorum")

// keyOf returns the beginning of the key's address.
func keyOf(key crypto.PrivKey) signstate.Key { return signstate.Key(key.PubKey().Address()[:8]) }

func (s *signer) latest() signstate.HRS {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asked
}

func (s *signer) setLatest(p signstate.HRS) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = p
}

// agree returns the entry that was decided for the HRS of want. It has the hash of want, but maybe another time.
func (s *signer) agree(ctx context.Context, want signstate.Entry) (signstate.Entry, error) {
	s.setLatest(want.HRS)
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	got, err := s.decide(ctx, want)
	switch {
	case errors.Is(err, driver.ErrClosed): // the node asks again
		return got, err
	case err != nil && ctx.Err() != nil:
		err = errNoDecision
	}
	s.report(err, time.Since(start))
	return got, err
}

// voteEntry returns the HRS, hash and time of a vote.
func voteEntry(chain string, vote *cmtproto.Vote) (signstate.Entry, error) {
	if vote == nil {
		return signstate.Entry{}, errors.New("the request has no vote")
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
		return signstate.Entry{}, fmt.Errorf("no vote has the type %v", vote.Type)
	}
	timeless := *vote
	timeless.Timestamp = time.Time{}
	return signstate.Entry{
		HRS:  signstate.HRS{Height: vote.Height, Round: vote.Round, Step: step},
		Hash: sha256.Sum256(types.VoteSignBytes(chain, &timeless)),
		Time: vote.Timestamp.UnixNano(),
	}, nil
}

// signVote signs a vote with the time that was decided for it (M4).
//
// The signature of an extension is no part of the decision. Each node makes its own extension, and consensus accepts
// any one that the validator has signed: there is no evidence against a second one. CometBFT's own signer signs them
// again in the same way. So the precommits of all machines stay valid, whichever of them reaches the chain.
func (s *signer) signVote(ctx context.Context, vote *cmtproto.Vote) error {
	want, err := voteEntry(s.chain, vote)
	if err != nil {
		return err
	}
	extended := want.Step == signstate.Precommit && !types.ProtoBlockIDIsNil(&vote.BlockID)
	if !extended && len(vote.Extension) > 0 {
		return errors.New("only a precommit for a block may have an extension")
	}
	entry, err := s.agree(ctx, want)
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

// signProposal signs a proposal exactly as requested (M5), so its time is a part of the hash.
func (s *signer) signProposal(ctx context.Context, p *cmtproto.Proposal) error {
	if p == nil {
		return errors.New("the request has no proposal")
	}
	if _, err := types.BlockIDFromProto(&p.BlockID); err != nil { // ProposalSignBytes would panic
		return err
	}
	bytes := types.ProposalSignBytes(s.chain, p)
	_, err := s.agree(ctx, signstate.Entry{
		HRS: signstate.HRS{Height: p.Height, Round: p.Round, Step: signstate.Propose}, Hash: sha256.Sum256(bytes),
	})
	if err != nil {
		return err
	}
	p.Signature, err = s.key.Sign(bytes)
	return err
}
