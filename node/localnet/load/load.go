package load

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// Config describes the traffic.
type Config struct {
	Groups  int
	Members int // accounts in each group
	Readers int // readers in each group
	Bursts  int // extra accounts for Burst and SendBatch, in their own group: 0, or at least 2
	// Rate is the total number of operations per second that the clients attempt. A rate of 0 is for benchmarks: the
	// clients never pause, use the default timeouts, and send no out-of-order or duplicate payments.
	Rate float64
	// DefaultTimeouts makes the clients use the default timeouts regardless of Rate, so that they wait as long as real
	// users would.
	DefaultTimeouts bool
	Seed            uint64
	// Balance is each account's genesis balance. It defaults to StartBalance.
	Balance uint64
	// Nondeterministic allows the leader to reject a valid payment because executing it twice gave different results.
	// Set it for a deliberately non-deterministic application.
	Nondeterministic bool
	// Token is the clients' bearer token, for nodes with api.auth.
	Token string
}

// StartBalance is the balance of every account at genesis.
const StartBalance = 1_000_000

// maxAmount is the largest amount of one payment. It is small, so that no account runs out of money during a run.
const maxAmount = 5

// Kind is the kind of an operation.
type Kind uint8

// The kinds of operations.
const (
	Transfer Kind = iota + 1
	Read
)

// Outcome is the outcome of an operation.
type Outcome uint8

// The possible outcomes. An operation that never gets a response remains Unknown.
const (
	Unknown Outcome = iota
	Done
	// Rejected means that the transaction was not executed. It never will be, unless it is submitted again.
	Rejected
)

// Op is one operation of one client.
type Op struct {
	Client  int
	Group   int
	Kind    Kind
	Account int // payer, or the account that is read
	To      int // payee
	Amount  uint64
	Nonce   uint64
	Hash    block.Hash
	Call    time.Duration // since the start of the load
	Return  time.Duration
	// Resent is set for a payment that was first submitted out of nonce order, at Call. It is the time at which the
	// client resubmitted the payment in its proper turn. It is 0 for all other operations.
	Resent  time.Duration
	Tries   int
	Outcome Outcome
	Receipt client.Receipt
	// Attempts lists the requests of a payment that took longer than LongWait. It is nil for all other operations.
	Attempts []Attempt
	// Results of a read.
	GotNonce   uint64
	GotBalance uint64
	GotHeight  uint64
}

// Sent returns the time at which the client started waiting for the response that arrived at Return. Latencies are
// measured from this time.
func (op *Op) Sent() time.Duration { return max(op.Call, op.Resent) }

// Account is an account that the load's clients use.
type Account struct {
	Key   ed25519.PrivateKey
	Pub   string // hex
	Group int
}

// Load generates the traffic and records its history. Create it with [New], and then call Start.
type Load struct {
	cfg       Config
	chainID   string
	urls      []string
	Accounts  []Account
	StartedAt time.Time

	http    *http.Client
	chain   atomic.Pointer[client.Chain] // nil until a client has read block 0
	stop    chan struct{}
	once    sync.Once
	writers sync.WaitGroup
	readers sync.WaitGroup
	acks    atomic.Int64
	pruning atomic.Bool // see ExpectPruning

	mu         sync.Mutex
	ops        []Op
	batchOps   []Op
	ackAt      []time.Duration // times of acknowledgements
	violations []string
	idle       []*burstAccount
}

