package bridge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/wait"
)

// Chain is the node in this process: a processor or a replica.
type Chain interface {
	// Ready returns nil if the node has caught up and is in contact with a leader.
	Ready() error
	// State returns the state after the newest final block of the node.
	State() *chain.State
	// CheckExecuted returns nil if the node has computed its state of this height itself, from genesis or from a block
	// that its operator trusts.
	CheckExecuted(h block.Height) error
	// WaitHeight returns the state when the node has a final block of this height or above.
	WaitHeight(ctx context.Context, h block.Height) (*chain.State, error)
}

// WithdrawalReader is the [Reader] of the node.
type WithdrawalReader interface {
	// Withdrawals returns open withdrawals. Ready withdrawals have the signed call for the contract.
	Withdrawals(ctx context.Context, bridge string, q api.WithdrawalQuery, local bool) (api.Withdrawals, error)
}

// Sender signs messages with the key of a role, and returns when their transaction is final.
type Sender interface {
	Send(ctx context.Context, messages ...json.RawMessage) (api.Receipt, error)
}

// External is the contract of a bridge. Package evm implements it.
type External interface {
	Events(ctx context.Context, after, start uint64, limit int) ([]ledger.Event, error)
	EventsUntil(ctx context.Context, after, start, end uint64, limit int) ([]ledger.Event, error)
	History(ctx context.Context, id, start uint64) (evm.History, error)
	Holdings(ctx context.Context, tokens []ethsig.Address) (*evm.Holdings, error)
	PaidAll(ctx context.Context, ids []uint64) (map[uint64]bool, error)
	Relay(ctx context.Context, id uint64, call []byte) (tx string, err error)
	GuardState(ctx context.Context) (evm.GuardState, error)
	Check(ctx context.Context, b *ledger.Bridge, sets ledger.Sets) error
	Balance(ctx context.Context, token, owner ethsig.Address) (chain.Amount, error)
}

// Link is the way to the contract of one bridge.
type Link struct {
	// Name is the name of the bridge in the genesis file.
	Name     string
	External External
	// Providers replaces External if it is not nil. Then the chain id and the contract are those of the state, so the
	// bridge need not exist yet.
	Providers *evm.Config
	// Poll is the time between two questions for new events.
	Poll time.Duration
	// Rank and Patience delay a submitter: it sends a payment after Rank times Patience, so that several do not pay for
	// the same gas.
	Rank     int
	Patience time.Duration

	counts *counts
}

// Voter is a role with a vote on the chain.
type Voter struct {
	Key    *ethsig.PrivateKey
	Sender Sender // with the same key
}

// check returns an error if the chain has no such key in the set of a role. A rotation may have removed it.
func (v *Voter) check(role string, set []ethsig.Address) error {
	if own := v.Key.Address(); !slices.Contains(set, own) {
		return fmt.Errorf("the key of address %s is not that of a present %s of the chain", own, role)
	}
	return nil
}

// Config configures [Roles].
type Config struct {
	Chain Chain
	// Withdrawals gives a submitter the signed calls.
	Withdrawals WithdrawalReader
	Links       []Link
	// Listener and Approver are nil without the role.
	Listener, Approver *Voter
	// Submitter is the account on the external chains that pays for transactions, nil without the role.
	Submitter *ethsig.Address
	Logger    zerolog.Logger
}

// Roles runs the loops of all roles. Make one with New, and call Run once.
type Roles struct {
	cfg   Config
	loops []*loop

	mu     sync.Mutex
	oldest map[string]oldest // by bridge
}

