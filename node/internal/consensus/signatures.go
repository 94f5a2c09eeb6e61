package consensus

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// MaxSignaturesAhead limits the memory used for signatures that arrive early. A received signature is dropped if it
	// is more than this many blocks above the latest final (committed and signed) block.
	MaxSignaturesAhead = 8192
	// FetchAfter is how long a node waits for a committed block's signature before it requests it from the other
	// members. The delay doubles after each round of requests. fetchTimeout limits both the delay and the duration of a
	// round.
	FetchAfter   = 20 * time.Millisecond
	fetchTimeout = 500 * time.Millisecond
	// unsignedLogAfter is how long a committed block may remain unsigned before a warning is logged, and
	// unsignedLogInterval is how often the warning is repeated.
	unsignedLogAfter    = 2 * time.Second
	unsignedLogInterval = 30 * time.Second
)

var (
	errNoSignature     = errors.New("no connected member has the signature")
	errSignaturePruned = errors.New("the members have pruned the signature")
)

// SignatureList is a member's response to a request for block signatures.
type SignatureList struct {
	// List contains consecutive signatures, starting at the requested height. A zero entry means that the signature is
	// missing. The receiver must verify the others.
	List []block.Signature
	// Base is the lowest height that the member still stores. All blocks below it are committed and signed.
	Base block.Height
}

// Members requests signatures from the other members. It is implemented by [peerapi.Client].
type Members interface {
	Connected() []string
	Signatures(ctx context.Context, id string, from block.Height) (SignatureList, error)
}

// Signatures obtains the signature of each committed block, which makes the block final. Only the leader signs. The
// other nodes receive the signature with the commit message or with a fetched block, or else request it from the other
// members (R12).
//
// Signatures do not need to be replicated to a majority. If a leader crashes after a commit, its successor has the
// same block and signs it. Ed25519 is deterministic, so the two signatures would even be identical. Nor are
// signatures fsynced separately, because a lost signature can be fetched or created again.
//
// The zero signature means "no signature". Signatures is safe for concurrent use.
type Signatures struct {
	cfg     *SignerConfig
	signer  signer
	members Members       // nil before [Signatures.Connect]
	changed chan struct{} // wakes [Signatures.Await]

	mu    sync.Mutex
	floor block.Height                      // signatures up to this height have been handed to the [FinalChain]
	ahead map[block.Height]pendingSignature // the signatures above floor
}

// pendingSignature is the signature of a block that has not been added to the [FinalChain] yet.
type pendingSignature struct {
	signature block.Signature
	checked   bool // this node created or verified it
}

// NewSignatures returns a [Signatures] that starts after the latest block in [SignerConfig.Final].
func NewSignatures(cfg SignerConfig) *Signatures {
	return &Signatures{
		cfg: &cfg, signer: signer{&cfg}, changed: make(chan struct{}, 1),
		floor: cfg.Final.Tip().Height, ahead: map[block.Height]pendingSignature{},
	}
}

// Connect sets the members that are asked for missing signatures. Call it before the node runs.
func (s *Signatures) Connect(m Members) { s.members = m }

// Receive stores signatures for consecutive heights, starting at first. A signature may arrive before its block, so it
// is verified only once the block is committed. Receive never overwrites a stored signature, which may already have
// been verified.
func (s *Signatures) Receive(first block.Height, list ...block.Signature) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, signature := range list {
		h := first + block.Height(i)
		if _, have := s.ahead[h]; !have && !signature.IsZero() && h > s.floor && h-s.floor <= MaxSignaturesAhead {
			s.ahead[h] = pendingSignature{signature: signature}
			wait.Wake(s.changed)
		}
	}
}

// Wake makes a blocked [Signatures.Await] check its conditions again. It is called when this node has won an election,
// and when a snapshot has replaced the block that [Signatures.Await] waits for.
func (s *Signatures) Wake() { wait.Wake(s.changed) }

// addVerified stores a signature that is already known to be valid.
func (s *Signatures) addVerified(h block.Height, signature block.Signature) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h > s.floor {
		s.ahead[h] = pendingSignature{signature: signature, checked: true}
		wait.Wake(s.changed)
	}
}

