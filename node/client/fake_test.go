package client_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

func key(seed byte) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, 32)) }

func pub(seed byte) ed25519.PublicKey { return key(seed).Public().(ed25519.PublicKey) }

// node is a fake node. Its behaviour can be replaced at run time.
type node struct {
	url    string
	asked  atomic.Int64
	handle atomic.Pointer[http.HandlerFunc]
}

func newNode(t *testing.T, h http.HandlerFunc) *node {
	t.Helper()
	n := new(node)
	n.handle.Store(&h)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.asked.Add(1)
		(*n.handle.Load())(w, r)
	}))
	t.Cleanup(s.Close)
	n.url = s.URL
	return n
}

func (n *node) setBehavior(h http.HandlerFunc) { n.handle.Store(&h) }

// deadURL returns an address without a listener.
func deadURL(t *testing.T) string {
	t.Helper()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return "http://" + l.Addr().String()
}

func respond(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v)
}

// genesisBlock returns a genesis block for the given chain ID.
func genesisBlock(chainID string) *api.Block {
	return api.NewBlock(block.Final{Block: block.New(block.Header{ChainID: chainID, TimeMs: 1, ChainVersion: "1"},
		nil)}, block.Signers{})
}

func refuse(status int, code api.Code) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		respond(w, status, (&api.Error{Code: code, Message: string(code)}).Body())
	}
}

func refuseFor(status int, code api.Code, retryAfter int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", strconv.Itoa(retryAfter))
		refuse(status, code)(w, r)
	}
}

// readSubmission parses the body of a submit request, which is a single transaction or a batch.
func readSubmission(body io.Reader) (requests []api.TxRequest, isBatch bool, err error) {
	text, err := io.ReadAll(body)
	if err != nil {
		return nil, false, err
	}
	if isBatch = bytes.HasPrefix(text, []byte("[")); !isBatch {
		text = []byte("[" + string(text) + "]")
	}
	err = json.Unmarshal(text, &requests)
	return requests, isBatch, err
}

// accept responds with a receipt for each submitted transaction.
func accept(w http.ResponseWriter, r *http.Request) {
	requests, isBatch, err := readSubmission(r.Body)
	if err != nil {
		respond(w, 400, (&api.Error{Code: api.CodeMalformed, Message: err.Error()}).Body())
		return
	}
	receipts := make([]api.Receipt, len(requests))
	for i, request := range requests {
		receipts[i] = api.Receipt{Hash: request.Tx().Hash(), Height: 7, Index: 2, BlockHash: block.Hash{5}}
	}
	if isBatch {
		respond(w, 200, receipts)
		return
	}
	respond(w, 200, receipts[0])
}

// hang reads a request and then blocks, without responding, until the client disconnects.
func hang(_ http.ResponseWriter, r *http.Request) {
	buf := make([]byte, 1<<16)
	for { // the server detects a disconnect only after it has read the body
		if _, err := r.Body.Read(buf); err != nil {
			break
		}
	}
	<-r.Context().Done()
}

// die sends part of a response and then closes the connection.
func die(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Length", "300")
	w.WriteHeader(200)
	_, _ = fmt.Fprint(w, `{"hash":"00`)
	w.(http.Flusher).Flush()
	panic(http.ErrAbortHandler)
}

// hedged gives a client a short hedging delay. By default, test clients do not hedge, so that tests behave the same on
// a slow machine.
func hedged(o *client.Options) { o.Hedge = 50 * time.Millisecond }

// patient sets a backoff so long that the client tries each node only once.
func patient(o *client.Options) { o.BackoffMin = time.Hour }

func newClient(t *testing.T, change func(*client.Options), urls ...string) *client.Client {
	t.Helper()
	opts := client.Options{
		Hedge: time.Hour, AttemptTimeout: time.Hour, BackoffMin: time.Millisecond, BackoffMax: 5 * time.Millisecond,
	}
	if change != nil {
		change(&opts)
	}
	c, err := client.New(urls, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}
