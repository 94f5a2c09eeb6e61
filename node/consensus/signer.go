package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/keyring"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
)

// OwnChain is the part of *replication.Chain that signing needs. Only the owner loop may call it.
type OwnChain interface {
	BlockAt(h block.Height) (*block.Block, bool)
	MaySign(r replication.Ref) bool
	Lacks(r replication.Ref) bool
}

// SignerConfig has the keys of a node, and the other parts that its [Signatures] use.
type SignerConfig struct {
	Keys  *keyring.Ring
	Store *blockstore.Store
	Final FinalChain
	// Loop is the [Loop], and View holds the view that it has published last.
	Loop interface{ WithChain(use func(OwnChain)) bool }
	View interface{ Load() *replication.View }
	// Trusted returns an error for a block that contradicts the block that the operator has pinned in the config.
	Trusted interface {
		Check(h block.Height, hash block.Hash) error
	}
	// Repairer starts the repair of a damaged signature.
	Repairer interface{ Report(err error) bool }
	// Trace records each use of a key. It is nil in production.
	Trace  *trace.Writer
	Logger zerolog.Logger
}

// FinalChain has the blocks that are committed and signed: *execution.FinalChain.
type FinalChain interface {
	// Tip returns the newest of them.
	Tip() replication.Ref
	// Stored returns the newest height whose signature the store has.
	Stored() block.Height
	// Signers returns the list of the processor keys, with the heights that each one signs.
	Signers() block.Signers
	// RecentSignature returns the signature of a height if it is in memory, and otherwise zero.
	RecentSignature(h block.Height) block.Signature
}

// ErrRolledBack is returned when the chain does not hold the newest block whose signature this node has stored.
var ErrRolledBack = errors.New("the chain does not hold its newest signed block: rolled-back data directory?")

var errNotElected = errors.New("only the leader signs")

// signer is the only code that signs blocks. Clients trust a block because of its signature, and a signature cannot be
// taken back. So a block is signed only after its commit, when no other block can take its height any more (R12).
//
// The signer runs in the owner loop. The role and the commit are therefore checked in the same step that uses the key,
// and a node signs nothing after it has stepped down (R1).
type signer struct {
	cfg *SignerConfig
}

// sign signs a committed block with the key of its height. It returns errNotElected if this node may not sign the
// block, [keyring.ErrMissing] if it lacks the key, or an error that must stop the node. It runs in the owner loop.
func (s *signer) sign(own OwnChain, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	if !own.MaySign(ref) {
		return block.Signature{}, errNotElected
	}
	// This is a second guard, which the protocol itself does not need. A chain that lacks a block which this node has
	// seen signed was rolled back, and could now hold another block at a signed height (R12).
	if last := s.cfg.Final.Tip(); own.Lacks(last) {
		return block.Signature{}, fmt.Errorf("%w (signed %v)", ErrRolledBack, last)
	}
	// A chain that contradicts the pinned block is not the chain that the operator means.
	if err := s.cfg.Trusted.Check(ref.Height, ref.Hash); err != nil {
		return block.Signature{}, err
	}
	// After a rotation of the key, each height still has exactly one valid key (K1).
	public := signers.At(ref.Height)
	key := s.cfg.Keys.Key(public)
	if key == nil {
		return block.Signature{}, fmt.Errorf("%w %s", keyring.ErrMissing, public)
	}
	s.cfg.Trace.Signed(ref.Height, ref.Hash)
	return block.Sign(key, ref.Hash), nil
}

// signInLoop calls sign from another goroutine. It waits for a step of the owner loop, or until ctx ends.
func (s *signer) signInLoop(ctx context.Context, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	// This check only saves followers the step. The view may be outdated, and sign checks the role again.
	if s.cfg.View.Load().Role != core.RoleLeader {
		return block.Signature{}, errNotElected
	}
	var signature block.Signature
	result := make(chan error, 1)
	if !s.cfg.Loop.WithChain(func(own OwnChain) {
		var err error
		signature, err = s.sign(own, ref, signers)
		result <- err
	}) {
		return block.Signature{}, errNotElected
	}
	select {
	case err := <-result:
		return signature, err
	case <-ctx.Done():
		return block.Signature{}, errNotElected
	}
}
