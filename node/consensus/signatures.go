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
	"github.com/baton-ha/baton/node/consensus/keyring"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// MaxAhead is how many heights above the final chain a received signature is kept. It bounds the memory.
	MaxAhead = 8192
	// AskAfter is how long a committed block waits for its signature before the members are asked. The pause doubles
	// after each round of requests. askTimeout bounds both the pause and the round.
	AskAfter   = 20 * time.Millisecond
	askTimeout = 500 * time.Millisecond
	// unsignedLogAfter is how long a block waits before that is logged, and unsignedLogEvery how often it is logged.
	unsignedLogAfter = 2 * time.Second
	unsignedLogEvery = 30 * time.Second
)

var (
	errNoSignature     = errors.New("no connected member has the signature")
	errSignaturePruned = errors.New("the members have pruned the signature")
)

// SignatureList is the answer of a member that is asked for signatures.
type SignatureList struct {
	// List begins with the requested height. A zero signature is missing. The receiver verifies the others.
	List []block.Signature
	// Base is the lowest height that the member has. The blocks below it are final.
	Base block.Height
}

// Members are the other members: *peerapi.Client.
type Members interface {
	Connected() []string
	Signatures(ctx context.Context, id string, from block.Height) (SignatureList, error)
}

// Signatures provides the signature of each committed block, which makes the block final. Only the leader signs. The
// other nodes receive the signature with the commit or with a fetched block, or else ask the members for it (R12).
//
// Signatures need no majority. If a leader crashes after a commit, its successor has the same block and signs it.
// Ed25519 is deterministic, so both signatures would even be the same bytes.
//
// The zero signature stands for none. Signatures is safe for concurrent use.
type Signatures struct {
	cfg     *SignerConfig
	signer  signer
	members Members       // nil before Connect
	changed chan struct{} // wakes Await

	mu    sync.Mutex
	floor block.Height                      // the final chain has the signatures up to here
	ahead map[block.Height]pendingSignature // the signatures above floor
}

// pendingSignature is the signature of a block that is not in the final chain yet.
type pendingSignature struct {
	signature block.Signature
	checked   bool // it was made or verified here
}

// NewSignatures returns the signatures of a node that starts with the final chain of cfg.
func NewSignatures(cfg SignerConfig) *Signatures {
	return &Signatures{
		cfg: &cfg, signer: signer{&cfg}, changed: make(chan struct{}, 1),
		floor: cfg.Final.Tip().Height, ahead: map[block.Height]pendingSignature{},
	}
}

// Connect sets the members that are asked for missing signatures. Call it before the node runs.
func (s *Signatures) Connect(m Members) { s.members = m }

// Receive keeps the signatures of the heights from first on. They may arrive before their blocks, so each one is
// verified only when its block is committed. A received signature never replaces one that is here, which may be
// verified already.
func (s *Signatures) Receive(first block.Height, list ...block.Signature) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, signature := range list {
		h := first + block.Height(i)
		if _, have := s.ahead[h]; !have && !signature.IsZero() && h > s.floor && h-s.floor <= MaxAhead {
			s.ahead[h] = pendingSignature{signature: signature}
			wait.Wake(s.changed)
		}
	}
}

// Wake makes a blocked Await check its conditions again. It is called when this node has won an election, and when a
// snapshot has replaced the block that Await waits for.
func (s *Signatures) Wake() { wait.Wake(s.changed) }

// keep keeps a signature that needs no verification.
func (s *Signatures) keep(h block.Height, signature block.Signature) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h > s.floor {
		s.ahead[h] = pendingSignature{signature: signature, checked: true}
		wait.Wake(s.changed)
	}
}

// ForgetUpTo drops the signatures up to h. Call it after the final chain has got them.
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

func (s *Signatures) pending(h block.Height) (pendingSignature, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok := s.ahead[h]
	return p, ok
}

// inMemory returns a signature without reading the disk.
func (s *Signatures) inMemory(h block.Height) block.Signature {
	if p, ok := s.pending(h); ok {
		return p.signature
	}
	// The final chain gets a signature before ForgetUpTo drops it here, so this order of look-ups misses none.
	return s.cfg.Final.RecentSignature(h)
}

// Recent returns the signatures that a message carries: those of at most count heights up to h, in ascending order. The
// last one is that of h, and may be zero; the others have no gap. Recent reads only memory, because the owner loop
// calls it.
func (s *Signatures) Recent(h, count block.Height) (list []block.Signature) {
	for below := h - min(count, replication.MaxSignatures); h > below; h-- {
		signature := s.inMemory(h)
		if signature.IsZero() && len(list) > 0 {
			break
		}
		list = append(list, signature)
	}
	slices.Reverse(list)
	return list
}

// At returns the signature of a height for another member, or zero. It does not verify the signature, because the
// receiver does.
func (s *Signatures) At(h block.Height) block.Signature {
	signature := s.inMemory(h)
	if signature.IsZero() && h <= s.cfg.Final.Tip().Height {
		// After a read error the member gets zero and asks again, and Answer then reports the damage.
		signature, _ = s.cfg.Store.Signature(h)
	}
	return signature
}

// Answer returns the signatures from a height on, for a member that lacks the first one. If the stored signature of
// that height is damaged here, Answer starts its repair. A leader also signs the block again, because every node may
// have lost that signature (R12).
func (s *Signatures) Answer(ctx context.Context, from block.Height) SignatureList {
	out := SignatureList{Base: s.cfg.Store.Base()}
	for h := from; len(out.List) < replication.MaxSignatures; h++ {
		signature := s.At(h)
		if signature.IsZero() && h > from {
			break
		}
		out.List = append(out.List, signature)
	}
	if from == 0 || from > s.cfg.Final.Stored() {
		return out // the store has no signature there that could be damaged
	}
	signers := s.cfg.Final.Signers()
	if hash, err := s.cfg.Store.TrustedHash(from); err == nil && !signers.Verify(from, hash, out.List[0]) {
		s.cfg.Repairer.Report(blockstore.MissingSignature(from))
		out.List[0], _ = s.signer.signInLoop(ctx, replication.Ref{Height: from, Hash: hash}, signers)
	}
	return out
}

