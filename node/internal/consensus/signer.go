package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
)

// LocalChain is the part of [replication.Chain] that signing needs. Only the owner loop may call it.
type LocalChain interface {
	BlockAt(h block.Height) (*block.Block, bool)
	MaySign(r replication.Ref) bool
	LacksBlock(r replication.Ref) bool
}

// SignerConfig contains the processor keys and the other dependencies of [Signatures].
type SignerConfig struct {
	Keys  *keyring.Ring
	Store *blockstore.Store
	Final FinalChain
	// Loop is the node's [Loop], and View holds the latest view that the loop has published.
	Loop interface {
		WithChain(use func(LocalChain)) bool
	}
	View interface{ Load() *replication.View }
	// Trusted returns an error if a block conflicts with the height and hash that the operator has pinned in the
	// sync.pin setting.
	Trusted interface {
		Check(h block.Height, hash block.Hash) error
	}
	// Repairer starts the repair of a corrupt signature.
	Repairer interface{ Report(err error) bool }
	// Trace records each use of a key. It is nil in production.
	Trace  *trace.Writer
	Logger zerolog.Logger
}

// FinalChain provides the blocks that are both committed and signed. It is implemented by [execution.FinalChain].
type FinalChain interface {
	// Tip returns the latest final block.
	Tip() replication.Ref
	// StoredHeight returns the highest height whose signature has been written to the store.
	StoredHeight() block.Height
	// Signers returns the chain's processor keys, each with the range of heights that it signs.
	Signers() block.Signers
	// RecentSignature returns the signature for height h if it is cached in memory, and zero otherwise.
	RecentSignature(h block.Height) block.Signature
}

// ErrRolledBack is returned when the local chain does not contain the latest block for which this node has stored a
// signature. Its directory has then been rolled back, so the node neither starts nor signs (PROTOCOL R12). This is a
// second safeguard, and safety does not depend on it.
var ErrRolledBack = errors.New(
	"the chain is missing its latest signed block: the data directory may have been rolled back")

var errNotLeader = errors.New("only the leader can sign blocks")

// signer is the only code that signs blocks. Clients trust a block because of its signature, and a signature cannot be
// revoked. A block is therefore signed only after it is committed, when no other block can replace it at its height
// (R12).
//
// The signer runs in the owner loop, so the role and the commit are checked in the same step that uses the key, and a
// node never signs after it has stepped down (R1).
type signer struct {
	cfg *SignerConfig
}

// sign signs a committed block with the processor key for its height. It returns [errNotLeader] if this node may not
// sign the block, and [keyring.ErrKeyMissing] if it lacks the key. Any other error must stop the node. sign runs in the
// owner loop.
func (s *signer) sign(own LocalChain, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	if !own.MaySign(ref) {
		return block.Signature{}, errNotLeader
	}
	// Refuse to sign if the chain is missing a block that this node knows to be signed. Such a chain has been rolled
	// back, and could now contain a different block at a height that already has a signature. This check is defense in
	// depth: the protocol's safety does not depend on it (R12).
	if last := s.cfg.Final.Tip(); own.LacksBlock(last) {
		return block.Signature{}, fmt.Errorf("%w (signed %v)", ErrRolledBack, last)
	}
	// An operator can pin the hash of a block in the config. A different block at that height means that this node is
	// on the wrong chain, so never sign it.
	if err := s.cfg.Trusted.Check(ref.Height, ref.Hash); err != nil {
		return block.Signature{}, err
	}
	// Each height has exactly one valid key, even across key rotations (K1).
	public := signers.At(ref.Height)
	key := s.cfg.Keys.Key(public)
	if key == nil {
		return block.Signature{}, fmt.Errorf("%w %s", keyring.ErrKeyMissing, public)
	}
	s.cfg.Trace.RecordSignature(ref.Height, ref.Hash)
	return block.Sign(key, ref.Hash), nil
}

// signInLoop lets another goroutine call [signer.sign]. It runs the call in a step of the owner loop, and waits until
// the result is available or ctx is done.
func (s *signer) signInLoop(ctx context.Context, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	// Fast path that saves followers a trip through the owner loop. The view may be stale, so [signer.sign] checks the
	// role again.
	if s.cfg.View.Load().Role != core.RoleLeader {
		return block.Signature{}, errNotLeader
	}
	var signature block.Signature
	result := make(chan error, 1)
	if !s.cfg.Loop.WithChain(func(own LocalChain) {
		var err error
		signature, err = s.sign(own, ref, signers)
		result <- err
	}) {
		return block.Signature{}, errNotLeader
	}
	select {
	case err := <-result:
		return signature, err
	case <-ctx.Done():
		return block.Signature{}, errNotLeader
	}
}
