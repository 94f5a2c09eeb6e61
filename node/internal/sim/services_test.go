package sim

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

type orderState string

const (
	orderOpen     orderState = "open"
	orderPaid     orderState = "paid"
	orderRejected orderState = "rejected"
	orderGone     orderState = "gone"      // the outcome is unknown because of receipt_gone
	orderLost     orderState = "abandoned" // a service without a hook crashed and lost the transaction
)

// order is a payment that must be made at most once. For services with a hook, it is a row in their shared database.
type order struct {
	id         int
	message    json.RawMessage
	affordable bool // the account can always cover the amount

	// senderRun.mu guards these fields.
	state orderState
	tx    *block.Tx // the latest transaction
}

// service pays orders from one account with a [client.Sender].
type service struct {
	run     *senderRun
	key     ed25519.PrivateKey
	hooked  bool
	process atomic.Pointer[serviceProcess]
}

// serviceProcess is the in-memory state of a service, which a crash destroys.
type serviceProcess struct {
	ctx    context.Context
	kill   context.CancelFunc
	sender *client.Sender
}

func (s *service) start() {
	c := s.run.c
	urls := c.urls()
	first := s.run.random.int64N(int64(len(urls)))
	cl := s.run.newClient(append(urls[first:], urls[:first]...), &http.Client{Transport: s.run})
	c.breakRules(cl)
	ctx, kill := context.WithCancel(s.run.ctx)
	s.process.Store(&serviceProcess{ctx: ctx, kill: kill, sender: cl.NewSender(s.key)})
}

// work sends or resumes an order until it is no longer open. Two services with a hook may work on the same order.
func (s *service) work(o *order) {
	r := s.run
	for ; r.ctx.Err() == nil; <-time.After(r.upTo(400 * time.Millisecond)) {
		r.mu.Lock()
		state, tx := o.state, o.tx
		r.mu.Unlock()
		if state != orderOpen {
			return
		}
		if p := s.process.Load(); p.ctx.Err() == nil {
			s.call(p, o, tx)
		}
	}
}

var (
	errOrderChanged = errors.New("the order has changed")
	errDatabase     = errors.New("the connection to the database was lost")
)