// ForgetUpTo discards the signatures up to height h. Call it after they have been added to the [FinalChain].
func (s *Signatures) ForgetUpTo(h block.Height) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h == s.floor+1 {
		delete(s.ahead, h) // the usual case needs no scan of the map
	} else {
		maps.DeleteFunc(s.ahead, func(k block.Height, _ pendingSignature) bool { return k <= h })
	}
	s.floor = h
}

func (s *Signatures) getPending(h block.Height) (pendingSignature, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok := s.ahead[h]
	return p, ok
}

// cachedSignature returns the signature for height h if it is available without a disk read, and zero otherwise.
func (s *Signatures) cachedSignature(h block.Height) block.Signature {
	if p, ok := s.getPending(h); ok {
		return p.signature
	}
	// A signature is added to the [FinalChain] before [Signatures.ForgetUpTo] discards the pending copy. Checking the
	// pending signatures first therefore cannot miss a signature that is being moved.
	return s.cfg.Final.RecentSignature(h)
}

// Recent returns the signatures to attach to a replication message: at most count consecutive signatures ending at
// height h, in ascending order. Only the last entry, the signature for h, may be zero. Recent never reads from disk,
// because the owner loop calls it.
func (s *Signatures) Recent(h, count block.Height) (list []block.Signature) {
	for below := h - min(count, replication.MaxSignatures); h > below; h-- {
		signature := s.cachedSignature(h)
		if signature.IsZero() && len(list) > 0 {
			break
		}
		list = append(list, signature)
	}
	slices.Reverse(list)
	return list
}

// At returns the signature for height h, to be sent to another member, or zero if it is unavailable. It leaves
// verification to the receiver.
func (s *Signatures) At(h block.Height) block.Signature {
	signature := s.cachedSignature(h)
	if signature.IsZero() && h <= s.cfg.Final.Tip().Height {
		// Ignore a read error and return zero. The member will then request the signature explicitly, and
		// [Signatures.Serve] reports the corruption.
		signature, _ = s.cfg.Store.Signature(h)
	}
	return signature
}

// Serve responds to a member that is missing the signature for height from, and includes the signatures that follow it.
// If the local copy of that signature is corrupt, Serve starts a repair. In that case a leader also signs the block
// again, because the signature may have been lost on every node (R12).
func (s *Signatures) Serve(ctx context.Context, from block.Height) SignatureList {
	out := SignatureList{Base: s.cfg.Store.Base()}
	for h := from; len(out.List) < replication.MaxSignatures; h++ {
		signature := s.At(h)
		if signature.IsZero() && h > from {
			break
		}
		out.List = append(out.List, signature)
	}
	if from == 0 || from > s.cfg.Final.StoredHeight() {
		return out // no signature is stored at this height, so there is nothing to check
	}
	signers := s.cfg.Final.Signers()
	if hash, err := s.cfg.Store.TrustedHash(from); err == nil && !signers.Verify(from, hash, out.List[0]) {
		s.cfg.Repairer.Report(blockstore.MissingSignature(from))
		out.List[0], _ = s.signer.signInLoop(ctx, replication.Ref{Height: from, Hash: hash}, signers)
	}
	return out
}

// SignCommitted signs a newly committed block if this node is the leader. It is called in the same step of the owner
// loop as the commit, so that the signature can be sent in the same message as the commit. It ignores errors, because
// [Signatures.Await] retries and reports them.
func (s *Signatures) SignCommitted(own LocalChain, ref replication.Ref, signers block.Signers) {
	if _, signed := s.getPending(ref.Height); signed {
		return
	}
	// Blocks are signed in order. If the parent has no signature yet, leave both blocks for [Signatures.Await] to sign.
	_, parentPending := s.getPending(ref.Height - 1)
	if !parentPending && s.cfg.Final.Tip().Height < ref.Height-1 {
		return
	}
	if signature, err := s.signer.sign(own, ref, signers); err == nil {
		s.addVerified(ref.Height, signature)
	}
}

