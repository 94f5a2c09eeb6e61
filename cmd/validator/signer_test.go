package main

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/cometbft/cometbft/crypto/ed25519"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/driver"
)

const chain = "test-1"

// machines returns n signers that share one key and one in-memory register, and the list of results that they report.
func machines(t *testing.T, n int) ([]*signer, *[]error) {
	t.Helper()
	key := ed25519.GenPrivKey()
	state, err := signstate.Change(nil, signstate.ImportRequest(nil, chain, keyID(key), signstate.HRS{}, 0))
	if err != nil {
		t.Fatal(err)
	}
	var results []error
	out := make([]*signer, n)
	for i := range out {
		out[i] = &signer{
			chain: chain, key: key, report: func(err error, _ time.Duration) { results = append(results, err) },
			decide: func(_ context.Context, want signstate.Entry) (signstate.Entry, error) {
				next, err := signstate.Change(state, signstate.SignRequest(chain, keyID(key), 1, want, 0))
				if err != nil {
					return signstate.Entry{}, err
				}
				state = next
				return signstate.DecidedEntry(state, chain, want.HRS)
			},
		}
	}
	return out, &results
}

func block(b byte) cmtproto.BlockID {
	hash := slices.Repeat([]byte{b}, 32)
	return cmtproto.BlockID{Hash: hash, PartSetHeader: cmtproto.PartSetHeader{Total: 1, Hash: hash}}
}

func vote(kind cmtproto.SignedMsgType, height int64, id cmtproto.BlockID, at int64) *cmtproto.Vote {
	return &cmtproto.Vote{Type: kind, Height: height, BlockID: id, Timestamp: time.Unix(at, 0).UTC()}
}

// TestVotesOfAllMachinesAreEqual checks that the second machine adopts the timestamp of the first machine's vote, so
// that both produce the same signature (M4).
func TestVotesOfAllMachinesAreEqual(t *testing.T) {
	s, results := machines(t, 2)
	first, second := vote(cmtproto.PrevoteType, 5, block(1), 100), vote(cmtproto.PrevoteType, 5, block(1), 200)
	if err := errors.Join(s[0].signVote(t.Context(), first), s[1].signVote(t.Context(), second)); err != nil {
		t.Fatal(err)
	}
	if !second.Timestamp.Equal(first.Timestamp) || !bytes.Equal(first.Signature, second.Signature) {
		t.Errorf("two votes: %v and %v", first, second)
	}
	if !s[0].key.PubKey().VerifySignature(types.VoteSignBytes(chain, second), second.Signature) {
		t.Error("the signature is not valid")
	}
	other := vote(cmtproto.PrevoteType, 5, block(2), 100)
	if err := s[1].signVote(t.Context(), other); !errors.Is(err, signstate.ErrConflict) || other.Signature != nil {
		t.Errorf("a vote for another block: %v", err)
	}
	if want := []error{nil, nil, signstate.ErrConflict}; !slices.EqualFunc(*results, want, errors.Is) {
		t.Errorf("reported %v, want %v", *results, want)
	}
}

// TestProposalsAreSignedAsRequested checks that a proposal that differs only in its timestamp is refused as a conflict
// (M5).
func TestProposalsAreSignedAsRequested(t *testing.T) {
	s, _ := machines(t, 2)
	proposal := func(at int64) *cmtproto.Proposal {
		return &cmtproto.Proposal{
			Type: cmtproto.ProposalType, Height: 5, PolRound: -1, BlockID: block(1),
			Timestamp: time.Unix(at, 0).UTC(),
		}
	}
	p := proposal(100)
	if err := s[0].signProposal(t.Context(), p); err != nil ||
		!s[0].key.PubKey().VerifySignature(types.ProposalSignBytes(chain, proposal(100)), p.Signature) {
		t.Errorf("the first proposal: %v", err)
	}
	if err := s[1].signProposal(t.Context(), proposal(100)); err != nil {
		t.Errorf("the same proposal again: %v", err)
	}
	if err := s[1].signProposal(t.Context(), proposal(101)); !errors.Is(err, signstate.ErrConflict) {
		t.Errorf("a proposal with another time: %v", err)
	}
}

// TestExtensions checks that each machine signs its own node's vote extension, but only as part of a precommit for the
// decided block.
func TestExtensions(t *testing.T) {
	s, _ := machines(t, 2)
	extended := func(id cmtproto.BlockID, extension string) *cmtproto.Vote {
		v := vote(cmtproto.PrecommitType, 5, id, 100)
		v.Extension = []byte(extension)
		return v
	}
	for i, text := range []string{"one", "two"} {
		v := extended(block(1), text)
		if err := s[i].signVote(t.Context(), v); err != nil ||
			!s[i].key.PubKey().VerifySignature(types.VoteExtensionSignBytes(chain, v), v.ExtensionSignature) {
			t.Errorf("extension %q: %v", text, err)
		}
	}
	if v := extended(block(2), "three"); s[0].signVote(t.Context(), v) == nil || v.ExtensionSignature != nil {
		t.Error("the extension of another block is signed")
	}
	if v := extended(cmtproto.BlockID{}, "four"); s[0].signVote(t.Context(), v) == nil {
		t.Error("the extension of a precommit for no block is signed")
	}
	v := vote(cmtproto.PrevoteType, 6, block(1), 100)
	if err := s[0].signVote(t.Context(), v); err != nil || v.ExtensionSignature != nil {
		t.Errorf("a prevote: %v, extension signature %x", err, v.ExtensionSignature)
	}
}

func TestMissedAndClosed(t *testing.T) {
	s, results := machines(t, 1)
	s[0].decide = func(ctx context.Context, _ signstate.Entry) (signstate.Entry, error) {
		<-ctx.Done()
		return signstate.Entry{}, ctx.Err()
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s[0].signVote(ctx, vote(cmtproto.PrevoteType, 5, block(1), 100)); err == nil {
		t.Error("signed without a decision")
	}
	s[0].decide = func(context.Context, signstate.Entry) (signstate.Entry, error) {
		return signstate.Entry{}, driver.ErrClosed
	}
	if err := s[0].signVote(t.Context(), vote(cmtproto.PrevoteType, 5, block(1), 100)); !errors.Is(err,
		driver.ErrClosed) {
		t.Errorf("after the end: %v", err)
	}
	if !slices.Equal(*results, []error{errNoDecision}) {
		t.Errorf("reported %v", *results)
	}
}

// TestMalformedBlockID checks that a malformed request from one node does not crash the signer, on which other chains
// and machines depend.
func TestMalformedBlockID(t *testing.T) {
	s, _ := machines(t, 1)
	bad := cmtproto.BlockID{Hash: []byte("short")}
	if err := s[0].signVote(t.Context(), vote(cmtproto.PrevoteType, 5, bad, 100)); err == nil {
		t.Error("a vote for a malformed block id is signed")
	}
	if err := s[0].signProposal(t.Context(),
		&cmtproto.Proposal{Type: cmtproto.ProposalType, Height: 5, BlockID: bad}); err == nil {
		t.Error("a proposal of a malformed block id is signed")
	}
}
