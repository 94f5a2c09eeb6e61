package apptest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

func newHeights() chain.App {
	height := func(r chain.Reader, _ struct{}) (block.Height, error) { return r.Height(), nil }
	return chain.App{
		Name: "heights", Version: "1",
		Handlers: chain.Handlers{chain.Transfers()}, Queries: chain.Queries{chain.OnQuery("height", height)},
	}
}

func newHeightsCluster(t *testing.T) *Cluster {
	t.Helper()
	return NewCluster(t, 3, newHeights(), Options{Virtual: true, Balances: Balances{"ann": {"native": 10}}})
}

func payBob(amount uint64) chain.Transfer {
	return chain.Transfer{To: Account("bob"), Asset: "native", Amount: chain.NewAmount(amount)}
}

func TestDryRunOnNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newHeightsCluster(t)
		try := func(amount uint64) (client.DryRun, error) {
			m, _ := chain.EncodeMessage(newHeights(), payBob(amount))
			return c.Sender("ann").DryRun(t.Context(), m)
		}
		tried, err := try(10)
		if err != nil || len(tried.Balances) != 2 {
			t.Fatalf("%+v, %v", tried, err)
		}
		r := c.Send("ann", payBob(10))
		// The real transaction has a different hash because of its salt.
		if r.Hash == tried.Hash || r.Height != tried.Height || r.Events != tried.Events {
			t.Errorf("receipt %+v after the dry run %+v", r, tried)
		}
		if _, err := try(1); !client.IsCode(err, api.CodeRejected) {
			t.Errorf("without funds: %v", err)
		}
	})
}

// A stream that starts after a query's height delivers exactly the changes that the query has not seen.
func TestQueryAndStreamFitTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newHeightsCluster(t)
		before := c.Send("ann", payBob(1))
		var seen block.Height
		height, err := c.Client().QueryWithHeight(t.Context(), "height", nil, &seen)
		if err != nil || height != seen || height != before.Height {
			t.Fatalf("the query has read block %d, and reports %d, %v; want %d", seen, height, err, before.Height)
		}
		after := c.Send("ann", payBob(2))
		for events, err := range c.Client().AppEvents(t.Context(), height+1, client.AppFilter{}) {
			if err != nil || events.Height != after.Height {
				t.Errorf("the stream starts with %+v, %v; want block %d", events, err, after.Height)
			}
			break
		}
	})
}

// Dry runs that never finish must not use up the slots for queries.
func TestEndlessDryRunsBlockNoQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		app, release := newHeights(), make(chan struct{})
		app.Handlers = chain.Handlers{chain.On("transfer", func(*chain.Context, chain.Transfer) error {
			<-release
			return nil
		})}
		c := NewCluster(t, 1, app, Options{Virtual: true})
		defer close(release)
		m, _ := chain.EncodeMessage(app, payBob(1))
		for range runtime.GOMAXPROCS(0) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, err := c.Sender("ann").DryRun(ctx, m); !errors.Is(err, client.ErrUnavailable) {
				t.Errorf("the dry run has ended: %v", err)
			}
			cancel()
		}
		req, _ := http.NewRequestWithContext(t.Context(), "GET", c.URL(0)+"/v1/app/height", nil)
		resp, err := c.HTTP().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
			t.Errorf("the query has the status %d", resp.StatusCode)
		}
	})
}

// The last few states are always readable. A node retains more of them once a client has queried a specific height.
func TestQueryAtHeight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newHeightsCluster(t)
		ask := func(query string, status int, height string) {
			t.Helper()
			req, _ := http.NewRequestWithContext(t.Context(), "GET", c.URL(0)+"/v1/app/height"+query, nil)
			resp, err := c.HTTP().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = resp.Body.Close() }()
			body, _ := io.ReadAll(resp.Body)
			var answer any
			_ = json.Unmarshal(body, &answer)
			if resp.StatusCode != status || resp.Header.Get(api.HeaderHeight) != height ||
				status == 200 && fmt.Sprint(answer) != height {
				t.Errorf("%s: %d %v %s", query, resp.StatusCode, resp.Header, body)
			}
		}
		c.Send("ann", payBob(1))
		ask("", 200, "1")
		for range 8 {
			c.Send("ann", payBob(1))
		}
		ask("", 200, "9")
		ask("?at_height=8", 200, "8")
		ask("?at_height=1", 410, "")
		c.Send("ann", payBob(1))
		ask("?at_height=10", 200, "10")
		ask("?at_height=2", 200, "2")
		ask("?at_height=11", 503, "")
		ask("?height=1", 400, "")
	})
}