// verifyPending returns the stored signature of a committed block if it is valid. An invalid signature is discarded, so
// that [Signatures.Receive] can accept a replacement.
func (s *Signatures) verifyPending(ref replication.Ref, signers block.Signers) (block.Signature, bool) {
	p, ok := s.getPending(ref.Height)
	if !ok {
		return block.Signature{}, false
	}
	if p.checked || signers.Verify(ref.Height, ref.Hash, p.signature) {
		return p.signature, true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Discard the invalid signature, unless another signature has replaced it while the lock was released.
	if s.ahead[ref.Height] == p {
		delete(s.ahead, ref.Height)
	}
	return block.Signature{}, false
}

// Await blocks until it has the signature of ref, the next block to become final. It uses whichever happens first: the
// signature arrives in a message, this node is the leader and signs the block, or a member responds to a request for
// the signature.
//
// It returns the zero signature if the members have pruned the block. Only final blocks are pruned, so the node may
// continue without the signature (R12). It returns [context.Canceled] when ctx is done or obsolete returns true.
//
// Only the goroutine that finalizes blocks may call Await.
func (s *Signatures) Await(
	ctx context.Context, ref replication.Ref, signers block.Signers, obsolete func() bool,
) (block.Signature, error) {
	if signature, ok := s.verifyPending(ref, signers); ok {
		return signature, nil
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	asking.Go(func() { s.fetchWithRetry(ctx, ref, signers) })
	for !obsolete() {
		signature, err := s.signer.signInLoop(ctx, ref, signers)
		// These two errors are temporary: this node may be elected, or may receive the key or the signature from a
		// member.
		if !errors.Is(err, errNotLeader) && !errors.Is(err, keyring.ErrKeyMissing) {
			return signature, err
		}
		select {
		case <-s.changed:
		case <-ctx.Done():
			return block.Signature{}, context.Canceled
		}
		if signature, ok := s.verifyPending(ref, signers); ok {
			return signature, nil
		}
	}
	return block.Signature{}, context.Canceled
}

// fetchWithRetry retries [Signatures.Obtain] until it succeeds. It runs on its own goroutine, so that an unresponsive
// member cannot keep [Signatures.Await] from using a signature that arrives in the meantime, or from signing after an
// election.
func (s *Signatures) fetchWithRetry(ctx context.Context, ref replication.Ref, signers block.Signers) {
	logAt := time.Now().Add(unsignedLogAfter)
	for pause := FetchAfter; wait.Sleep(ctx, pause); pause = min(2*pause, fetchTimeout) {
		signature, err := s.Obtain(ctx, ref, signers)
		if err == nil || errors.Is(err, errSignaturePruned) {
			s.addVerified(ref.Height, signature)
			return
		}
		if now := time.Now(); now.After(logAt) && ctx.Err() == nil {
			logAt = now.Add(unsignedLogInterval)
			s.cfg.Logger.Warn().Err(err).Uint64("height", uint64(ref.Height)).
				Msg("committed block is still unsigned; signing requires a leader and a member that " +
					"has the processor key")
		}
	}
}

// Obtain makes one attempt to get a valid signature for a committed block. A leader signs the block itself, first
// fetching the processor key from the other members if it missed a key rotation (K4). A node that cannot sign requests
// the signature from the other members.
func (s *Signatures) Obtain(ctx context.Context, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	signature, err := s.signer.signInLoop(ctx, ref, signers)
	if errors.Is(err, keyring.ErrKeyMissing) {
		if _, err = s.cfg.Keys.Fetch(ctx, signers.At(ref.Height)); err == nil {
			signature, err = s.signer.signInLoop(ctx, ref, signers)
		}
	}
	if err == nil {
		return signature, nil
	}
	signature, fetchErr := s.fetch(ctx, ref, signers)
	if fetchErr != nil {
		return signature, fmt.Errorf("%w, and %w", err, fetchErr)
	}
	return signature, nil
}

// fetch requests a signature from all connected members in parallel, and returns the first valid signature. It also
// stores the subsequent signatures in that response, which the next blocks will need.
func (s *Signatures) fetch(ctx context.Context, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	if s.members == nil {
		return block.Signature{}, errNoSignature
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	ids := s.members.Connected()
	responses := make(chan SignatureList, len(ids))
	for _, id := range ids {
		requests.Go(func() {
			response, _ := s.members.Signatures(ctx, id, ref.Height) // treat an error as an empty response
			responses <- response
		})
	}
	err := errNoSignature
	for range ids {
		response := <-responses
		if len(response.List) > 0 && signers.Verify(ref.Height, ref.Hash, response.List[0]) {
			s.Receive(ref.Height+1, response.List[1:]...)
			return response.List[0], nil
		}
		if ref.Height < response.Base {
			err = errSignaturePruned
		}
	}
	return block.Signature{}, err
}