// New returns the roles of cfg.
func New(cfg Config) *Roles {
	r := &Roles{cfg: cfg, oldest: map[string]oldest{}}
	for i := range cfg.Links {
		cfg.Links[i].counts = &counts{}
		link := new(cfg.Links[i])
		add := func(role string, s stepper) {
			r.loops = append(r.loops, &loop{
				role: role, link: link, chain: cfg.Chain, step: s, checked: raisesAlarms(s),
				log: cfg.Logger.With().Str("role", role).Str("bridge", link.Name).Logger(),
			})
			link = new(cfg.Links[i]) // each loop has its own, see connect
		}
		if v := cfg.Listener; v != nil {
			add("listener", &listener{link: link, voter: v})
		}
		if v := cfg.Approver; v != nil {
			add("approver", &approver{link: link, chain: cfg.Chain, voter: v})
		}
		if cfg.Submitter != nil {
			add("submitter", &submitter{
				withdrawals: r.cfg.Withdrawals,
				link:        link, payer: *cfg.Submitter, maxInFlight: paymentsInFlight,
			})
		}
		add("watcher", &watcher{link: link, log: cfg.Logger.With().Str("bridge", link.Name).Logger()})
	}
	return r
}

// Run runs the roles until ctx ends.
func (r *Roles) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, l := range r.loops {
		wg.Go(func() { l.run(ctx) })
	}
	wg.Wait()
}

// problems returns the roles that have not worked for some time, and those that see a divergence.
func (r *Roles) problems(now time.Time) (problems []api.Problem) {
	for _, l := range r.loops {
		l.mu.Lock()
		if l.diverged || l.failing != "" && now.Sub(l.since) >= calm {
			problems = append(problems, health.NewProblem(api.ReasonBridge, "the %s of the bridge %s fails: %.300s",
				l.role, l.link.Name, strings.ReplaceAll(l.failing, "\n", "; ")))
		}
		l.mu.Unlock()
	}
	return problems
}

// stepper does the next thing that is missing, if there is one.
type stepper interface {
	step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error)
}

// pause is a wait for more work. It ends as soon as one of its conditions holds. The zero value means at once.
type pause struct {
	poll   bool   // after the link's poll interval
	block  bool   // after the next block
	events uint64 // if not 0, when the chain has executed this event
}

// shortPause bounds how often a loop reads the state of a busy chain.
const shortPause = 20 * time.Millisecond

// ErrDiverged is returned while the two chains do not agree on the events of the contract (PROTOCOL B6, B10).
var ErrDiverged = errors.New(
	"the chain and the contract disagree about the events: nothing is paid until `bridge resolve` has ended that")

// loop runs one role for one bridge.
type loop struct {
	role  string
	link  *Link
	chain Chain
	step  stepper
	log   zerolog.Logger

	checked bool        // the contract is that of the bridge
	client  *evm.Client // made of Link.Providers

	mu       sync.Mutex
	failing  string    // text of the last error, "" after a success
	since    time.Time // of the first error after a success
	diverged bool
	// logged is the error in the log until "works again" follows it.
	logged             string
	loggedAt, failedAt time.Time
}

func (l *loop) run(ctx context.Context) {
	defer l.closeClient()
	for ctx.Err() == nil {
		st := l.chain.State()
		if l.rests() { // the node logs and reports why
			l.wait(ctx, pause{poll: true}, st.Height())
			continue
		}
		next, err := l.once(ctx, st)
		if ctx.Err() != nil {
			return
		}
		l.result(err)
		if err != nil {
			next = pause{poll: true}
		}
		l.wait(ctx, next, st.Height())
	}
}

// rests reports whether the role waits until the node is ready.
func (l *loop) rests() bool { return !raisesAlarms(l.step) && l.chain.Ready() != nil }

// stepTimeout bounds a step, so that one that waits for other nodes is reported.
const stepTimeout = time.Minute

func (l *loop) once(ctx context.Context, state *chain.State) (pause, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	st, err := ledger.Open(state)
	if err != nil {
		return pause{}, err
	}
	b, err := st.Bridge(l.link.Name)
	if err != nil {
		return pause{}, err
	}
	if b == nil {
		return pause{}, fmt.Errorf("the chain has no bridge %q", l.link.Name)
	}
	if err := l.connect(b); err != nil {
		return pause{}, err
	}
	if !l.checked {
		if err := l.link.External.Check(ctx, b, st.Sets(b)); err != nil {
			return pause{}, fmt.Errorf("check the contract: %w", err)
		}
		l.checked = true
	}
	return l.step.step(ctx, b, st)
}

