package server_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
)

var (
	processorKey = ed25519.NewKeyFromSeed(bytes.Repeat([]byte{1}, 32))
	userKey      = ed25519.NewKeyFromSeed(bytes.Repeat([]byte{2}, 32))
)

func processorPub() [32]byte { return [32]byte(processorKey.Public().(ed25519.PublicKey)) }

// backend is a fake node with an in-memory chain. Tests set the function fields to override its responses.
type backend struct {
	reads       atomic.Int64 // calls of Final
	proposal    *api.UpgradeProposal
	submit      func(context.Context, *block.Tx) (api.Receipt, error)
	submitAsync func(context.Context, *block.Tx) (block.Hash, error)
	account     func(context.Context, [32]byte, bool) (api.Account, error)
	state       func(ctx context.Context, key []byte, local, proof bool) (api.StateEntry, error)
	final       func(context.Context, block.Height) (block.Final, error)
	query       func(ctx context.Context, path string, args url.Values, local bool) ([]byte, error)
	events      map[block.Height]*block.Events // not changed during a test
	slowFrom    block.Height                   // Final hangs from this height on; 0 disables
	bridges     api.Bridges
	withdrawals []api.Withdrawal
	ready       error
	catchUp     func() error // called by ConsistentState
	fork        atomic.Pointer[api.Error]
	leading     bool
	changes     []adminapi.MemberRequest
	transfer    func(context.Context, string) error
	reload      func(context.Context) (adminapi.ReloadResult, error)

	mu       sync.Mutex
	status   api.Status
	cluster  api.Cluster
	leaders  api.Leaders
	watchers []chan *api.Cluster
	chain    []block.Final
	subs     []subscriber

	subscribed chan struct{} // receives a value for each subscription
}

// api returns the areas of the HTTP API that the fake serves.
func (b *backend) api() server.Backend {
	return server.Backend{
		StatusReporter: b, Submitter: b, BlockReader: b, AccountReader: b, StateReader: b, Application: b,
		EventSource: b, ClusterReporter: b, UpgradeReporter: b, LeaseHolder: b, MetricsSource: b,
	}
}

// admin returns the areas of the admin socket that the fake serves.
func (b *backend) admin() server.AdminBackend {
	return server.AdminBackend{AdminNode: b, Exporter: b, Membership: b, Upgrader: b}
}

// subscriber is one open stream of the server.
type subscriber struct {
	events chan api.Event
	ctx    context.Context
}

// newBackend returns a chain of genesis and n blocks with one transaction each.
func newBackend(n int) *backend {
	b := &backend{subscribed: make(chan struct{}, 100), status: api.Status{
		ID: "node1", State: api.StateLeader, Term: 3, Leader: "node1", ChainID: "test", LeaseMs: 70, PID: 7, Quorum: 2,
	}}
	for range n + 1 {
		b.grow()
	}
	return b
}

// grow appends a final block without publishing an event.
func (b *backend) grow() block.Final {
	b.mu.Lock()
	defer b.mu.Unlock()
	h := block.Header{
		ChainID: "test", Height: block.Height(len(b.chain)), TimeMs: 1000 + int64(len(b.chain)),
		ChainVersion: "1",
	}
	var txs []*block.Tx
	var f block.Final
	if h.Height > 0 {
		h.Genesis = b.chain[0].Block.Hash()
		h.Parent = b.chain[h.Height-1].Block.Hash()
		h.Proposer, h.Term = "node1", 3
		txs = []*block.Tx{block.SignTx(userKey, fmt.Appendf(nil, `{"n":%d,"html":"<&>"}`, h.Height))}
	}
	f.Block = block.New(h, txs)
	if h.Height > 0 {
		f.Signature = block.Sign(processorKey, f.Block.Hash())
	}
	b.chain = append(b.chain, f)
	b.status.Height, b.status.TipHash = h.Height, f.Block.Hash()
	return f
}

