package submit

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// trackerFixture runs a Tracker as node1 in a cluster of three. The test plays the part of the owner loop, the executor
// and the other nodes.
type trackerFixture struct {
	*Tracker
	t    *testing.T
	exec *statemachine.Executor
	keys []ed25519.PrivateKey

	mu     sync.Mutex
	now    time.Duration
	view   pubsub.Value[replication.View]
	states []*statemachine.State // the state after each final block
	final  []*block.Block
	base   block.Height // the lowest block stored locally

	pool map[block.Hash][]execution.Attempt // the leader's pool, for the term below
	term core.Term

	requests chan request // Forward and Held requests to other nodes
	sent     []peerapi.Rejection
	receipts func(tx block.Hash) (api.Receipt, bool, error) // looks up a receipt on other members
}

// request is a request from the Tracker to another node. It blocks until the test responds.
type request struct {
	leader   string
	stamp    peerapi.ForwardStamp
	hashes   []block.Hash
	held     bool // true for a Held request, false for Forward
	response chan []byte
}

func newTrackerFixture(t *testing.T) *trackerFixture {
	t.Helper()
	b := &trackerFixture{t: t, pool: map[block.Hash][]execution.Attempt{}, requests: make(chan request)}
	g := &chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0),
		Processor: chain.Processor{PublicKey: chain.PublicKey{2}},
		Balances:  map[chain.PublicKey]map[string]chain.Amount{},
	}
	for i := range 3 {
		key := ed25519.NewKeyFromSeed(slices.Repeat([]byte{byte(i + 1)}, ed25519.SeedSize))
		b.keys = append(b.keys, key)
		g.Balances[b.pub(i)] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1000)}
	}
	var err error
	if b.exec, err = statemachine.New(g, chain.Ledger()); err != nil {
		t.Fatal(err)
	}
	zero, st, err := b.exec.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	b.states, b.final = []*statemachine.State{st}, []*block.Block{zero}
	b.view.Store(&replication.View{})
	b.Tracker = New(Config{
		ID: "node1", Inc: core.Inc{1}, Boot: 1, MaxPending: 10_000, MaxPendingBytes: 1 << 20,
		PendingTimeout: 30 * time.Second,
		Logger:         zerolog.Nop(), View: &b.view, Events: &pubsub.Topic[api.Event]{}, Executor: b.exec,
		Election: b, Health: b, Peers: peers{b}, Pool: pool{b}, Chain: b, Receipts: b, Reader: b,
	})
	t.Cleanup(func() { _ = b.Close() })
	return b
}

func (b *trackerFixture) pub(user int) chain.PublicKey {
	return chain.PublicKey(b.keys[user].Public().(ed25519.PublicKey))
}

func (b *trackerFixture) raw(user int, nonce uint64) *block.Tx {
	return block.SignTx(b.keys[user], fmt.Appendf(nil, `{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[`+
		`{"type":"transfer","to":"%s","asset":"native","amount":"1"}]}`, b.pub(user), nonce, b.pub(0)))
}

func (b *trackerFixture) Uptime() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.now
}

// pass advances the clock by d, sweeps the pending transactions, and sends those that are queued.
func (b *trackerFixture) pass(d time.Duration) {
	b.mu.Lock()
	b.now += d
	b.mu.Unlock()
	b.sweep()
	b.sendQueued()
}

// lead makes the given node the leader of term, with its takeover complete and acknowledged.
func (b *trackerFixture) lead(leader string, term core.Term) {
	v := replication.View{Leader: leader, Term: term, Leading: leader == "node1", TakeoverAcked: leader == "node1"}
	was := b.view.Load()
	b.view.Store(&v)
	if was.Leading {
		b.Lead(0)
	}
	if v.Leading {
		b.Lead(term)
	}
	b.LeaderChanged(&v)
	if v.Leading {
		b.TakeoverAcked()
	}
	b.sendQueued()
}

