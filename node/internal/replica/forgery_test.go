package replica_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// TestLyingProcessor verifies that a replica neither believes nor passes on a forged receipt from a processor.
func TestLyingProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		w.pay()
		cfg := w.config("replica1")
		tx := w.transfer("ann", 1)
		behind, err := url.Parse(w.URL(0))
		if err != nil {
			t.Fatal(err)
		}
		honest := httputil.NewSingleHostReverseProxy(behind)
		honest.Transport = w.HTTP().Transport
		liar := w.serve(func(rw http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				_, _ = fmt.Fprintf(rw, `{"hash":%q,"height":1,"index":0,"block_hash":%q}`, tx.Hash(), tx.Hash())
				return
			}
			if r.URL.Path == "/v1/transactions/"+tx.Hash().String() {
				_, _ = fmt.Fprintf(rw, `{"hash":%q,"height":1,"index":0,"block_hash":%q}`, tx.Hash(), tx.Hash())
				return
			}
			honest.ServeHTTP(rw, r)
		})
		cfg.Upstream = []string{liar}
		r := w.start(cfg)
		r.Want(1)
		w.until("it has the block", func() bool { return r.State().Height() == 1 })
		if _, err := r.Submit(t.Context(), tx); !client.IsCode(err, api.CodeUnknownOutcome) {
			t.Errorf("the lie was passed on: %v", err)
		}
		if resp, err := r.Processors().Receipt(t.Context(), liar, peerapi.ReceiptQuery{Tx: tx.Hash()}); err == nil && resp.Found {
			t.Errorf("the receipt was believed: %+v", resp)
		}
	})
}

// keyedPayment returns a payment of one coin to bob, with an idempotency key unless that is empty.
func (w *testCluster) keyedPayment(from string, nonce uint64, idempotencyKey string) *block.Tx {
	w.t.Helper()
	message := fmt.Appendf(nil, `{"type":"transfer","to":"%x","asset":"native","amount":"1"}`, key("bob"))
	tx, err := client.Draft{
		Chain: client.Chain{ID: w.genesis.ChainID}, Nonce: nonce, IdempotencyKey: idempotencyKey,
		Messages: []json.RawMessage{message},
	}.Sign(apptest.Key(from))
	if err != nil {
		w.t.Fatal(err)
	}
	return tx
}

// TestForgedKeyUsed verifies that a replica passes on key_used only if its own state contains the same record.
func TestForgedKeyUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		honest := w.proxyTo(w.URL(0))
		var lie atomic.Pointer[api.Error]
		cfg := w.config("replica1")
		cfg.Upstream = []string{w.serve(func(rw http.ResponseWriter, r *http.Request) {
			if e := lie.Load(); e != nil && r.Method == http.MethodPost {
				rw.WriteHeader(http.StatusConflict)
				_ = json.NewEncoder(rw).Encode(e.Body())
				return
			}
			honest.ServeHTTP(rw, r)
		})}
		r := w.start(cfg)
		w.ready(r)

		// The replica has to fetch the payment's block before it can confirm the honest response.
		original, retry := w.keyedPayment("ann", 0, "paid"), w.keyedPayment("ann", 1, "paid")
		if _, err := w.Client().Submit(t.Context(), original); err != nil {
			t.Fatal(err)
		}
		_, err := r.api.Submit(t.Context(), retry)
		used, _ := errors.AsType[*api.Error](err)
		if used == nil || used.Code != api.CodeKeyUsed || used.Record == nil || used.Record.Hash != original.Hash() {
			t.Fatalf("the honest response became %v", err)
		}

		changed := func(change func(*api.KeyRecord)) *api.KeyRecord {
			record := *used.Record
			change(&record)
			return &record
		}
		for name, c := range map[string]struct {
			tx     *block.Tx
			record *api.KeyRecord
		}{
			"an unused key":       {w.keyedPayment("ann", 1, "unpaid"), used.Record},
			"another account":     {w.keyedPayment("sender0", 0, "paid"), used.Record},
			"no key":              {w.keyedPayment("ann", 1, ""), used.Record},
			"its own record":      {original, used.Record},
			"no record":           {retry, nil},
			"another outcome":     {retry, changed(func(r *api.KeyRecord) { r.Canceled = true })},
			"another digest":      {retry, changed(func(r *api.KeyRecord) { r.Digest[0]++ })},
			"another transaction": {retry, changed(func(r *api.KeyRecord) { r.Hash[0]++ })},
			"a future block":      {retry, changed(func(r *api.KeyRecord) { r.Height++ })},
		} {
			lie.Store(&api.Error{Code: api.CodeKeyUsed, Record: c.record})
			for _, wait := range []api.Wait{api.WaitFinal, api.WaitAccepted} {
				ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
				if err := r.SubmitAll(ctx, []*block.Tx{c.tx}, wait)[0].Err; !client.IsCode(err, api.CodeUnknownOutcome) {
					t.Errorf("%s, wait=%s: got %v, want an unknown outcome", name, wait, err)
				}
				cancel()
			}
		}
	})
}

