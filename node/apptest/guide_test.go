package apptest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
)

// This file contains the Go code from the guides to oracles and testing. In a guide, "…" stands for any number of
// lines.
func TestGuideHasThisCode(t *testing.T) {
	timersAndOracles, errOracles := os.ReadFile("../docs/coding/timers-and-oracles.md")
	simulation, errSimulation := os.ReadFile("../docs/coding/testing.md")
	source, errSource := os.ReadFile("guide_test.go")
	if err := errors.Join(errOracles, errSimulation, errSource); err != nil {
		t.Fatal(err)
	}
	checkSnippets(t, regexp.MustCompile(`(?s)\n## External data.*`).Find(timersAndOracles), source)
	checkSnippets(t, simulation, source)
}

// checkSnippets checks that guide contains Go code, and that all of it appears in source.
func checkSnippets(t *testing.T, guide, source []byte) {
	t.Helper()
	snippets := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllSubmatch(guide, -1)
	if len(snippets) == 0 {
		t.Fatal("the guide has no code")
	}
	for _, snippet := range snippets {
		for _, part := range regexp.MustCompile(`(?m)^\s*….*\n`).Split(string(snippet[1]), -1) {
			if !strings.Contains(string(source), part) {
				t.Errorf("this code of the guide is not tested:\n%s", part)
			}
		}
	}
}

// New returns an application that stores the newest price.
func New() chain.App {
	return chain.App{
		Name: "prices", Version: "prices-1",
		Handlers: chain.Handlers{chain.On("settle", settle)},
		Loader:   priceSource{},
	}
}

type Settle struct {
	Asset string `json:"asset"`
}

func settle(ctx *chain.Context, m Settle) error {
	answer, err := ctx.Load("price/" + m.Asset)
	if err != nil {
		return err
	}
	return ctx.Set([]byte("price"), answer)
}

// priceSource is a Loader. Fetch runs only on the leader, and section is the "app" section of its config.json.
type priceSource struct{}

func (priceSource) Fetch(ctx context.Context, section json.RawMessage, request string) ([]byte, error) {
	var settings struct {
		Source string `json:"source"`
	}
	if err := json.Unmarshal(section, &settings); err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, settings.Source, strings.NewReader(request))
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(io.LimitReader(resp.Body, chain.MaxResponseBytes))
}

// CheckResponse runs on every node, and must be deterministic.
func (priceSource) CheckResponse(r chain.Reader, request string, answer []byte) error {
	if _, err := strconv.ParseUint(string(answer), 10, 64); err != nil {
		return fmt.Errorf("%s is no number in block %d", request, r.Height())
	}
	return nil
}

// source starts a test server, and returns the options of a chain that asks it.
func source(t *testing.T) apptest.Options {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "21")
	}))
	t.Cleanup(server.Close)
	return apptest.Options{Node: func(cfg *node.Config) {
		cfg.AppSection = fmt.Appendf(nil, `{"source":%q}`, server.URL)
	}}
}

func TestFetchFromTestServer(t *testing.T) {
	c := apptest.New(t, New(), source(t))
	c.Send("ann", Settle{"gold"})
	if price, _, err := c.Reader().Get([]byte("price")); string(price) != "21" {
		t.Errorf("the price is %q: %v", price, err)
	}
}

func TestSimulation(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	app := New()
	app.Loader = offline{}
	apptest.Simulate(t, app, func(r chain.Reader) error {
		price, found, err := r.Get([]byte("price"))
		if found && string(price) != "20" {
			return fmt.Errorf("the price is %q", price)
		}
		return err
	})
}

func TestSimulationWithAnUnreachedMap(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	app := chain.App{Name: "prices", Version: "prices-1", Handlers: chain.Handlers{
		chain.Uses(chain.NewValue[uint64]("settings")),
		chain.On("settle", func(ctx *chain.Context, m Settle) error { return ctx.Emit("settled", m) }),
	}}
	check := func(chain.Reader) error { return nil }
	app.Events = []chain.EventType{chain.Emits[Settle]("settled")}
	apptest.Simulate(t, app, check, apptest.Simulation{
		Next: func(_ chain.Reader, rng *rand.Rand) (from string, message any) {
			return "ann", Settle{Asset: fmt.Sprint("asset-", rng.IntN(3))}
		},
		Unreached: apptest.Unreached{Maps: []string{"settings"}},
	})
}

// Only an application with Fetch or Work needs this: a real connection stops the virtual time.
type offline struct{ priceSource }

func (offline) Fetch(context.Context, json.RawMessage, string) ([]byte, error) {
	return []byte("20"), nil
}
