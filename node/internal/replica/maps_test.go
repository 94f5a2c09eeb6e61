package replica_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// squaresApp returns one version of an application with the given handlers.
func squaresApp(version string, h chain.Handlers) chain.App {
	return chain.App{Name: "squares", Version: version, Handlers: h}
}

type fillSquares struct {
	Count uint64 `json:"count"`
}

// squaresVersions returns an application with a map of squares, and a version that converts them to strings. Its
// migration stalls at the key 400, which the trial does not sample and whose value becomes too large.
func squaresVersions() (first, second chain.App) {
	squares := chain.NewMap[uint64, uint64]("math/squares")
	fill := chain.On("fill", func(ctx *chain.Context, m fillSquares) (err error) {
		for n := uint64(0); n < m.Count && err == nil; n++ {
			err = squares.Set(ctx, n, n*n)
		}
		return err
	})
	texts := chain.MovedMap("texts", squares, func(n, square uint64) (uint64, string) {
		if n == 400 {
			return n, strings.Repeat("x", 1<<20)
		}
		return n, fmt.Sprint(square)
	}, nil)
	return squaresApp("1", chain.Handlers{chain.Uses(squares), fill}),
		squaresApp("2", chain.Handlers{chain.Uses(texts), chain.Transfers()})
}

// expectMapResponse checks that the response or the error for a request below /v1/maps contains want.
func expectMapResponse(t *testing.T, c *client.Client, request, want string) {
	t.Helper()
	name, query, _ := strings.Cut(request, "?")
	args, _ := url.ParseQuery(query)
	var response json.RawMessage
	err := c.QueryMap(t.Context(), name, args, &response)
	if got := fmt.Sprintf("%s %v", response, err); !strings.Contains(got, want) {
		t.Errorf("%s: got %.300s, want %s", request, got, want)
	}
}

func TestMapsOnProcessorAndReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := squaresVersions()
		w := makeAppCluster(t, 1, true, first)
		w.Stop(0)
		w.Install(0, second, first)
		w.Start(0)
		cfg := w.config("replica1")
		cfg.Apps = []chain.App{second, first}
		r := w.start(cfg)
		w.ready(r)
		var clients []*client.Client
		for _, node := range []string{r.url, w.URL(0)} {
			c, err := client.New([]string{node}, client.Options{HTTP: w.HTTP(), Signers: w.genesis.Signers()})
			if err != nil {
				t.Fatal(err)
			}
			clients = append(clients, c)
		}

		w.Send("ann", fillSquares{Count: 1001})
		for _, c := range clients {
			for key, want := range map[int]string{3: "9", 5000: ""} {
				if e, err := c.ProvenMapEntry(t.Context(), "math/squares", key); err != nil || string(e.Value) != want {
					t.Errorf("key %d: got %s, %v", key, e.Value, err)
				}
			}
			var page api.MapPage
			err := c.QueryMap(t.Context(), "math/squares", url.Values{"limit": {"5000"}}, &page)
			if err != nil || len(page.Entries) != chain.MaxPage {
				t.Errorf("got %d entries, %v", len(page.Entries), err)
			}
			for request, want := range map[string]string{
				"":                                 `{"maps":[{"name":"math/squares","key":[{"type":"uint"}]}],"queries":[],`,
				"math/squares?cursor=" + page.Next: `{"entries":[{"key":1000,"value":1000000}],"height":`,
				"math/squares?key=5000":            `"key":5000,"present":false,"height":`,
				"math/squares?key=x":               `"x" is not an unsigned 64-bit integer (malformed`,
				"math/squares?cursor=!":            "for every page (malformed",
				"math/squares?proof=1":             "(malformed",
				"math/squares?key=1&limit=1":       "(malformed",
				"math/squares?to=1&reverse=1":      `[{"key":1,"value":1},{"key":0,"value":0}]`,
				"math/squares?index=root":          "(available: none) (malformed",
				"texts":                            "(not_found",
			} {
				expectMapResponse(t, c, request, want)
			}
		}

		w.Propose("2")
		w.until("the migration stalls", func() bool {
			p := r.State().Migration()
			return p != nil && p.Problem != ""
		})
		for _, c := range clients {
			expectMapResponse(t, c, "", `"migrating":true`)
			expectMapResponse(t, c, "math/squares", `replaced by "texts" (not_found`)
			expectMapResponse(t, c, "texts?limit=260", `{"key":249,"value":"62001"},{"key":250,"value":"62500"}`)
			if e, err := c.MapEntry(t.Context(), "texts", 1000); err != nil || string(e.Value) != `"1000000"` {
				t.Errorf("an unmoved entry: got %s, %v", e.Value, err)
			}
			if e, err := c.ProvenMapEntry(t.Context(), "texts", 3); err != nil || string(e.Value) != `"9"` {
				t.Errorf("the proof of a moved entry: got %s, %v", e.Value, err)
			}
			_, err := c.ProvenMapEntry(t.Context(), "texts", 1000)
			if e, ok := errors.AsType[*api.Error](err); !ok || !e.Retryable {
				t.Errorf("the proof of an unmoved entry: %v", err)
			}
		}

		w.Kill(0)
		expectMapResponse(t, r.api, "texts?key=3&consistency=local", `"value":"9"`)
		if _, err := r.MapEntry(t.Context(), "texts", "3", false, api.ReadAt{}); !client.IsCode(err, api.CodeNoLeader) {
			t.Errorf("a linearizable read without a leader: %v", err)
		}
	})
}