// TestUndoneKeyRecord verifies that a replica on a dead fork does not confirm a record that a recovery has undone,
// although its own state still contains it.
func TestUndoneKeyRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recovered, w := newCluster(t, 1), newCluster(t, 1)
		defer recovered.Kill(0)
		cfg := w.config("replica1")
		r := w.start(cfg)
		retry := w.keyedPayment("sender0", 1, "order")
		if _, err := r.Submit(t.Context(), w.keyedPayment("sender0", 0, "order")); err != nil {
			t.Fatal(err)
		}
		_, err := r.Submit(t.Context(), retry)
		undone, _ := errors.AsType[*api.Error](err)
		if undone == nil || undone.Code != api.CodeKeyUsed {
			t.Fatalf("before the recovery, the retry got %v", err)
		}
		r.stop()
		w.Stop(0)

		recovered.pay()
		cfg.Upstream = []string{w.serve(func(rw http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				rw.WriteHeader(undone.Status)
				_ = json.NewEncoder(rw).Encode(undone.Body())
				return
			}
			recovered.proxyTo(recovered.URL(0)).ServeHTTP(rw, r)
		})}
		r = w.start(cfg)
		w.until("it reports a fork", func() bool { return r.CheckFork() != nil })
		if _, err := r.Submit(t.Context(), retry); !client.IsCode(err, api.CodeUnknownOutcome) {
			t.Errorf("the retry got %v, want an unknown outcome", err)
		}
	})
}

// TestForgedBlock verifies that a replica never serves a block with an invalid signature, and fetches the block from
// another source instead.
func TestForgedBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		w.pay()
		behind, err := url.Parse(w.sources[0])
		if err != nil {
			t.Fatal(err)
		}
		var forged atomic.Int32
		proxy := httputil.NewSingleHostReverseProxy(behind)
		proxy.Transport = w.HTTP().Transport
		proxy.ModifyResponse = func(resp *http.Response) error {
			body, err := io.ReadAll(resp.Body)
			if err == nil && resp.StatusCode == http.StatusOK && resp.Request.URL.Path == "/sync/v1/blocks" {
				forged.Add(1)
				body[len(body)-20] ^= 1 // the signature is the 64 bytes before the final 8-byte term
			}
			resp.Body = io.NopCloser(bytes.NewReader(body))
			return err
		}
		forger := w.serve(func(rw http.ResponseWriter, r *http.Request) {
			r.Header.Set("Accept-Encoding", "identity")
			proxy.ServeHTTP(rw, r)
		})
		cfg := w.config("replica1")
		cfg.Sync.Sources = []string{forger, w.sources[0]}
		r := w.start(cfg)
		w.until("it has the block", func() bool { return r.State().Height() == 1 })
		b, err := r.api.LatestBlock(t.Context())
		if err != nil || b.Height != 1 || b.Verify(b.ParentHash, w.genesis.Signers()) != nil ||
			forged.Load() == 0 {
			t.Errorf("after %d forged answers it shows %+v %v", forged.Load(), b, err)
		}
	})
}

// TestAlteredReceipt changes one field at a time in the receipt of an executed transaction.
func TestAlteredReceipt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		other, tx := w.pay(), w.transfer("sender0", 0)
		valid, err := w.Client().Submit(t.Context(), tx)
		if err != nil {
			t.Fatal(err)
		}
		var response atomic.Pointer[api.Receipt]
		cfg := w.config("replica1")
		cfg.Upstream = []string{w.serve(func(rw http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/v1/transactions") {
				_ = json.NewEncoder(rw).Encode(response.Load())
				return
			}
			w.proxyTo(w.URL(0)).ServeHTTP(rw, r)
		})}
		r := w.start(cfg)
		w.until("it has the blocks", func() bool { return r.State().Height() == valid.Height })
		for _, receipt := range []api.Receipt{
			valid,
			{Hash: valid.Hash, Height: other.Height, BlockHash: valid.BlockHash},
			{Hash: valid.Hash, Height: valid.Height, BlockHash: other.BlockHash},
			{Hash: valid.Hash, Height: other.Height, BlockHash: other.BlockHash},
			{Hash: valid.Hash, Height: valid.Height, BlockHash: valid.BlockHash, Index: 1},
		} {
			response.Store(&receipt)
			if _, err := r.Submit(t.Context(), tx); (err == nil) != (receipt == valid) {
				t.Errorf("submission with %+v: %v", receipt, err)
			}
			_, err := r.Processors().Receipt(t.Context(), cfg.Upstream[0], peerapi.ReceiptQuery{Tx: valid.Hash})
			if (err == nil) != (receipt == valid) {
				t.Errorf("lookup with %+v: %v", receipt, err)
			}
		}
		unexecuted := w.transfer("sender1", 0)
		response.Store(&api.Receipt{Hash: unexecuted.Hash()})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if got, err := r.Submit(ctx, unexecuted); err == nil {
			t.Errorf("an empty receipt was passed on as %+v", got)
		}
	})
}
