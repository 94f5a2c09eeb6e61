package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/client"
)

type indexFunc func(context.Context) (block.Height, error)

func (i indexFunc) askIndex(ctx context.Context) (block.Height, error) { return i(ctx) }

// Reads that wait together share a request, but none uses a request that was sent before the read began.
func TestReadIndexIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := make(chan block.Height)
		requests := 0
		x := readIndex{leader: indexFunc(func(context.Context) (block.Height, error) {
			requests++
			return <-answers, nil
		})}
		var reads sync.WaitGroup
		read := func(want block.Height) {
			reads.Go(func() {
				if h, err := x.get(t.Context()); h != want || err != nil {
					t.Errorf("height %d %v, want %d", h, err, want)
				}
			})
		}
		read(5)
		synctest.Wait() // the first request is sent
		for range 20 {
			read(6)
		}
		synctest.Wait()
		answers <- 5
		answers <- 6
		reads.Wait()
		if requests != 2 {
			t.Errorf("%d requests for the reads", requests)
		}
	})
}

func TestSubmitError(t *testing.T) {
	rejected, overloaded := api.Rejected("no funds"), api.Overloaded(0)
	for name, test := range map[string]struct {
		err  error
		want wire.Code
	}{
		"rejected": {fmt.Errorf("submit: %w", rejected), wire.CodeRejected},
		"rejected, but another has it": {
			fmt.Errorf("%w; %w", rejected, client.ErrEarlierAttempt),
			wire.CodeUnknownOutcome,
		},
		"nobody answered in time": {
			fmt.Errorf("%w: %w", client.ErrUnknownOutcome, context.DeadlineExceeded),
			wire.CodeUnknownOutcome,
		},
		"nobody accepted it": {
			fmt.Errorf("%w: %w", client.ErrUnavailable, context.DeadlineExceeded),
			wire.CodeNoLeader,
		},
		"all are overloaded to the last": {
			fmt.Errorf("%w; last: %w", client.ErrUnavailable, overloaded),
			wire.CodeOverloaded,
		},
		"not text": {client.ErrBadMessage, wire.CodeMalformed},
	} {
		if answer, ok := errors.AsType[*api.Error](submitError(test.err)); !ok || answer.Code != test.want {
			t.Errorf("%s: %v, want %s", name, answer, test.want)
		}
	}
}

// A processor that lies about a transaction, or serves blocks that it has signed itself, deceives nobody.
func TestLyingProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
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
		r.follower.want(1)
		w.until("it has the block", func() bool { return r.State().Height() == 1 })
		if _, err := r.Submit(t.Context(), tx); !client.IsCode(err, wire.CodeUnknownOutcome) {
			t.Errorf("the lie was passed on: %v", err)
		}
		if answer, err := (*processors)(r.Replica).Receipt(t.Context(), liar, tx.Hash()); err == nil &&
			answer.Found {
			t.Errorf("the receipt was believed: %+v", answer)
		}
	})
}

// A block whose signature is wrong is never shown: the replica takes it from another processor.
func TestForgedBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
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
				body[len(body)-20] ^= 1 // the last 8 bytes are a term, the 64 before the signature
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