// publish sends e to all subscribers and waits for them, so that no event is lost.
func (b *backend) publish(e api.Event) {
	b.mu.Lock()
	subs := b.subs
	b.mu.Unlock()
	for _, s := range subs {
		select {
		case s.events <- e:
		case <-s.ctx.Done():
		}
	}
}

func (b *backend) SubmitParsed(ctx context.Context, txs []statemachine.ParseResult, wait api.Wait) []api.Outcome {
	out := make([]api.Outcome, len(txs))
	for i, p := range txs {
		tx := p.Raw
		switch o := &out[i]; {
		case wait == api.WaitFinal && b.submit != nil:
			o.Receipt, o.Err = b.submit(ctx, tx)
		case wait == api.WaitAccepted && b.submitAsync != nil:
			o.Receipt.Hash, o.Err = b.submitAsync(ctx, tx)
		default:
			o.Receipt = api.Receipt{Hash: tx.Hash(), Height: 4, Index: 1, BlockHash: block.Hash{9}}
		}
	}
	return out
}

func (b *backend) Receipt(_ context.Context, hash block.Hash) (api.Receipt, bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range b.chain {
		for i, tx := range f.Block.Txs {
			if tx.Hash() == hash {
				return api.Receipt{
					Hash: hash, Height: f.Block.Header.Height, Index: uint32(i),
					BlockHash: f.Block.Hash(),
				}, true, nil
			}
		}
	}
	return api.Receipt{}, false, nil
}

func (b *backend) Final(ctx context.Context, h block.Height) (block.Final, error) {
	b.reads.Add(1)
	return b.read(ctx, h)
}

func (b *backend) read(ctx context.Context, h block.Height) (block.Final, error) {
	if b.slowFrom > 0 && h >= b.slowFrom {
		<-ctx.Done()
		return block.Final{}, ctx.Err()
	}
	f, err := b.finalWithoutEvents(ctx, h)
	f.Events = b.events[h]
	return f, err
}

func (b *backend) finalWithoutEvents(ctx context.Context, h block.Height) (block.Final, error) {
	if b.final != nil {
		return b.final(ctx, h)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if int(h) >= len(b.chain) {
		return block.Final{}, fmt.Errorf("block %d: %w", h, apierror.ErrNotFound)
	}
	return b.chain[h], nil
}

// RecentScheduled pretends that every block, and the block that is just becoming final, has run one scheduled message.
func (b *backend) RecentScheduled() (all []api.ScheduledMessage) {
	for h := range b.Latest(context.Background()) + 1 {
		all = append(all, api.ScheduledMessage{Height: h + 1, Timer: uint64(h + 1), Type: "expire"})
	}
	return all
}

func (b *backend) Signers() block.Signers { return block.Signers{First: processorPub()} }

func (b *backend) Latest(context.Context) block.Height {
	b.mu.Lock()
	defer b.mu.Unlock()
	return block.Height(len(b.chain) - 1)
}

func (b *backend) HoldHeight(ctx context.Context) (block.Height, error) { return b.ReadIndex(ctx) }

func (b *backend) ReadIndex(ctx context.Context) (block.Height, error) { return b.Latest(ctx), b.ready }

func (b *backend) ConsistentState(context.Context) (*statemachine.State, error) {
	if b.catchUp != nil {
		return nil, b.catchUp()
	}
	return nil, nil
}

func (b *backend) CheckFork() error {
	if err := b.fork.Load(); err != nil {
		return err
	}
	return nil
}

func (b *backend) Account(ctx context.Context, pub [32]byte, local bool) (api.Account, error) {
	if b.account != nil {
		return b.account(ctx, pub, local)
	}
	return api.Account{Nonce: 5, Height: 2}, nil
}

func (b *backend) ProvenAccount(ctx context.Context, pub [32]byte, local bool) (api.Account, error) {
	a, err := b.Account(ctx, pub, local)
	a.Proof = &api.StateProof{Key: pub[:]}
	return a, err
}

func (b *backend) StateEntry(ctx context.Context, key []byte, local, proof bool) (api.StateEntry, error) {
	if b.state != nil {
		return b.state(ctx, key, local, proof)
	}
	return api.StateEntry{Key: key}, nil
}

func (b *backend) Bridges(context.Context, bool) (api.Bridges, error) { return b.bridges, nil }

func (b *backend) Withdrawals(_ context.Context, bridge string, q api.WithdrawalQuery, _ bool) (api.Withdrawals,
	error,
) {
	if bridge != "eth" {
		return api.Withdrawals{}, apierror.NotFound("no bridge")
	}
	out := api.Withdrawals{Withdrawals: []api.Withdrawal{}}
	for _, w := range b.withdrawals {
		if w.ID > q.After && len(out.Withdrawals) < q.Limit && (q.Tx == nil || *q.Tx == *w.Tx) {
			out.Withdrawals = append(out.Withdrawals, w)
		}
	}
	return out, nil
}

func (b *backend) Payout(ctx context.Context, name string, id block.Hash, local bool) (api.Withdrawal, error) {
	return b.Withdrawal(ctx, name, uint64(id[0]), local)
}

func (b *backend) Withdrawal(_ context.Context, _ string, id uint64, _ bool) (api.Withdrawal, error) {
	for _, w := range b.withdrawals {
		if w.ID == id {
			return w, nil
		}
	}
	return api.Withdrawal{}, apierror.NotFound("no withdrawal")
}

func (b *backend) QueryAt(
	ctx context.Context, path string, args url.Values, at api.ReadAt,
) ([]byte, block.Height, error) {
	response, err := b.query(ctx, path, args, at.Local)
	return response, *cmp.Or(at.Height, new(b.Latest(ctx))), err
}

func (b *backend) DryRun(_ context.Context, tx *block.Tx) (api.DryRun, error) {
	return api.DryRun{DryRun: true, Hash: tx.Hash()}, nil
}

func (b *backend) Describe() statemachine.Description { return statemachine.Describe(chain.Ledger()) }

func (b *backend) Status() api.Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.status
}

