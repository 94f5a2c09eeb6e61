package roles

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
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// Chain is the local node that the roles run on: a processor or a replica.
type Chain interface {
	// Ready returns nil if the node has caught up and is in contact with a leader.
	Ready() error
	// State returns the state after the node's latest final block.
	State() *statemachine.State
	// IsObserver reports whether the node only observes the chain at state st, because its binary contains only later
	// versions. An observer's state advances only with snapshots, so it may be arbitrarily stale
	// (internals/execution.md U4).
	IsObserver(st *statemachine.State) bool
	// CheckExecuted returns nil if the node computed its state at height h by executing the blocks itself, starting
	// from genesis or from a block that its operator trusts.
	CheckExecuted(h block.Height) error
	// PersistChain returns once all blocks that are final on the node are durable on its disk.
	PersistChain() error
	// WaitHeight blocks until the node has a final block at height h or above, and returns the resulting state.
	WaitHeight(ctx context.Context, h block.Height) (*statemachine.State, error)
}

// WithdrawalReader is the subset of reader that a submitter uses.
type WithdrawalReader interface {
	// Withdrawals returns open withdrawals. Those approved by a quorum include their signed contract call.
	Withdrawals(ctx context.Context, bridge string, q api.WithdrawalQuery, local bool) (api.Withdrawals, error)
}

// Sender signs and submits messages with a role's key. Send returns once the transaction is final.
type Sender interface {
	Send(ctx context.Context, messages ...json.RawMessage) (api.Receipt, error)
}

// ContractClient is a client for a bridge's contract on the external chain. Package evm implements it.
type ContractClient interface {
	Events(ctx context.Context, after, start uint64, limit int) ([]ledger.Event, error)
	EventsUntil(ctx context.Context, after, start, end uint64, limit int) ([]ledger.Event, error)
	History(ctx context.Context, id, start uint64) (evm.History, error)
	Holdings(ctx context.Context, tokens []ethsig.Address) (*evm.Holdings, error)
	ArePaid(ctx context.Context, payouts []block.Hash) (map[block.Hash]bool, error)
	Relay(ctx context.Context, payout block.Hash, call []byte) (tx string, err error)
	GuardState(ctx context.Context) (evm.GuardState, error)
	Check(ctx context.Context, b *ledger.Bridge, sets ledger.Sets) error
	Balance(ctx context.Context, token, owner ethsig.Address) (chain.Amount, error)
}

// Link configures how the roles connect to the contract of one bridge.
type Link struct {
	// Name is the name of the bridge in the genesis file.
	Name     string
	External ContractClient
	// Providers, if not nil, is used to create a client that replaces External. The client's chain id and contract
	// address are taken from the chain state, so the bridge does not have to exist yet when the node starts.
	Providers *evm.Config
	// Poll is the interval at which the roles poll the contract for new events.
	Poll time.Duration
	// Rank and ResendAfter stagger the submitters. A submitter waits Rank × ResendAfter before it sends a payment, so
	// that several submitters do not spend gas on the same withdrawal.
	Rank        int
	ResendAfter time.Duration

	counts *counters
}

// Voter holds the key of a role that votes on the chain: a listener or an approver.
type Voter struct {
	Key    *ethkey.PrivateKey
	Sender Sender // must sign with Key
}

// checkMembership returns an error if the voter's address is not in set, the role's current members. A key rotation may
// have removed it.
func (v *Voter) checkMembership(role string, set []ethsig.Address) error {
	if local := v.Key.Address(); !slices.Contains(set, local) {
		return fmt.Errorf("address %s is not a current %s on the chain; check this node's key file", local, role)
	}
	return nil
}

// Config configures [Roles].
type Config struct {
	Chain Chain
	// Withdrawals provides the signed contract calls that a submitter sends.
	Withdrawals WithdrawalReader
	Links       []Link
	// Listener and Approver are nil if the node does not run that role.
	Listener, Approver *Voter
	// Submitter is the external account that pays the gas for payments, or nil if the node is not a submitter.
	Submitter *ethsig.Address
	Logger    zerolog.Logger
}