// submit submits a client's transaction without waiting for the response.
func (b *trackerFixture) submit(user int, nonce uint64) *pendingTx {
	b.t.Helper()
	p, err := b.startOne(b.raw(user, nonce))
	if err != nil {
		b.t.Fatal(err)
	}
	b.sendQueued()
	return p
}

// next returns the next request to another node.
func (b *trackerFixture) next(leader string, held bool) request {
	b.t.Helper()
	r := <-b.requests
	if r.leader != leader || r.held != held {
		b.t.Fatalf("request to %s, a question: %v; want one to %s, %v", r.leader, r.held, leader, held)
	}
	return r
}

// respond responds to a request with the same code for every transaction, and waits until the Tracker has processed the
// response.
func (b *trackerFixture) respond(r request, code byte) {
	r.response <- slices.Repeat([]byte{code}, len(r.hashes))
	b.wg.Wait()
}

// rejection returns a rejection of the latest attempt of p, decided on the latest final block.
func (b *trackerFixture) rejection(p *pendingTx) peerapi.Rejection {
	top := b.final[len(b.final)-1]
	b.Tracker.mu.Lock()
	defer b.Tracker.mu.Unlock()
	return peerapi.Rejection{
		Hash: p.tx.Hash(), Number: p.number, Err: statemachine.TxError{Kind: statemachine.Rejected, Message: "no"},
		DecidedOn: replication.Ref{Height: top.Header.Height, Hash: top.Hash()},
	}
}

// finalize builds a block from txs and makes it final.
func (b *trackerFixture) finalize(txs ...*block.Tx) {
	b.t.Helper()
	var parsed []*statemachine.Tx
	for _, raw := range txs {
		tx, err := b.exec.Parse(raw)
		if err != nil {
			b.t.Fatal(err)
		}
		parsed = append(parsed, tx)
	}
	blk, next, _, err := b.exec.Build(b.states[len(b.states)-1], statemachine.BuildSpec{Proposer: "node2", Term: 1},
		parsed)
	if err != nil || len(blk.Txs) != len(txs) {
		b.t.Fatalf("block %+v: %v", blk, err)
	}
	b.mu.Lock()
	b.states, b.final = append(b.states, next), append(b.final, blk)
	b.mu.Unlock()
	b.Finalized(blk)
}

func (b *trackerFixture) wantOpen(p *pendingTx) {
	b.t.Helper()
	select {
	case <-p.done:
		b.t.Fatalf("answered %+v, %v", p.receipt, p.err)
	default:
	}
}

// want checks that p has been resolved with the given error code, or with a receipt if code is empty.
func (b *trackerFixture) want(p *pendingTx, code api.Code) {
	b.t.Helper()
	b.wg.Wait()
	select {
	case <-p.done:
	default:
		b.t.Fatalf("no answer, want %q", code)
	}
	ae, _ := errors.AsType[*api.Error](p.err)
	if code == "" && p.err != nil || code != "" && (ae == nil || ae.Code != code) {
		b.t.Fatalf("answered %v, want %q", p.err, code)
	}
}

type peers struct{ b *trackerFixture }

func (p peers) ask(ctx context.Context, r request) ([]byte, error) {
	r.response = make(chan []byte, 1)
	select {
	case p.b.requests <- r:
	case <-ctx.Done():
		return nil, peer.ErrNotConnected
	}
	select {
	case codes := <-r.response:
		return codes, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p peers) Forward(ctx context.Context, leader string, s peerapi.ForwardStamp, txs []peerapi.ForwardedTx) ([]byte, error) {
	hashes := make([]block.Hash, len(txs))
	for i, tx := range txs {
		hashes[i] = tx.Hash()
	}
	return p.ask(ctx, request{leader: leader, stamp: s, hashes: hashes})
}

func (p peers) Held(ctx context.Context, leader string, _ core.Term, hashes []block.Hash) ([]byte, error) {
	return p.ask(ctx, request{leader: leader, hashes: hashes, held: true})
}

func (p peers) SendRejection(_ string, r peerapi.Rejection) error {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	p.b.sent = append(p.b.sent, r)
	return nil
}

func (*trackerFixture) Status() core.Status {
	members := []core.Member{{ID: "node1", Inc: core.Inc{1}}, {ID: "node2", Inc: core.Inc{2}}}
	return core.Status{Cfg: core.Configuration{Members: members}}
}

func (*trackerFixture) ReadOnly() bool                                     { return false }
func (*trackerFixture) ClientError(_ *statemachine.State, err error) error { return err }

// pool adapts the fixture to the Pool interface. It is a separate type because the embedded Tracker also has a Lead
// method.
type pool struct{ *trackerFixture }

func (p pool) Lead(term core.Term) { p.poolLead(term) }

func (pool) RejectRemoved() {}

func (b *trackerFixture) poolLead(term core.Term) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.term = term
	clear(b.pool)
}