func (b *backend) Cluster() api.Cluster { return b.cluster }
func (b *backend) Leaders() api.Leaders { return b.leaders }

func (b *backend) PollCluster(context.Context) api.Cluster { return b.cluster }

func (b *backend) WatchCluster(context.Context) <-chan *api.Cluster {
	b.mu.Lock()
	defer b.mu.Unlock()
	ch := make(chan *api.Cluster)
	b.watchers = append(b.watchers, ch)
	return ch
}

func (b *backend) Ready() error { return b.ready }

func (b *backend) HoldsLease(context.Context) bool { return b.leading }

func (b *backend) Subscribe(ctx context.Context) <-chan api.Event {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := subscriber{make(chan api.Event), ctx} // unbuffered, so a completed send was received
	b.subs = append(b.subs, s)
	b.subscribed <- struct{}{}
	return s.events
}

func (b *backend) Gatherer() prometheus.Gatherer {
	r := prometheus.NewRegistry()
	c := prometheus.NewCounter(prometheus.CounterOpts{Name: "baton_test_total", Help: "From the backend."})
	r.MustRegister(c)
	return r
}

func (b *backend) Reload(ctx context.Context) (adminapi.ReloadResult, error) {
	return b.reload(ctx)
}

func (b *backend) Export(_ context.Context, w io.Writer, from, to block.Height, state bool) error {
	if to > 0 && to < from {
		return &api.Error{Status: 422, Code: api.CodeRejected, Message: "nothing there"}
	}
	if _, err := fmt.Fprintf(w, "%d to %d, state %v", from, to, state); err != nil || to != 13 {
		return err
	}
	if _, err := w.Write(make([]byte, 4<<20)); err != nil {
		return err
	}
	return errors.New("the disk is damaged")
}

func (b *backend) ChangeMember(_ context.Context, req adminapi.MemberRequest) error {
	if req.ID == "stranger" {
		return apierror.Rejected("no such member")
	}
	b.changes = append(b.changes, req)
	return nil
}