// SignCommitted signs a block in the step that has committed it, if this node leads. The signature then leaves in the
// same message as the commit. SignCommitted ignores errors, because Await tries again and reports them. It runs in the
// owner loop.
func (s *Signatures) SignCommitted(own OwnChain, ref replication.Ref, signers block.Signers) {
	if _, signed := s.pending(ref.Height); signed {
		return
	}
	// Blocks are signed in order. If the parent has no signature yet, Await signs both in their turn.
	_, parentPending := s.pending(ref.Height - 1)
	if !parentPending && s.cfg.Final.Tip().Height < ref.Height-1 {
		return
	}
	if signature, err := s.signer.sign(own, ref, signers); err == nil {
		s.keep(ref.Height, signature)
	}
}

// verified returns the signature of a committed block if a valid one is here. It drops an invalid one, so that Receive
// can accept another.
func (s *Signatures) verified(ref replication.Ref, signers block.Signers) (block.Signature, bool) {
	p, ok := s.pending(ref.Height)
	if !ok {
		return block.Signature{}, false
	}
	if p.checked || signers.Verify(ref.Height, ref.Hash, p.signature) {
		return p.signature, true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ahead[ref.Height] == p { // a valid one may have replaced it during the verification
		delete(s.ahead, ref.Height)
	}
	return block.Signature{}, false
}

// Await returns the signature of the next block of the final chain, however long that takes. It takes the first of
// three sources: a message brings the signature, this node leads and signs, or a member answers a request.
//
// It returns the zero signature if the members have pruned the block. Only final blocks are pruned, so the node may go
// on without the signature (R12). It returns [context.Canceled] when ctx ends or obsolete returns true.
//
// Only the goroutine that finalizes blocks calls it.
func (s *Signatures) Await(
	ctx context.Context, ref replication.Ref, signers block.Signers, obsolete func() bool,
) (block.Signature, error) {
	if signature, ok := s.verified(ref, signers); ok {
		return signature, nil
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	asking.Go(func() { s.askUntilFound(ctx, ref, signers) })
	for !obsolete() {
		signature, err := s.signer.signInLoop(ctx, ref, signers)
		// These two errors can pass: this node may be elected, or may get the key or the signature from a member.
		if !errors.Is(err, errNotElected) && !errors.Is(err, keyring.ErrMissing) {
			return signature, err
		}
		select {
		case <-s.changed:
		case <-ctx.Done():
			return block.Signature{}, context.Canceled
		}
		if signature, ok := s.verified(ref, signers); ok {
			return signature, nil
		}
	}
	return block.Signature{}, context.Canceled
}

// askUntilFound repeats Obtain until it has the signature. It runs on a goroutine of its own, so that a member that
// does not answer delays neither a signature that arrives meanwhile nor the signing after an election.
func (s *Signatures) askUntilFound(ctx context.Context, ref replication.Ref, signers block.Signers) {
	logAt := time.Now().Add(unsignedLogAfter)
	for pause := AskAfter; wait.Sleep(ctx, pause); pause = min(2*pause, askTimeout) {
		signature, err := s.Obtain(ctx, ref, signers)
		if err == nil || errors.Is(err, errSignaturePruned) {
			s.keep(ref.Height, signature)
			return
		}
		if now := time.Now(); now.After(logAt) && ctx.Err() == nil {
			logAt = now.Add(unsignedLogEvery)
			s.cfg.Logger.Warn().Err(err).Uint64("height", uint64(ref.Height)).
				Msg("a committed block waits for its signature: it needs a leader, and a member that has the key")
		}
	}
}

// Obtain makes one attempt to get the valid signature of a committed block. A leader signs the block. If it was away
// during a rotation and lacks the key, it first asks the members for that key (K4). A node that cannot sign asks the
// members for the signature.
func (s *Signatures) Obtain(ctx context.Context, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	signature, err := s.signer.signInLoop(ctx, ref, signers)
	if errors.Is(err, keyring.ErrMissing) {
		if _, err = s.cfg.Keys.Fetch(ctx, signers.At(ref.Height)); err == nil {
			signature, err = s.signer.signInLoop(ctx, ref, signers)
		}
	}
	if err == nil {
		return signature, nil
	}
	signature, askErr := s.ask(ctx, ref, signers)
	if askErr != nil {
		return signature, fmt.Errorf("%w, and %w", err, askErr)
	}
	return signature, nil
}

// ask asks all connected members at once, and returns the first valid signature. It keeps the later signatures of that
// answer, which the next blocks will need.
func (s *Signatures) ask(ctx context.Context, ref replication.Ref, signers block.Signers) (block.Signature, error) {
	if s.members == nil {
		return block.Signature{}, errNoSignature
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ids := s.members.Connected()
	answers := make(chan SignatureList, len(ids))
	for _, id := range ids {
		requests.Go(func() {
			answer, _ := s.members.Signatures(ctx, id, ref.Height) // an error counts as an empty answer
			answers <- answer
		})
	}
	err := errNoSignature
	for range ids {
		answer := <-answers
		if len(answer.List) > 0 && signers.Verify(ref.Height, ref.Hash, answer.List[0]) {
			s.Receive(ref.Height+1, answer.List[1:]...)
			return answer.List[0], nil
		}
		if ref.Height < answer.Base {
			err = errSignaturePruned
		}
	}
	return block.Signature{}, err
}