func (b *trackerFixture) Add(tx *statemachine.Tx, c execution.Attempt, _ time.Duration) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pool[tx.Hash()] = append(b.pool[tx.Hash()], c)
	return nil
}

func (b *trackerFixture) Holds(node string, term core.Term, tx block.Hash) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return term == b.term && slices.ContainsFunc(b.pool[tx],
		func(c execution.Attempt) bool { return c.Node == node })
}

func (b *trackerFixture) ConsistentState(context.Context) (*statemachine.State, error) {
	return b.State(), nil
}

func (b *trackerFixture) State() *statemachine.State {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.states[len(b.states)-1]
}

func (b *trackerFixture) HashAt(h block.Height) (block.Hash, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if h < b.base {
		return block.Hash{}, blockstore.ErrPruned
	}
	return b.final[h].Hash(), nil
}

func (b *trackerFixture) LookupLocal(hash block.Hash) (api.Receipt, bool, block.Height, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, blk := range b.final[b.base:] {
		for i, tx := range blk.Txs {
			if tx.Hash() == hash {
				return api.Receipt{Hash: hash, Height: blk.Header.Height, Index: uint32(i), BlockHash: blk.Hash()},
					true, b.base, nil
			}
		}
	}
	return api.Receipt{}, false, b.base, nil
}

func (b *trackerFixture) ReceiptOfUsedNonce(_ context.Context, hash block.Hash, _ statemachine.AccountNonce, unusedAt block.Height,
) (api.Receipt, bool, error) {
	r, found, base, err := b.LookupLocal(hash)
	if found || base <= unusedAt+1 {
		return r, found, err
	}
	return b.receipts(hash)
}

// TestOneResponseAcrossLeaders verifies that a client receives exactly one response across two leader changes. A late
// rejection from an earlier leader must be ignored.
func TestOneResponseAcrossLeaders(t *testing.T) {
	b := newTrackerFixture(t)
	p := b.submit(0, 0) // there is no leader
	b.lead("node2", 1)
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	late := b.rejection(p)
	b.lead("node3", 2)
	b.respond(b.next("node3", false), peerapi.ForwardAccepted)
	b.ReceiveRejection(late)
	b.wantOpen(p)
	again, err := b.startOne(b.raw(0, 0))
	if err != nil || again != p {
		t.Errorf("submitted again while it is pending: %v, %v", again, err)
	}
	b.finalize(b.raw(0, 0))
	b.want(p, "")
	if p.receipt.Height != 1 || b.Load() != (Load{}) {
		t.Errorf("receipt %+v, left %+v", p.receipt, b.Load())
	}
	after, err := b.startOne(b.raw(0, 0))
	if err != nil || after.receipt != p.receipt {
		t.Errorf("submitted again: %+v, %v", after, err)
	}
}