// call makes one call of the sender, and records its result. tx is the transaction to resume, or nil.
func (s *service) call(p *serviceProcess, o *order, tx *block.Tx) {
	r, sender, resumed := s.run, p.sender, tx != nil
	if s.hooked {
		sender = sender.WithHook(func(_ context.Context, previous, next *block.Tx) error {
			err := r.store(o, previous, next)
			if err == nil {
				tx = next
			}
			return err
		})
	}
	timeout := recoveryLimit
	if !r.calm.Load() {
		timeout = 100*time.Millisecond + r.upTo(10*time.Second)
	}
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	var receipt client.Receipt
	var err error
	if !resumed {
		receipt, err = sender.Send(ctx, o.message)
	} else {
		r.count("resumes")
		receipt, err = sender.Resume(ctx, tx)
	}
	r.c.logf("order %d: receipt %+v, error %v", o.id, receipt, err)

	state := orderOpen
	unknown, _ := errors.AsType[*client.UnknownOutcomeError](err)
	switch {
	case err == nil:
		state = orderPaid
		if !s.hooked {
			tx = r.sentTx(receipt.Hash.String())
		}
		r.gotReceipt(o, tx, receipt)
	case errors.Is(err, client.ErrRejected):
		state = orderRejected
		if !s.hooked {
			tx = r.sentTx(err.Error())
		}
		badNonce := !s.hooked && client.IsCode(err, api.CodeBadNonce)
		if tx == nil || errors.Is(err, client.ErrEarlierAttempt) || o.affordable && (!badNonce || !resumed) {
			r.c.reportProblem("T7: order %d got an unfounded rejection: %v", o.id, err)
			break
		}
		if client.IsCode(err, api.CodeMalformed) {
			r.count("malformed")
		}
		r.gotRejection(tx, badNonce && !resumed)
		if badNonce && resumed { // Without a hook, Resume leaves it to the caller to send the order again.
			state, tx = orderOpen, nil
		}
	case unknown != nil:
		tx = unknown.Tx
		if client.IsCode(unknown.Reason, api.CodeReceiptGone) {
			state = orderGone
		} else if !s.hooked && p.ctx.Err() != nil {
			state = orderLost
		} else if strings.Contains(unknown.Reason.Error(), "was refused") {
			r.count("refused no-ops")
		}
	case !errors.Is(err, client.ErrUnavailable) && !errors.Is(err, errOrderChanged) && !errors.Is(err, errDatabase):
		r.c.reportProblem("T7: order %d: unexpected error: %v", o.id, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !s.hooked || p.ctx.Err() == nil && o.holds(tx) {
		o.state, o.tx = state, tx
	}
}

// holds reports whether the order is still open, with tx as its latest transaction. Every database write is
// conditional on this.
func (o *order) holds(tx *block.Tx) bool { return o.state == orderOpen && o.tx == tx }

// store implements the hook as a compare-and-swap on the order's row. It sometimes reports a failure even though the
// write was committed.
func (r *senderRun) store(o *order, previous, next *block.Tx) error {
	<-time.After(r.upTo(5 * time.Millisecond))
	r.mu.Lock()
	defer r.mu.Unlock()
	if !o.holds(previous) {
		return errOrderChanged
	}
	o.tx = next
	if previous != nil {
		r.counts["re-signings"]++
	}
	if r.faultStrikes() {
		return errDatabase
	}
	return nil
}

var errConnectionLost = errors.New("the connection was lost")

// RoundTrip implements the services' unreliable network. It records every transaction, drops some responses, and
// delivers some requests only after the client has seen them fail.
func (r *senderRun) RoundTrip(req *http.Request) (*http.Response, error) {
	network := r.c.http.Transport
	if req.Method != http.MethodPost {
		return network.RoundTrip(req)
	}
	body, err := io.ReadAll(req.Body)
	if err = errors.Join(err, req.Body.Close(), r.record(body)); err != nil {
		r.c.reportProblem("read a request: %v", err)
		return nil, err
	}
	deliver := func(ctx context.Context) (*http.Response, error) {
		clone := req.Clone(ctx)
		clone.Body = io.NopCloser(bytes.NewReader(body))
		return network.RoundTrip(clone)
	}
	switch {
	case r.dropNext.Swap(false):
	case r.faultStrikes():
		r.c.after(r.upTo(3*time.Second), func() { //nolint:contextcheck // a late request outlives its caller
			ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
			defer cancel()
			if resp, err := deliver(ctx); err == nil {
				r.count("late requests")
				_ = resp.Body.Close()
			}
		})
	case r.faultStrikes():
		if resp, err := deliver(req.Context()); err == nil {
			_ = resp.Body.Close()
			if r.c.plan.Retention > 0 { // give the nodes time to prune the receipt before the client asks again
				<-time.After(r.upTo(2 * time.Second))
			}
		}
	default:
		return deliver(req.Context())
	}
	return nil, errConnectionLost
}

// record adds the transactions in a request body to r.sent.
func (r *senderRun) record(body []byte) error {
	if !bytes.HasPrefix(body, []byte("[")) {
		body = []byte("[" + string(body) + "]")
	}
	var batch []api.TxRequest
	err := json.Unmarshal(body, &batch)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, request := range batch {
		if tx := request.Tx(); r.sent[tx.Hash()] == nil {
			r.sent[tx.Hash()] = tx
		}
	}
	return err
}

// sentTx returns the transaction whose hash appears in text, or nil. Without a hook, a caller learns only that hash.
func (r *senderRun) sentTx(text string) *block.Tx {
	r.mu.Lock()
	defer r.mu.Unlock()
	for hash, tx := range r.sent {
		if strings.Contains(text, hash.String()) {
			return tx
		}
	}
	return nil
}