// New returns a load with accounts derived from the seed. The chain's genesis must give those accounts the balances
// that Fund returns.
func New(s Config) *Load {
	s.Balance = cmp.Or(s.Balance, StartBalance)
	l := &Load{cfg: s, stop: make(chan struct{})}
	for i := range s.Groups*s.Members + s.Bursts {
		var seed [16]byte
		binary.BigEndian.PutUint64(seed[:8], s.Seed)
		binary.BigEndian.PutUint64(seed[8:], uint64(i))
		sum := sha256.Sum256(append([]byte("baton/chaos/account\n"), seed[:]...))
		key := ed25519.NewKeyFromSeed(sum[:])
		l.Accounts = append(l.Accounts, Account{
			Key: key, Pub: hex.EncodeToString(key.Public().(ed25519.PublicKey)), Group: i / s.Members,
		})
	}
	l.UseHTTP(&http.Client{
		Transport: &http.Transport{
			DialContext:         (&net.Dialer{Timeout: time.Second}).DialContext,
			MaxIdleConnsPerHost: 256, IdleConnTimeout: 10 * time.Second,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	})
	return l
}

// UseHTTP sets the HTTP client used for all requests. It must be called before Start.
func (l *Load) UseHTTP(c *http.Client) { l.http = recording(c) }

// Fund returns the genesis balance of each account, keyed by hex-encoded public key.
func (l *Load) Fund() map[string]uint64 {
	fund := map[string]uint64{}
	for _, a := range l.Accounts {
		fund[a.Pub] = l.cfg.Balance
	}
	return fund
}

// Start starts all clients. They run until Finish is called.
func (l *Load) Start(ctx context.Context, chainID string, urls []string) error {
	l.chainID = chainID
	l.urls = urls
	l.StartedAt = time.Now()
	s := l.cfg
	clients := s.Groups * (s.Members + s.Readers)
	var interval time.Duration
	if s.Rate > 0 {
		interval = time.Duration(float64(clients) / s.Rate * float64(time.Second))
	}
	for i := range s.Bursts {
		l.idle = append(l.idle, &burstAccount{l: l, ctx: ctx, account: s.Groups*s.Members + i})
	}
	for i := range s.Groups * s.Members {
		cl, err := l.client(i)
		if err != nil {
			return err
		}
		l.writers.Go(func() { l.write(ctx, i, cl, interval) })
	}
	for r := range s.Groups * s.Readers {
		cl, err := client.New([]string{urls[r%len(urls)]}, l.options())
		if err != nil {
			return err
		}
		l.readers.Go(func() { l.read(ctx, len(l.Accounts)+r, r/s.Readers, cl, interval) })
	}
	return nil
}

// client returns a client that can use all nodes, and tries node i first.
func (l *Load) client(i int) (*client.Client, error) {
	k := i % len(l.urls)
	return client.New(append(append([]string(nil), l.urls[k:]...), l.urls[:k]...), l.options())
}

func (l *Load) options() client.Options {
	if l.cfg.Rate == 0 || l.cfg.DefaultTimeouts {
		return client.Options{HTTP: l.http, Token: l.cfg.Token, Chain: client.Chain{ID: l.chainID}}
	}
	return client.Options{
		HTTP: l.http, Token: l.cfg.Token, Chain: client.Chain{ID: l.chainID}, Hedge: 700 * time.Millisecond,
		AttemptTimeout: 10 * time.Second,
		BackoffMin:     20 * time.Millisecond, BackoffMax: 500 * time.Millisecond,
	}
}

// Finish stops the clients from starting new operations, and waits until the operations in flight complete or ctx is
// done.
func (l *Load) Finish(ctx context.Context) {
	l.once.Do(func() { close(l.stop) })
	done := make(chan struct{})
	go func() {
		l.readers.Wait()
		l.writers.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
	l.http.CloseIdleConnections()
}

// Acks returns the number of acknowledged payments.
func (l *Load) Acks() int64 { return l.acks.Load() }

// Ops returns the history so far, in the order in which the operations ended.
func (l *Load) Ops() []Op {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]Op(nil), l.ops...)
}

// Violations describes the responses received so far that a correct cluster would never give.
func (l *Load) Violations() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]string(nil), l.violations...)
}

func (l *Load) record(op Op) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ops = append(l.ops, op)
	if op.Kind == Transfer && op.Outcome == Done {
		l.ackAt = append(l.ackAt, op.Return)
		l.acks.Add(1)
	}
}

func (l *Load) reportViolation(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.violations) < 50 {
		l.violations = append(l.violations, fmt.Sprintf(format, args...))
	}
}

func (l *Load) now() time.Duration { return time.Since(l.StartedAt) }

// pause sleeps for a random time with the given mean. It returns false if the load is stopped first.
func (l *Load) pause(ctx context.Context, rng *rand.Rand, mean time.Duration) bool {
	timer := time.NewTimer(min(time.Duration(rng.ExpFloat64()*float64(mean)), 5*mean))
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.stop:
		return false
	case <-ctx.Done():
		return false
	}
}