// TestQueueIsBounded verifies that a transaction that waits for a leader is queued only once, and that resolved
// transactions do not pile up in the queue while there is no leader.
func TestQueueIsBounded(t *testing.T) {
	b := newTrackerFixture(t)
	for nonce := range uint64(3 * maxForwardTxs) {
		p := b.submit(0, nonce)
		b.Tracker.mu.Lock()
		b.abandon(p, apierror.NoLeader(0))
		b.Tracker.mu.Unlock()
	}
	if len(b.queue) > maxForwardTxs+1 {
		t.Errorf("%d answered transactions wait for a leader", len(b.queue))
	}
	const live = 20
	for nonce := range uint64(live) {
		b.submit(0, nonce)
	}
	for range 2 * maxForwardTxs {
		b.LeaderChanged(&replication.View{Leader: "node2", Term: 2})
	}
	if len(b.queue) > maxForwardTxs+1+live {
		t.Errorf("%d transactions stand in the queue %d times", live, len(b.queue))
	}
	b.lead("node2", 2)
	if r := b.next("node2", false); len(r.hashes) != live || len(b.queue) != 0 {
		t.Errorf("%d transactions are sent and %d are left, want %d and 0", len(r.hashes), len(b.queue), live)
	}
}

// TestGivingUp verifies that when the origin gives up on a transaction, the client receives unknown_outcome if a leader
// may have proposed it, and no_leader otherwise.
func TestGivingUp(t *testing.T) {
	b := newTrackerFixture(t)
	unseen := b.submit(0, 0)
	b.pass(NoLeaderTimeout + 1)
	b.want(unseen, api.CodeNoLeader)

	b.lead("node2", 1)
	seen := b.submit(1, 0)
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	b.lead("", 1)
	b.pass(NoLeaderTimeout + 1)
	b.wantOpen(seen)
	b.pass(30 * time.Second)
	b.want(seen, api.CodeUnknownOutcome)

	left := b.submit(2, 0)
	b.Stop()
	b.want(left, api.CodeNoLeader)
	if _, err := b.startOne(b.raw(2, 1)); err == nil {
		t.Error("a stopped node takes a transaction")
	}
}

// submitAs submits a batch on behalf of the given client, without waiting.
func (b *trackerFixture) submitAs(client fairshare.Client, user int, from, count uint64) []startResult {
	var raw []*block.Tx
	for nonce := from; nonce < from+count; nonce++ {
		raw = append(raw, b.raw(user, nonce))
	}
	return b.validateAndQueue(fairshare.WithClient(b.t.Context(), client), b.parsed(raw...), api.WaitFinal)
}

// TestHeaviestClientIsEvictedAtOrigin verifies that when the origin is full, the client with the most pending
// transactions has its newest ones evicted. It receives 429 only if no leader can have received them (S2).
func TestHeaviestClientIsEvictedAtOrigin(t *testing.T) {
	b := newTrackerFixture(t)
	b.backlog = fairshare.NewBacklog(4, 1<<20)
	b.lead("node2", 1)
	sent := b.submitAs("heavy", 0, 0, 3)
	b.sendQueued()
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	queued := b.submitAs("heavy", 0, 3, 2)
	if refusal, _ := errors.AsType[*api.Error](queued[1].outcome.Err); refusal == nil || refusal.Status != 429 {
		t.Errorf("one more than may be pending: %v", queued[1].outcome.Err)
	}
	for _, s := range b.submitAs("light", 1, 0, 2) {
		b.wantOpen(s.p)
	}
	b.want(queued[0].p, api.CodeOverloaded)
	b.want(sent[2].p, api.CodeUnknownOutcome)
	b.wantOpen(sent[1].p)
	if b.Stop(); len(b.clients) != 0 {
		t.Errorf("clients without transactions: %v", b.clients)
	}
}

// TestBacklogDelaysOnlyItsClient verifies that a batch overtakes another client's backlog on its way to the leader, but
// never an earlier batch from the same client (S2).
func TestBacklogDelaysOnlyItsClient(t *testing.T) {
	b := newTrackerFixture(t)
	var want []block.Hash
	for _, list := range [][]startResult{
		b.submitAs("heavy", 0, 0, 2), b.submitAs("heavy", 0, 2, 2), b.submitAs("light", 1, 0, 1),
	} {
		for _, s := range list {
			want = append(want, s.p.tx.Hash())
		}
	}
	want = slices.Concat(want[:2], want[4:], want[2:4])
	b.lead("node2", 1)
	if got := b.next("node2", false).hashes; !slices.Equal(got, want) {
		t.Errorf("forwarded %v, want %v", got, want)
	}
}