// Roles runs the bridge roles of a node. Create it with [New], and call Run once.
type Roles struct {
	cfg   Config
	loops []*roleLoop

	mu     sync.Mutex
	oldest map[string]oldestWithdrawal // by bridge
}

// New creates the roles that cfg enables, plus a watcher for each bridge.
func New(cfg Config) *Roles {
	r := &Roles{cfg: cfg, oldest: map[string]oldestWithdrawal{}}
	for i := range cfg.Links {
		cfg.Links[i].counts = &counters{}
		link := new(cfg.Links[i])
		add := func(role string, s stepper) {
			r.loops = append(r.loops, &roleLoop{
				role: role, link: link, chain: cfg.Chain, step: s, checked: isWatcher(s),
				log: cfg.Logger.With().Str("role", role).Str("bridge", link.Name).Logger(),
			})
			link = new(cfg.Links[i]) // each loop needs its own copy, because connect modifies it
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
				link:        link, payer: *cfg.Submitter, maxInFlight: maxPaymentsInFlight,
			})
		}
		add("watcher", &watcher{link: link, log: cfg.Logger.With().Str("bridge", link.Name).Logger()})
	}
	return r
}

// Run runs the roles until ctx is canceled.
func (r *Roles) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, l := range r.loops {
		wg.Go(func() { l.run(ctx) })
	}
	wg.Wait()
}

// problems returns a health problem for each role that has detected a divergence, or has been failing for at least
// [errorDamping].
func (r *Roles) problems(now time.Time) (problems []api.Problem) {
	for _, l := range r.loops {
		l.mu.Lock()
		if l.diverged || l.failing != "" && now.Sub(l.since) >= errorDamping {
			problems = append(problems, health.NewProblem(api.ReasonBridge, "the %s of bridge %s is failing: %.300s",
				l.role, l.link.Name, strings.ReplaceAll(l.failing, "\n", "; ")))
		}
		l.mu.Unlock()
	}
	return problems
}

// stepper is the logic of a role. Each step compares the two chains, performs any outstanding work, and returns what
// to wait for before the next step.
type stepper interface {
	step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (waitCondition, error)
}

// waitCondition describes what a loop waits for before its next step. The wait ends as soon as any of the conditions
// holds. The zero value means no wait.
type waitCondition struct {
	poll   bool   // the link's poll interval has elapsed
	block  bool   // the next block is final
	events uint64 // if not 0, the chain has executed the event with this id
}

// minStepInterval is the minimum interval between state reads, so that a loop does not spin on a busy chain.
const minStepInterval = 20 * time.Millisecond

// errDiverged is returned while the events that the chain has executed differ from the contract's events (PROTOCOL B6,
// B10).
var errDiverged = errors.New(
	"the chain and the contract disagree about the events; payments are suspended until `bridge resolve` succeeds")

// roleLoop runs one role for one bridge.
type roleLoop struct {
	role  string
	link  *Link
	chain Chain
	step  stepper
	log   zerolog.Logger

	checked bool        // ContractClient.Check has passed, or is not required
	client  *evm.Client // created from Link.Providers

	mu       sync.Mutex
	failing  string    // message of the last error, "" after a success
	since    time.Time // when the current run of errors started
	diverged bool
	// logged is the last error that was logged. It is cleared when the role's recovery is logged.
	logged             string
	loggedAt, failedAt time.Time
}

func (l *roleLoop) run(ctx context.Context) {
	defer l.closeClient()
	for ctx.Err() == nil {
		st := l.chain.State()
		if l.shouldIdle() { // the node itself reports why it is not ready
			l.wait(ctx, waitCondition{poll: true}, st.Height())
			continue
		}
		next, err := l.runOnce(ctx, st)
		if ctx.Err() != nil {
			return
		}
		l.recordResult(err)
		if err != nil {
			next = waitCondition{poll: true}
		}
		l.wait(ctx, next, st.Height())
	}
}