// write sends the payments of one account.
func (l *Load) write(ctx context.Context, account int, cl *client.Client, interval time.Duration) {
	rng := rand.New(rand.NewPCG(l.cfg.Seed, uint64(1000+account)))
	group := l.Accounts[account].Group
	nonce := uint64(0)
	chain, err := cl.Chain(ctx)
	if err != nil {
		if ctx.Err() == nil {
			l.reportViolation("get the chain ID: %v", err)
		}
		return
	}
	l.chain.Store(&chain)
	var early *Op // a payment that was submitted ahead of its turn, or nil
	defer func() {
		if early != nil && early.Outcome == Unknown {
			early.Return = l.now()
			l.record(*early)
		}
	}()
	for l.pause(ctx, rng, interval) {
		to := group*l.cfg.Members + (account%l.cfg.Members+1+rng.IntN(l.cfg.Members-1))%l.cfg.Members
		op := Op{
			Client: account, Group: group, Kind: Transfer, Account: account, To: to, Amount: 1 + rng.Uint64N(maxAmount),
			Nonce: nonce,
		}
		if interval > 0 && early == nil && rng.IntN(30) == 0 {
			next := op
			next.Nonce++
			early = l.payEarly(ctx, rng.IntN(len(l.urls)), chain, next)
		}
		overspend := rng.IntN(50) == 0
		if early != nil && early.Nonce == nonce {
			// It is now the early payment's turn. If its outcome is unknown, we must resend exactly the same bytes.
			if open := early.Outcome == Unknown; open || rng.IntN(2) == 0 {
				op.To = early.To
				op.Amount = early.Amount
				if open {
					op.Call = early.Call
				}
			}
			early = nil
			overspend = false
		}
		if overspend { // Pay more than the whole group owns, which must be rejected in any state.
			op.Amount = l.cfg.Balance*uint64(l.cfg.Members) + 1
		}
		duplicate := interval > 0 && rng.IntN(20) == 0
		if !l.pay(ctx, cl, chain, &op, duplicate) {
			return
		}
		if overspend && op.Outcome == Done {
			l.reportViolation("I16: account %d paid %d, which is more than exists in its group", account, op.Amount)
		}
		if !overspend && op.Outcome == Rejected {
			return // pay has reported the violation; the next nonce is unknown
		}
		if op.Outcome != Rejected {
			nonce++
		}
	}
}

// retryInterval is the timeout of one Submit call. The history counts each call as a try.
const retryInterval = 15 * time.Second

// pay sends a payment until its outcome is known. It returns false if ctx ends first, or if a rejection leaves the
// outcome open. If duplicate is set, it also sends the payment through another node.
func (l *Load) pay(ctx context.Context, cl *client.Client, chain client.Chain, op *Op, duplicate bool) bool {
	from := l.Accounts[op.Account]
	to := l.Accounts[op.To]
	tx, err := client.BuildTransfer(chain, from.Key, op.Nonce, client.Transfer{
		To: to.Key.Public().(ed25519.PublicKey), Amount: strconv.FormatUint(op.Amount, 10),
	})
	if err != nil {
		l.reportViolation("build a payment: %v", err)
		return false
	}
	if op.Hash = tx.Hash(); op.Call == 0 {
		op.Call = l.now()
	} else {
		op.Resent = l.now()
	}
	var copyReceipt chan client.Receipt
	if duplicate {
		copyReceipt = make(chan client.Receipt, 1)
		go l.submitCopy(ctx, op.Account, tx, copyReceipt)
	}
	ctx, attempts := l.logAttempts(ctx)
	earlyIsOpen := op.Resent != 0
	for {
		op.Tries++
		try, cancel := context.WithTimeout(ctx, retryInterval)
		receipt, err := cl.Submit(try, tx)
		cancel()
		var response *client.APIError
		switch {
		case err == nil:
			attempts.finish(op)
			op.Outcome = Done
			op.Receipt = receipt
			l.record(*op)
			if copyReceipt != nil {
				if otherReceipt := <-copyReceipt; otherReceipt != (client.Receipt{}) && otherReceipt != receipt {
					l.reportViolation("I16: transaction %s has two receipts: %+v and %+v", op.Hash, receipt,
						otherReceipt)
				}
			}
			return true
		case isTimeout(err):
		case earlyIsOpen && isNonceTooHigh(err, op.Nonce):
			// A node may still have held the early submission, and returned its rejection (internals/transactions.md
			// T3). Try again.
			earlyIsOpen = false
		case l.expired(err): // The nonce has been used, but we can no longer learn the payment's position.
			attempts.finish(op)
			l.record(*op)
			return true
		case errors.As(err, &response):
			attempts.finish(op)
			nondeterministic := l.rejectedAsNondeterministic(op, response)
			resubmitted := errors.Is(err, client.ErrEarlierAttempt) || duplicate || op.Tries > 1 || op.Resent != 0
			if nondeterministic && resubmitted {
				// The rejection covers only one of several submissions, and the next leader may execute another
				// (internals/transactions.md T3). The outcome therefore stays unknown.
				l.record(*op)
				return false
			}
			op.Outcome = Rejected
			l.record(*op)
			if response.Code != api.CodeRejected {
				l.reportViolation(
					"I16: transaction %s with nonce %d of account %d is rejected, although all earlier ones were "+
						"acknowledged: %v",
					op.Hash, op.Nonce, op.Account, err)
			} else if op.Amount <= maxAmount && !nondeterministic {
				l.reportViolation("I16: payment %s of %d is rejected, although account %d has enough money: %v",
					op.Hash, op.Amount, op.Account, err)
			}
			return true
		default:
			l.reportViolation("payment %s: %v", op.Hash, err)
			return false
		}
		if ctx.Err() != nil {
			attempts.finish(op)
			l.record(*op)
			return false
		}
	}
}