// TestLeaderWithoutRoom checks the client's response when the leader is overloaded or out of disk space.
func TestLeaderWithoutRoom(t *testing.T) {
	for code, want := range map[byte]api.Code{
		peerapi.ForwardOverloaded: api.CodeOverloaded, peerapi.ForwardNoSpace: api.CodeNoSpace,
	} {
		b := newTrackerFixture(t)
		b.lead("node2", 1)
		p := b.submit(0, 0)
		b.respond(b.next("node2", false), code)
		b.want(p, want)
	}
}

// TestSilentLeaderIsPolled verifies that an origin that hears nothing from the leader asks which transactions it still
// holds, and resends only the others (T1).
func TestSilentLeaderIsPolled(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node2", 1)
	p := b.submit(0, 0)
	first := b.next("node2", false)
	b.respond(first, peerapi.ForwardAccepted)
	b.pass(defaultPollAfter + 1)
	b.respond(b.next("node2", true), 1)
	b.sendQueued()
	if b.Load().Forwards != 0 {
		t.Error("a second attempt of what the leader has")
	}
	b.pass(defaultPollAfter + 1)
	b.respond(b.next("node2", true), 0)
	b.sendQueued()
	second := b.next("node2", false)
	if second.stamp.Number <= first.stamp.Number || len(second.stamp.Open) > 0 {
		t.Errorf("first %+v, then %+v", first.stamp, second.stamp)
	}
	b.wantOpen(p)
}

// TestSnapshotInstalled verifies that pending transactions are resolved after a snapshot install. The blocks that may
// contain them are not stored locally, so the Tracker has to ask other members.
func TestSnapshotInstalled(t *testing.T) {
	b := newTrackerFixture(t)
	b.lead("node2", 1)
	open := b.submit(0, 1)
	b.respond(b.next("node2", false), peerapi.ForwardAccepted)
	r := b.rejection(open)
	r.DecidedOn = replication.Ref{Height: 1, Hash: block.Hash{1}}
	b.ReceiveRejection(r)
	included, lost := b.submit(0, 0), b.submit(1, 0)
	for _, r := range []request{b.next("node2", false), b.next("node2", false)} {
		r.response <- []byte{peerapi.ForwardAccepted}
	}
	b.wg.Wait()
	want := api.Receipt{Hash: included.tx.Hash(), Height: 1, BlockHash: block.Hash{7}}
	b.receipts = func(tx block.Hash) (api.Receipt, bool, error) { return want, tx == want.Hash, nil }
	rival := block.SignTx(b.keys[1], fmt.Appendf(nil, `{"chain_id":"test","public_key":"%s","nonce":0,"messages":[`+
		`{"type":"transfer","to":"%s","asset":"native","amount":"2"}]}`, b.pub(1), b.pub(0)))
	blk, next, _, err := b.exec.Build(b.states[0], statemachine.BuildSpec{Proposer: "node2"},
		[]*statemachine.Tx{included.tx, b.parse(rival)})
	if err != nil {
		t.Fatal(err)
	}
	b.mu.Lock()
	b.states, b.final, b.base = append(b.states, next), append(b.final, blk), 2
	b.mu.Unlock()
	b.SnapshotInstalled(next)
	b.want(included, "")
	b.want(lost, api.CodeBadNonce)
	if included.receipt != want {
		t.Errorf("receipt %+v", included.receipt)
	}
	b.sendQueued()
	if r := b.next("node2", false); r.hashes[0] != open.tx.Hash() {
		t.Error("the leader is not asked again about the one that it rejected on a block that is not here")
	}
	b.wantOpen(open)
}

func (b *trackerFixture) parse(raw *block.Tx) *statemachine.Tx {
	b.t.Helper()
	tx, err := b.exec.Parse(raw)
	if err != nil {
		b.t.Fatal(err)
	}
	return tx
}

func (*trackerFixture) ReceiptEvents(context.Context, block.Height) (*block.Events, error) {
	return nil, nil
}