func (b *backend) UpgradeStatus(context.Context) (api.Upgrade, error) {
	return api.Upgrade{ChainVersion: "1", Proposal: b.proposal}, nil
}

func (b *backend) RequestUpgrade(_ context.Context, req adminapi.UpgradeRequest) ([]string, error) {
	if req.Version == "1" {
		return nil, apierror.Rejected("the chain runs 1")
	}
	b.proposal = &api.UpgradeProposal{Version: req.Version, Force: req.Force}
	return nil, nil
}

func (b *backend) RehearseUpgrade(_ context.Context, req adminapi.RehearsalRequest) (adminapi.Rehearsal, error) {
	if req.Version == "1" {
		return adminapi.Rehearsal{}, apierror.Rejected("the chain runs 1")
	}
	return adminapi.Rehearsal{Version: req.Version, To: req.Blocks}, nil
}

func (b *backend) CancelUpgrade(context.Context) error {
	b.proposal = nil
	return nil
}

func (b *backend) TransferLeadership(ctx context.Context, to string) error {
	return b.transfer(ctx, to)
}

// serve starts a server on a free port and returns its URL. The server is stopped when the test ends.
func serve(t *testing.T, b *backend, change func(*server.Config)) string {
	t.Helper()
	_, base := start(t, b, change)
	return base
}

func start(t *testing.T, b *backend, change func(*server.Config)) (*server.Server, string) {
	t.Helper()
	cfg := defaultConfig()
	cfg.Listen = "127.0.0.1:0"
	if change != nil {
		change(&cfg)
	}
	s, err := server.New(cfg, b.api(), fakeParser{}, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	if b.bridges.Bridges != nil {
		s.AddRoutes(roles.Routes(b))
	}
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		select {
		case err := <-s.Failed():
			t.Error(err)
		default:
		}
	})
	return s, "http://" + s.Addr().String()
}

// gate makes each submission report on entered and then wait until leave is closed.
func (b *backend) gate() (entered, leave chan struct{}) {
	entered, leave = make(chan struct{}), make(chan struct{})
	b.submit = func(_ context.Context, tx *block.Tx) (api.Receipt, error) {
		entered <- struct{}{}
		<-leave
		return api.Receipt{Hash: tx.Hash()}, nil
	}
	return entered, leave
}

type response struct {
	status int
	header http.Header
	body   string
}

func do(t *testing.T, method, url, body string) response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	return send(t, req)
}

func send(t *testing.T, req *http.Request) response {
	t.Helper()
	tr := &http.Transport{DisableKeepAlives: true, ExpectContinueTimeout: 10 * time.Second}
	resp, err := tr.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	return read(t, resp)
}

// read reads and closes the response body.
func read(t *testing.T, resp *http.Response) response {
	t.Helper()
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response{resp.StatusCode, resp.Header, string(data)}
}

// wantError checks that a is a well-formed error response with the given status and code.
func wantError(t *testing.T, name string, a response, status int, code api.Code) api.ErrorDetail {
	t.Helper()
	var body api.ErrorBody
	if err := json.Unmarshal([]byte(a.body), &body); err != nil {
		t.Fatalf("%s: %d %q: %v", name, a.status, a.body, err)
	}
	if a.status != status || body.Error.Code != code || body.Error.Message == "" {
		t.Errorf("%s: got %d %s, want %d %s", name, a.status, a.body, status, code)
	}
	if a.header.Get("Content-Type") != "application/json" {
		t.Errorf("%s: content type %q", name, a.header.Get("Content-Type"))
	}
	return body.Error
}

func requestOf(t *testing.T, tx *block.Tx) string {
	t.Helper()
	data, err := json.Marshal(api.NewTxRequest(tx))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func (b *backend) BlockEvent(ctx context.Context, h block.Height) (*api.BlockEvent, error) {
	f, err := b.read(ctx, h)
	if err != nil {
		return nil, err
	}
	return api.NewBlockEvent(f.Block), nil
}