// connect gives the loop its own client of the bridge's contract, once.
func (l *loop) connect(b *ledger.Bridge) (err error) {
	if l.link.Providers == nil || l.client != nil {
		return nil
	}
	cfg := *l.link.Providers
	cfg.ChainID = b.ChainID
	cfg.Contract = b.Contract
	if l.client, err = evm.New(cfg); err == nil {
		l.link.External = l.client
	}
	return err
}

func (l *loop) closeClient() {
	if l.client != nil {
		l.client.Close()
	}
}

// raisesAlarms reports whether a role runs without [External.Check], and on a node that is not ready. A divergence or
// other keys may be the reason why the check fails, and hacked processors can cut the node off.
func raisesAlarms(s stepper) bool {
	_, ok := s.(*watcher)
	return ok
}

// wait returns when there may be more to do.
func (l *loop) wait(ctx context.Context, next pause, height block.Height) {
	if next == (pause{}) {
		return
	}
	if next.poll {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.link.Poll)
		defer cancel()
	}
	if !next.block && next.events == 0 {
		<-ctx.Done()
		return
	}
	for wait.Sleep(ctx, shortPause) {
		st, err := l.chain.WaitHeight(ctx, height+1)
		if err != nil || next.block { // the only errors are those of ctx
			return
		}
		bridges, err := ledger.Open(st)
		if err != nil {
			return // the next step reports the error
		}
		if b, err := bridges.Bridge(l.link.Name); err != nil || b.Events >= next.events {
			return
		}
		height = st.Height()
	}
}

// calm is how long a role must work before the log reports that, and the least time between two lines about errors.
const calm = time.Minute

// result logs an error once, until the role works again or has another error. A new divergence is logged at once.
func (l *loop) result(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wasDiverged := l.diverged
	l.diverged = errors.Is(err, ErrDiverged)
	if err == nil {
		if l.logged != "" && time.Since(l.failedAt) >= calm {
			l.logged = ""
			l.log.Info().Msg("works again")
		}
		l.failing = ""
		return
	}
	if _, refused := errors.AsType[*rejectedError](err); refused {
		l.link.counts.refused.Add(1)
	} else if !l.diverged && !errors.Is(err, ErrShortfall) {
		l.link.counts.failed.Add(1)
	}
	if l.failing == "" {
		l.since = time.Now()
	}
	l.failing = err.Error()
	l.failedAt = time.Now()
	if l.failing != l.logged && (time.Since(l.loggedAt) >= calm || l.diverged && !wasDiverged) {
		l.logged = l.failing
		l.loggedAt = l.failedAt
		level := zerolog.WarnLevel
		if l.diverged {
			level = zerolog.ErrorLevel
		}
		l.log.WithLevel(level).Err(err).Msg("failed: trying again")
	}
}

// send sends one message. It returns a *rejectedError when the chain rejects the message: others have been faster, or
// the state has changed.
func send(ctx context.Context, s Sender, message any) error {
	text, err := json.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	_, err = s.Send(ctx, text)
	if refused, ok := errors.AsType[*api.Error](err); ok && refused.Code == api.CodeRejected {
		return &rejectedError{refused}
	}
	return err
}

// rejectedError is returned for a message that the chain has rejected.
type rejectedError struct{ cause *api.Error }

func (e *rejectedError) Error() string { return "the chain rejected the message: " + e.cause.Message }

// redundant reports whether err means that the chain has everything that the message contained.
func redundant(err error) bool {
	rejected, ok := errors.AsType[*rejectedError](err)
	return ok && rejected.cause.Message == nothingNew
}

// nothingNew is the text with which the chain rejects a message without new votes.
const nothingNew = "nothing new"
