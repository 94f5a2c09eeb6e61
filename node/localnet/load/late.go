package load

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"net/http"
	"sync/atomic"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// PayLate makes one payment with a client.Sender whose network fails just as the receipt arrives. It then calls away
// with the lost receipt, which may wait until the nodes have pruned it. Once away returns, the client is back online
// and resends the payment.
//
// PayLate returns when the client has a result. It does nothing if all of the Config.Bursts accounts are busy. It must
// be called between Start and Finish.
func (l *Load) PayLate(ctx context.Context, away func(client.Receipt)) {
	b := l.takeIdle()
	if b == nil {
		return
	}
	network := &outage{RoundTripper: l.http.Transport, lost: make(chan client.Receipt, 1)}
	o := l.options()
	o.HTTP = &http.Client{Transport: network}
	cl, err := client.New(l.urls, o)
	if err != nil {
		l.reportViolation("a late client: %v", err)
		return
	}
	op := Op{
		Client: b.account, Group: l.cfg.Groups, Kind: Transfer, Account: b.account, To: l.burstPayee(b.account),
		Amount: 1, Nonce: b.nonce, Call: l.now(), Tries: 1, Outcome: Done,
	}
	payee := l.Accounts[op.To].Key.Public().(ed25519.PublicKey)
	message, err := client.Transfer{To: payee, Amount: "1"}.Message()
	if err != nil {
		l.reportViolation("build a payment: %v", err)
		return
	}
	var got client.Receipt
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		got, err = cl.NewSender(l.Accounts[op.Account].Key).Send(ctx, message)
	}()
	select {
	case op.Receipt = <-network.lost:
	case <-answered:
		l.reportViolation("I14: the payment of a late client did not become final: %v", err)
		return
	}
	op.Hash = op.Receipt.Hash
	op.Return = l.now()
	l.record(op)
	away(op.Receipt)
	network.state.Store(outageOver)
	<-answered
	if unknown, ok := errors.AsType[*client.UnknownOutcomeError](err); ok {
		err = unknown.Reason
	}
	if got != op.Receipt && !l.expired(err) {
		l.reportViolation("I16: a late client repeats payment %s, and gets the receipt %+v and the error %v",
			op.Hash, got, err)
		return // do not release the account, because its next nonce is unknown
	}
	b.nonce++
	b.release()
}

// ExpectPruning tells the clients that the nodes prune recent blocks, so that a resend may get receipt_gone.
func (l *Load) ExpectPruning() { l.pruning.Store(true) }

// expired reports whether err is a legitimate receipt_gone error.
func (l *Load) expired(err error) bool {
	return l.pruning.Load() && client.IsCode(err, api.CodeReceiptGone)
}

// The phases of an outage: not started, in progress, and over.
const (
	outagePending = iota
	outageActive
	outageOver
)

// outage is an HTTP transport that goes offline when the first receipt arrives. It sends that receipt to the lost
// channel instead of the client.
type outage struct {
	http.RoundTripper
	state atomic.Int32
	lost  chan client.Receipt
}

var errOffline = errors.New("the client is offline")

// RoundTrip implements http.RoundTripper.
func (o *outage) RoundTrip(r *http.Request) (*http.Response, error) {
	state := o.state.Load()
	if state == outageActive {
		return nil, errOffline
	}
	resp, err := o.RoundTripper.RoundTrip(r)
	if err != nil || state == outageOver || r.Method != http.MethodPost || resp.StatusCode != http.StatusOK {
		return resp, err
	}
	var receipt client.Receipt
	if json.NewDecoder(resp.Body).Decode(&receipt) == nil && o.state.CompareAndSwap(outagePending, outageActive) {
		o.lost <- receipt
	}
	return nil, errors.Join(errOffline, resp.Body.Close())
}
