package client_test

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// ledgerTx is a transaction as the fake ledger sees it.
type ledgerTx struct {
	raw       *block.Tx
	Nonce     uint64
	MaxHeight uint64 `json:"max_height"`
	Key       string `json:"idempotency_key"`
	Messages  []struct {
		Type   string
		Amount int `json:",string"`
	}
	digest block.Hash
}

func (tx ledgerTx) isNoop() bool { return tx.Messages[0].Type == "noop" }

// fakeLedger is an HTTP transport that simulates a cluster with a single account. Each request takes one round trip in
// virtual time.
type fakeLedger struct {
	t *testing.T

	mu       sync.Mutex
	balance  int
	fee      int
	executed []ledgerTx // by nonce
	received []ledgerTx // including those that were lost
	posts    int

	// dropRequests is how many of the next POST requests fail before they are executed, and dropResponses how many fail
	// afterwards.
	dropRequests, dropResponses int
	// If override returns an error for a transaction, that error is the response, and the transaction is not executed.
	override func(tx ledgerTx) *api.Error
}

const (
	roundTrip = 10 * time.Millisecond
	forever   = 1 << 30
)

// newLedger returns a ledger whose account has the given balance. Call it in a synctest bubble.
func newLedger(t *testing.T, balance int) *fakeLedger {
	t.Helper()
	t.Cleanup(func() { <-time.After(time.Minute) }) // let abandoned requests finish
	return &fakeLedger{t: t, balance: balance}
}

var ledgerChain = client.Chain{ID: "test", Genesis: block.Hash{1}}

// newSender returns a sender with its own client, like another process.
func (l *fakeLedger) newSender(t *testing.T) *client.Sender {
	t.Helper()
	return l.newClient(t).NewSender(key(1))
}

func (l *fakeLedger) newClient(t *testing.T) *client.Client {
	t.Helper()
	c, err := client.New([]string{"http://ledger"},
		client.Options{HTTP: &http.Client{Transport: l}, Chain: ledgerChain})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

var errConnectionLost = errors.New("connection lost")

func (l *fakeLedger) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case <-time.After(roundTrip):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	w := httptest.NewRecorder()
	if _, key, ok := strings.Cut(r.URL.Path, "/idempotency-keys/"); ok {
		respond(w, http.StatusOK, api.KeyLookup{Record: l.record(key)})
		return w.Result(), nil
	}
	if r.Method == http.MethodGet {
		respond(w, http.StatusOK, api.Account{Nonce: uint64(len(l.executed))})
		return w.Result(), nil
	}
	txs, isBatch, err := readTxs(r.Body)
	if err != nil {
		return nil, err
	}
	l.posts++
	l.received = append(l.received, txs...)
	if l.dropRequests > 0 {
		l.dropRequests--
		return nil, errConnectionLost
	}
	var results []any
	status := http.StatusOK
	for _, tx := range txs {
		if refusal := l.execute(tx); refusal == nil {
			results = append(results, api.Receipt{Hash: tx.raw.Hash(), Height: block.Height(tx.Nonce + 1)})
		} else {
			body := refusal.Body()
			body.Error.Status, status = refusal.Status, refusal.Status
			results = append(results, body)
		}
	}
	if l.dropResponses > 0 {
		l.dropResponses--
		return nil, errConnectionLost
	}
	if isBatch {
		respond(w, http.StatusOK, results)
	} else {
		respond(w, status, results[0])
	}
	return w.Result(), nil
}

func readTxs(body io.Reader) (txs []ledgerTx, isBatch bool, err error) {
	requests, isBatch, err := readSubmission(body)
	if err != nil {
		return nil, false, err
	}
	for _, request := range requests {
		tx := ledgerTx{raw: request.Tx()}
		if err := json.Unmarshal(tx.raw.Payload, &tx); err != nil {
			return nil, false, err
		}
		var raw struct{ Messages json.RawMessage }
		if err := json.Unmarshal(tx.raw.Payload, &raw); err != nil {
			return nil, false, err
		}
		if tx.digest, err = statemachine.MessagesDigest(raw.Messages); err != nil {
			return nil, false, err
		}
		txs = append(txs, tx)
	}
	return txs, isBatch, nil
}

func (l *fakeLedger) execute(tx ledgerTx) *api.Error {
	if l.override != nil {
		if refusal := l.override(tx); refusal != nil {
			return refusal
		}
	}
	next, cost := uint64(len(l.executed)), l.fee+tx.Messages[0].Amount
	switch {
	case tx.Nonce < next && l.executed[tx.Nonce].raw.Hash() == tx.raw.Hash():
	case tx.Nonce >= next && tx.MaxHeight != 0 && next >= tx.MaxHeight:
		return apierror.Rejected("max_height has passed")
	case tx.Nonce >= next && l.record(tx.Key) != nil:
		return &api.Error{Status: http.StatusConflict, Code: api.CodeKeyUsed, Record: l.record(tx.Key)}
	case tx.Nonce != next:
		return apierror.BadNonce(next)
	case cost > l.balance:
		return apierror.Rejected("insufficient funds")
	default:
		l.balance -= cost
		l.executed = append(l.executed, tx)
	}
	return nil
}

// record returns the record of an idempotency key, or nil.
func (l *fakeLedger) record(key string) *api.KeyRecord {
	for i := range l.executed {
		if tx := &l.executed[i]; key != "" && tx.Key == key {
			return &api.KeyRecord{
				Hash: tx.raw.Hash(), Height: block.Height(tx.Nonce + 1), Digest: tx.digest, Canceled: tx.isNoop(),
			}
		}
	}
	return nil
}

func (l *fakeLedger) set(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
}

// want checks the numbers of payments and no-ops in the ledger.
func (l *fakeLedger) want(t *testing.T, payments, noops int) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	gotNoops := 0
	for _, tx := range l.executed {
		if tx.isNoop() {
			gotNoops++
		}
	}
	if gotPayments := len(l.executed) - gotNoops; gotPayments != payments || gotNoops != noops {
		t.Errorf("%d payments and %d no-ops, want %d and %d", gotPayments, gotNoops, payments, noops)
	}
}

// fundAndReplay gives the account ample funds, and then executes every transaction ever received that is still valid.
func (l *fakeLedger) fundAndReplay() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.balance, l.override = forever, nil
	for _, tx := range l.received {
		l.execute(tx) //nolint:errcheck // most are refused
	}
}