// shouldIdle reports whether the role must stay idle because the node is not ready.
func (l *roleLoop) shouldIdle() bool { return !isWatcher(l.step) && l.chain.Ready() != nil }

// stepTimeout limits the duration of a step, so that a step that is stuck waiting for other nodes is reported as an
// error.
const stepTimeout = time.Minute

func (l *roleLoop) runOnce(ctx context.Context, state *statemachine.State) (waitCondition, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	st, err := ledger.Open(state)
	if err != nil {
		return waitCondition{}, err
	}
	b, err := st.Bridge(l.link.Name)
	if err != nil {
		return waitCondition{}, err
	}
	if b == nil {
		return waitCondition{}, fmt.Errorf("the chain has no bridge %q", l.link.Name)
	}
	if err := l.connect(b); err != nil {
		return waitCondition{}, err
	}
	// An observer's stale state lacks the latest withdrawals, so an audit would mistake their payments for a theft.
	// Pauses, held payments and new keys are read from the contract alone, so an observer still reports those.
	if w, ok := l.step.(*watcher); ok && l.chain.IsObserver(state) {
		return waitCondition{poll: true}, w.readGuard(ctx)
	}
	if !l.checked {
		if err := l.link.External.Check(ctx, b, st.Sets(b)); err != nil {
			return waitCondition{}, fmt.Errorf("check the contract: %w", err)
		}
		l.checked = true
	}
	return l.step.step(ctx, b, st)
}

// connect creates the loop's own contract client from Link.Providers, unless it already has one.
func (l *roleLoop) connect(b *ledger.Bridge) (err error) {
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

func (l *roleLoop) closeClient() {
	if l.client != nil {
		l.client.Close()
	}
}

// isWatcher reports whether s is the watcher, which must keep running even if [ContractClient.Check] fails or the node
// is not ready. Either can be a symptom of the attack that the watcher is there to report: a divergence or replaced
// keys make the check fail, and compromised processors can cut the node off.
func isWatcher(s stepper) bool {
	_, ok := s.(*watcher)
	return ok
}

// wait blocks until one of the conditions in next holds, or ctx is canceled.
func (l *roleLoop) wait(ctx context.Context, next waitCondition, height block.Height) {
	if next == (waitCondition{}) {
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
	for wait.Sleep(ctx, minStepInterval) {
		st, err := l.chain.WaitHeight(ctx, height+1)
		if err != nil || next.block { // WaitHeight fails only when ctx is done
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

// errorDamping damps the reporting of role errors. It is the minimum interval between error log lines, how long a role
// must run without errors before we log its recovery, and how long it must fail before it is reported as unhealthy.
const errorDamping = time.Minute

// recordResult records the outcome of a step in the metrics and the log. A repeated error is logged only once, and
// different errors at most once per [errorDamping]. A new divergence is logged immediately.
func (l *roleLoop) recordResult(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wasDiverged := l.diverged
	l.diverged = errors.Is(err, errDiverged)
	if err == nil {
		if l.logged != "" && time.Since(l.failedAt) >= errorDamping {
			l.logged = ""
			l.log.Info().Msg("bridge role recovered")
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
	if l.failing != l.logged && (time.Since(l.loggedAt) >= errorDamping || l.diverged && !wasDiverged) {
		l.logged = l.failing
		l.loggedAt = l.failedAt
		level := zerolog.WarnLevel
		if l.diverged {
			level = zerolog.ErrorLevel
		}
		l.log.WithLevel(level).Err(err).Msg("bridge role failed; retrying")
	}
}

// submitMessage submits one message to the chain. It returns a *rejectedError if the chain rejects the message,
// typically because other voters were faster or the state has changed.
func submitMessage(ctx context.Context, s Sender, message any) error {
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

// isRedundant reports whether the chain rejected a message only because it contained no new votes or approvals.
func isRedundant(err error) bool {
	rejected, ok := errors.AsType[*rejectedError](err)
	return ok && rejected.cause.Message == nothingNew
}

// nothingNew is the error message with which package ledger rejects a message that contains no new votes or approvals.
const nothingNew = "nothing new"