// rejectedAsNondeterministic reports whether a leader rejected an affordable payment as non-deterministic, and was
// allowed to. Unlike a lack of funds, this reason is local to that leader.
func (l *Load) rejectedAsNondeterministic(op *Op, response *client.APIError) bool {
	return l.cfg.Nondeterministic && op.Amount <= maxAmount && response.Code == api.CodeRejected &&
		strings.Contains(response.Message, "determin")
}

// isTimeout reports whether err means that a call ended without a definite response.
func isTimeout(err error) bool {
	return errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrUnavailable)
}

// isNonceTooHigh reports whether err rejects the nonce because an earlier nonce has not been used yet.
func isNonceTooHigh(err error, nonce uint64) bool {
	response, ok := errors.AsType[*client.APIError](err)
	return ok && response.ExpectedNonce != nil && *response.ExpectedNonce < nonce
}

// payEarly submits a payment whose nonce is one too high to a single node. The node should reject it, and the payment
// must then never execute unless it is resubmitted. payEarly returns the operation if it was rejected or its outcome
// is unknown, and nil otherwise.
func (l *Load) payEarly(ctx context.Context, node int, chain client.Chain, op Op) *Op {
	cl, err := client.New(l.urls[node:node+1], l.options())
	if err != nil {
		l.reportViolation("client of one node: %v", err)
		return nil
	}
	from := l.Accounts[op.Account]
	to := l.Accounts[op.To]
	tx, err := client.BuildTransfer(chain, from.Key, op.Nonce, client.Transfer{
		To: to.Key.Public().(ed25519.PublicKey), Amount: strconv.FormatUint(op.Amount, 10),
	})
	if err != nil {
		l.reportViolation("build a payment: %v", err)
		return nil
	}
	op.Hash = tx.Hash()
	op.Call = l.now()
	op.Tries = 1
	ctx, cancel := context.WithTimeout(ctx, retryInterval/3) // the node may be unreachable
	defer cancel()
	_, err = cl.Submit(ctx, tx)
	op.Return = l.now()
	switch {
	case err == nil:
		l.reportViolation(
			"I16: transaction %s with nonce %d of account %d is executed before the one with the nonce below", op.Hash,
			op.Nonce, op.Account)
		return nil
	case errors.Is(err, client.ErrUnavailable):
		return nil // no node received it
	case client.IsCode(err, api.CodeBadNonce) && !errors.Is(err, client.ErrEarlierAttempt):
		op.Outcome = Rejected
		l.record(op)
	}
	return &op
}

// submitCopy submits a duplicate of tx through another node, concurrently with the original. It sends the receipt to
// out, or an empty receipt on failure.
func (l *Load) submitCopy(ctx context.Context, account int, tx *block.Tx, out chan<- client.Receipt) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var receipt client.Receipt
	if cl, err := l.client(account + 1); err == nil {
		if r, err := cl.Submit(ctx, tx); err == nil {
			receipt = r
		}
	}
	out <- receipt
}

// readTimeout is the timeout of one read.
const readTimeout = 3 * time.Second

// read reads random accounts of a group through one node.
func (l *Load) read(ctx context.Context, id, group int, cl *client.Client, interval time.Duration) {
	rng := rand.New(rand.NewPCG(l.cfg.Seed, uint64(1000+id)))
	for l.pause(ctx, rng, interval) {
		account := group*l.cfg.Members + rng.IntN(l.cfg.Members)
		op := Op{Client: id, Group: group, Kind: Read, Account: account, Tries: 1, Call: l.now()}
		try, cancel := context.WithTimeout(ctx, readTimeout)
		acc, err := cl.Account(try, l.Accounts[account].Key.Public().(ed25519.PublicKey))
		cancel()
		if err != nil {
			continue // a failed read has no result to check
		}
		op.Return = l.now()
		balance, err := strconv.ParseUint(acc.Balances[client.NativeAsset], 10, 64)
		if err != nil && acc.Balances[client.NativeAsset] != "" {
			l.reportViolation("I16: account %s has the balance %q", acc.PublicKey, acc.Balances[client.NativeAsset])
			continue
		}
		op.Outcome = Done
		op.GotNonce = acc.Nonce
		op.GotBalance = balance
		op.GotHeight = uint64(acc.Height)
		l.record(op)
	}
}
