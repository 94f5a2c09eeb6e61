package bridge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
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
	// ConsistentState returns a state that includes everything that was final on any node before the call.
	ConsistentState(ctx context.Context) (*chain.State, error)
	// Withdrawals returns open withdrawals. Ready withdrawals have the signed call for the contract.
	Withdrawals(ctx context.Context, bridge string, q wire.WithdrawalQuery, local bool) (wire.Withdrawals, error)
}

// Sender signs messages with the key of a role, and returns when their transaction is final.
type Sender interface {
	Send(ctx context.Context, messages ...json.RawMessage) (wire.Receipt, error)
}

// External is the contract of a bridge. Package evm implements it.
type External interface {
	Events(ctx context.Context, after, at uint64, limit int) ([]chain.BridgeEvent, error)
	History(ctx context.Context, id, at uint64) ([32]byte, error)
	PaidAll(ctx context.Context, ids []uint64) (map[uint64]bool, error)
	Relay(ctx context.Context, id uint64, call []byte) (tx string, err error)
	Configure(ctx context.Context, o *chain.ConfigureOrder) (tx string, err error)
	Version(ctx context.Context) (uint64, error)
	Check(ctx context.Context, b *chain.Bridge, sets chain.BridgeSets) error
	Balance(ctx context.Context, token, owner ethsig.Address) (chain.Amount, error)
}

// Link is the way to the contract of one bridge.
type Link struct {
	// Name is the name of the bridge in the genesis file.
	Name     string
	External External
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
	Links []Link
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
		link := &cfg.Links[i]
		link.counts = &counts{}
		add := func(role string, s stepper) {
			r.loops = append(r.loops, &loop{
				role: role, link: link, chain: cfg.Chain, step: s,
				log: cfg.Logger.With().Str("role", role).Str("bridge", link.Name).Logger(),
			})
		}
		if v := cfg.Listener; v != nil {
			add("listener", &listener{link: link, chain: cfg.Chain, voter: v})
		}
		if v := cfg.Approver; v != nil {
			add("approver", &approver{link: link, links: cfg.Links, chain: cfg.Chain, voter: v})
		}
		if cfg.Submitter != nil {
			add("submitter", &submitter{link: link, chain: cfg.Chain, payer: *cfg.Submitter, inStep: paymentsInStep})
		}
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

// stepper does the next thing that is missing, if there is one.
type stepper interface {
	step(ctx context.Context, b *chain.Bridge, st *chain.State) (pause, error)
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
	"the chain and the contract disagree about the events: nothing is attested or approved until an operator decides")

// loop runs one role for one bridge.
type loop struct {
	role  string
	link  *Link
	chain Chain
	step  stepper
	log   zerolog.Logger

	checked bool // the contract is that of the bridge

	mu       sync.Mutex
	failing  string // text of the last error, "" after a success
	diverged bool
}

func (l *loop) run(ctx context.Context) {
	for ctx.Err() == nil {
		st := l.chain.State()
		if l.chain.Ready() != nil { // the node logs and reports why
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

// stepTimeout bounds a step, so that one that waits for other nodes is reported.
const stepTimeout = time.Minute

func (l *loop) once(ctx context.Context, st *chain.State) (pause, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	b, err := st.Bridge(l.link.Name)
	if err != nil {
		return pause{}, err
	}
	if b == nil {
		return pause{}, fmt.Errorf("the chain has no bridge %q", l.link.Name)
	}
	if !l.checked && b.Version == st.BridgeVersion() { // otherwise the contract waits for new keys
		sets, err := st.BridgeSets(b.Name)
		if err == nil {
			err = l.link.External.Check(ctx, b, sets)
		}
		if err != nil {
			return pause{}, fmt.Errorf("check the contract: %w", err)
		}
		l.checked = true
	}
	return l.step.step(ctx, b, st)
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
	for {
		select {
		case <-time.After(shortPause):
		case <-ctx.Done():
			return
		}
		st, err := l.chain.WaitHeight(ctx, height+1)
		if err != nil || next.block { // the only errors are those of ctx
			return
		}
		if b, err := st.Bridge(l.link.Name); err != nil || b.Events >= next.events {
			return // the next step reports the error
		}
		height = st.Height()
	}
}

// result logs an error once, until the role works again or has another error.
func (l *loop) result(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.diverged = errors.Is(err, ErrDiverged)
	if err == nil {
		if l.failing != "" {
			l.log.Info().Msg("works again")
		}
		l.failing = ""
		return
	}
	if _, refused := errors.AsType[*rejectedError](err); refused {
		l.link.counts.refused.Add(1)
	} else if !l.diverged {
		l.link.counts.failed.Add(1)
	}
	if text := err.Error(); text != l.failing {
		l.failing = text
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
	if refused, ok := errors.AsType[*wire.Error](err); ok && refused.Code == wire.CodeRejected {
		return &rejectedError{refused}
	}
	return err
}

// rejectedError is returned for a message that the chain has rejected.
type rejectedError struct{ cause *wire.Error }

func (e *rejectedError) Error() string { return "the chain rejected the message: " + e.cause.Message }

// redundant reports whether err means that the chain has everything that the message contained.
func redundant(err error) bool {
	rejected, ok := errors.AsType[*rejectedError](err)
	return ok && rejected.cause.Message == nothingNew
}

// nothingNew is the text with which the chain rejects a message without new votes.
const nothingNew = "nothing new"
