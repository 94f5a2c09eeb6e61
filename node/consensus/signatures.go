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
	// MaxAhead is how far above the final chain signatures are kept.
	MaxAhead = 8192
	// AskAfter is how long a committed block waits for its signature before the members are asked. The pause doubles
	// after each round of requests. askTimeout bounds the pause and the round.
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

// Signatures provides the signature of each committed block (PROTOCOL R12). The leader makes it. The other nodes
// receive it with the commit or with the fetched block, or else ask the members for it. The zero signature stands for
// none. Safe for concurrent use.
type Signatures struct {
	cfg     *SignerConfig
	signer  signer
	members Members       // nil before Connect
	changed chan struct{} // Await has to look again

	mu    sync.Mutex
	floor block.Height                      // the final chain has the heights up to here
	ahead map[block.Height]pendingSignature // above floor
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

// Receive keeps the signatures of the heights from first on. Each one is verified when its block is committed.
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

// Wake has Await look again: this node has won an election, or a snapshot has replaced the block that waits.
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

// ForgetUpTo drops the signatures that the final chain has taken over.
func (s *Signatures) ForgetUpTo(h block.Height) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h == s.floor+1 {
		delete(s.ahead, h)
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
	return s.cfg.Final.RecentSignature(h) // the final chain has it before ForgetUpTo drops it
}

// Recent returns the signatures of at most count heights up to h, for a message: those that are in memory, in ascending
// order. The last one is that of h. It reads no disk.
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

// At returns the signature of a height for a member, who verifies it.
func (s *Signatures) At(h block.Height) block.Signature {
	signature := s.inMemory(h)
	if signature.IsZero() && h <= s.cfg.Final.Tip().Height {
		signature, _ = s.cfg.Store.Signature(h) // the member asks for a missing one, and Answer reports the damage
	}
	return signature
}

// Answer returns the signatures from a height on, for a member that lacks the first one. If that one is damaged here,
// the leader signs the block again.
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
		return out
	}
	signers := s.cfg.Final.Signers()
	if hash, err := s.cfg.Store.TrustedHash(from); err == nil && !signers.Verify(from, hash, out.List[0]) {
		s.cfg.Repairer.Report(blockstore.MissingSignature(from))
		out.List[0], _ = s.signer.signInLoop(ctx, replication.Ref{Height: from, Hash: hash}, signers)
	}
	return out
}

// SignCommitted signs a block in the step that has committed it, if this node leads. So the signature leaves with the
// commit. Blocks are signed in order: after an error Await tries again, and reports it. Owner loop.
func (s *Signatures) SignCommitted(own OwnChain, ref replication.Ref, signers block.Signers) {
	_, signed := s.pending(ref.Height)
	_, follows := s.pending(ref.Height - 1)
	if signed || !follows && s.cfg.Final.Tip().Height < ref.Height-1 {
		return
	}
	if signature, err := s.signer.sign(own, ref, signers); err == nil {
		s.keep(ref.Height, signature)
	}
}

// verified returns the signature of a committed block if a valid one is here. It drops an invalid one.
func (s *Signatures) verified(ref replication.Ref, signers block.Signers) (block.Signature, bool) {
	p, ok := s.pending(ref.Height)
	if !ok || p.checked || signers.Verify(ref.Height, ref.Hash, p.signature) {
		return p.signature, ok
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ahead[ref.Height] == p {
		delete(s.ahead, ref.Height)
	}
	return block.Signature{}, false
}

// Await returns the signature of the next block of the final chain, however long that takes. It returns the zero
// signature if the members have pruned the block, and [context.Canceled] when ctx ends or obsolete returns true.
// Finalizer.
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

// askUntilFound has a goroutine of its own, so that a member that does not answer delays neither a signature that
// arrives meanwhile nor a new leader.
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

// Obtain makes one attempt to get the valid signature of a committed block. The leader signs, and first asks the
// members for a key that it lacks (PROTOCOL K4). Otherwise the members are asked for the signature.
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

// ask asks all connected members at once, and returns the first valid signature.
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
