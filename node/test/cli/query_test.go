package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/client"
)

var notesMap = chain.NewMap("notes", chain.NewIndex("length", func(_, text string) int { return len(text) }))

func notesApp(h chain.Handlers, q chain.Queries) chain.App {
	return chain.App{Name: "notes", Version: "1", Genesis: notesGenesis, Handlers: h, Queries: q}
}

func notesGenesis(ctx *chain.Context, _ *chain.Genesis) error {
	return errors.Join(notesMap.Set(ctx, "", "empty"), notesMap.Set(ctx, "a=b", "\u009b2J"), notesMap.Set(ctx, "c", "<d>"))
}

func TestQueryCommand(t *testing.T) {
	type echoArgs struct {
		Text string `json:"text"`
	}
	echo := func(_ chain.Reader, q echoArgs) (string, error) { return q.Text, nil }
	var processor string
	c := apptest.NewCluster(t, 1, notesApp(
		chain.Handlers{chain.Transfers(), chain.Uses(notesMap, chain.NewCounter("ids"))},
		chain.Queries{chain.OnQuery("echo", echo), chain.OnQuery("notes", echo)},
	), apptest.Options{Genesis: func(g *chain.Genesis) { processor = g.Processor.PublicKey.String() }})
	c.Leader()
	query := func(args string) []string { return strings.Fields("query --api " + c.URL(0) + " " + args) }
	for args, want := range map[string]string{
		"": "notes                 map    string\nnotes --index length  index  int\n" +
			"ids                   value  -\necho                  query  text=VALUE\n",
		"notes a=b --local":  `"\u009b2J"`,
		`notes ""`:           `"empty"`,
		"notes x --json":     `"present": false`,
		"echo text=a=b":      `"a=b"`,
		"notes --app text=x": `"x"`,
	} {
		clitest.MustContain(t, mustSucceed(t, query(args)...), want)
	}
	const first, second, third = `""  "empty"` + "\n", `"a=b"  "\u009b2J"` + "\n", `"c"  "<d>"` + "\n"
	_, _, remark := runQuery(t, c.URL(0), "notes --limit 1")
	_, cursorFlag, _ := strings.Cut(remark, "continue with ")
	for args, want := range map[string]string{
		"notes --limit 1":             first,
		"notes " + cursorFlag:         second + third,
		`notes --prefix ""`:           first,
		"notes --from a --reverse":    third + second,
		"notes --index length --to 3": third,
		"ids":                         "",
	} {
		if code, got, stderr := runQuery(t, c.URL(0), args); code != 0 || got != want {
			t.Errorf("%s: got %q, status %d, %s, want %q", args, got, code, stderr, want)
		}
	}
	for args, want := range map[string]string{
		"notes c --reverse": "cannot be combined with reverse",
		"notes --prefix=":   "is empty",
		"notes --limit 0":   "at least 1",
		"notes --hold":      "takes no arguments",
		"--prefix a":        "requires the name of a map",
		"notes x":           `no entry with the key "x"`,
		"notes a b":         "JSON array",
		"notes [1,2]":       "key type (string)",
		"notes --proof":     "requires the key parameter",
		"note":              `no map or query "note" (available: notes, ids, echo`,
		"note x":            `no map or query "note"`,
		"echo":              `"text" is missing`,
		"echo x":            "PARAMETER=VALUE",
		"echo --proof":      "applies only to maps",
	} {
		clitest.MustContain(t, mustFail(t, query(args)...), want)
	}

	id, err := c.Client().Chain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{
		"notes c": `map notes had the key "c" with the value "<d>"`,
		"ids []":  "map ids had no entry with the key []",
	} {
		proof := mustSucceed(t, query(args+" --proof")...)
		clitest.MustContain(t, mustSucceed(t, verifyProofArgs(t, []byte(proof), processor, id.Genesis.String())...), want)
	}
}

// After an upgrade adds an index, the command and the Go client still read the map under its old name.
func TestOldMapNameAfterAddingAnIndex(t *testing.T) {
	const entries = chain.MaxPage + 1
	old := chain.NewMap[uint64, uint64]("transfers")
	byAmount := chain.NewIndex("amount", func(_, amount uint64) uint64 { return amount })
	moved := chain.MovedMap("transfers-2", old, func(id, amount uint64) (uint64, uint64) { return id, amount }, nil, byAmount)
	version := func(name string, m *chain.Map[uint64, uint64]) chain.App {
		return chain.App{
			Name: "ledger", Version: name, Handlers: chain.Handlers{chain.Transfers(), chain.Uses(m)},
			// A map takes precedence over a query of the same name, also when the name has become an alias.
			Queries: chain.Queries{chain.OnQuery("transfers", func(chain.Reader, struct{}) (string, error) { return "", nil })},
			Genesis: func(ctx *chain.Context, _ *chain.Genesis) (err error) {
				for id := uint64(0); id < entries && err == nil; id++ {
					err = m.Set(ctx, id, 10*id)
				}
				return err
			},
		}
	}
	first, second := version("1", old), version("2", moved)
	c := apptest.NewCluster(t, 1, first, apptest.Options{Node: func(cfg *node.Config) { cfg.Apps = []chain.App{second, first} }})
	c.Leader()
	_, _, remark := runQuery(t, c.URL(0), "transfers --limit 1000")
	_, cursorFlag, _ := strings.Cut(remark, "continue with ")
	c.Propose("2")
	c.AwaitVersion("2")

	for args, want := range map[string]string{
		"transfers 7":             "70\n",
		"transfers --to 1":        "0  0\n1  10\n",
		"transfers " + cursorFlag: "1000  10000\n",
		"transfers-2 7":           "70\n",
	} {
		if code, got, stderr := runQuery(t, c.URL(0), args); code != 0 || got != want {
			t.Errorf("%s: got %.100q, status %d, %s, want %q", args, got, code, stderr, want)
		}
	}
	if _, got, stderr := runQuery(t, c.URL(0), "transfers"); strings.Count(got, "\n") != entries {
		t.Errorf("listed %d entries, want %d: %s", strings.Count(got, "\n"), entries, stderr)
	}
	const replaced = `replaced by "transfers-2"`
	clitest.MustContain(t, mustFail(t, "query", "--api", c.URL(0), "transfers", "7", "--proof"), replaced)

	if e, err := c.Client().MapEntry(t.Context(), "transfers", 7); err != nil || string(e.Value) != "70" {
		t.Errorf("MapEntry: got %s, %v, want 70", e.Value, err)
	}
	next := uint64(0)
	for e, err := range client.Entries[uint64, uint64](t.Context(), c.Client(), "transfers", client.Selection{}) {
		if err != nil || e.Key != next || e.Value != 10*next {
			t.Fatalf("Entries: got %v, %v, want the key %d", e, err, next)
		}
		next++
	}
	if next != entries {
		t.Errorf("Entries: got %d entries, want %d", next, entries)
	}
	_, err := c.Client().ProvenMapEntry(t.Context(), "transfers", 7)
	if !client.IsCode(err, api.CodeNotFound) || !strings.Contains(err.Error(), replaced) {
		t.Errorf("ProvenMapEntry: got %v, want not_found and %s", err, replaced)
	}
}

func runQuery(t *testing.T, urls, args string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	p := rootcmd.New("baton", nil, chain.Ledger())
	code = p.Execute(t.Context(), strings.Fields("query --api "+urls+" "+args), &out, &errs)
	return code, out.String(), errs.String()
}

func TestQueryPrintsAllEntriesAtOneHeight(t *testing.T) {
	const entries = 2*chain.MaxPage + 1
	type stamp struct{}
	heights := chain.NewMap[int, block.Height]("heights")
	onStamp := chain.On("stamp", func(ctx *chain.Context, _ stamp) (err error) {
		for n := 0; n < entries && err == nil; n++ {
			err = heights.Set(ctx, n, ctx.Height())
		}
		return err
	})
	app := notesApp(chain.Handlers{chain.Uses(notesMap, heights), onStamp}, nil)
	c := apptest.NewCluster(t, 1, app, apptest.Options{})
	var holds atomic.Int32
	var expired atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(c.URL(0), "http://")})
	busy := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		c.Send("ann", stamp{}) // every value changes before each request
		if r.URL.Query().Has("hold") {
			holds.Add(1)
		}
		if expired.Load() && r.URL.Query().Has("cursor") {
			clitest.Reply(t, w, http.StatusGone, api.ErrorBody{Error: api.ErrorDetail{Code: api.CodeGone}})
			return
		}
		proxy.ServeHTTP(w, r)
	})
	read := func(args string, wantEntries int, wantHolds int32) string {
		t.Helper()
		holds.Store(0)
		code, stdout, stderr := runQuery(t, busy, "heights --json "+args)
		var page api.MapPage
		clitest.ReadJSON(t, stdout, &page)
		if code != 0 || len(page.Entries) != wantEntries || holds.Load() != wantHolds {
			t.Fatalf("%q: %d entries, %d holds, status %d, %s", args, len(page.Entries), holds.Load(), code, stderr)
		}
		for i, e := range page.Entries {
			if string(e.Key) != fmt.Sprint(i) || string(e.Value) != fmt.Sprint(page.Height) {
				t.Fatalf("%q: entry %d at height %d is %s", args, i, page.Height, e)
			}
		}
		return fmt.Sprintln(page.Height)
	}
	read("", entries, 1)
	read("--limit 1000", 1000, 0)
	read("--limit 1001", 1001, 1)
	read("--local", entries, 0)
	_, held, _ := runQuery(t, busy, "--hold")
	if got := read("--at-height "+held, entries, 0); got != held {
		t.Errorf("read at height %q, want %q", got, held)
	}
	if _, stdout, stderr := runQuery(t, busy, "heights --at-height "+held); strings.Count(stdout, "\n") != entries {
		t.Errorf("got %d lines, %s", strings.Count(stdout, "\n"), stderr)
	}

	expired.Store(true)
	code, stdout, stderr := runQuery(t, busy, "heights --json --at-height "+held)
	if code != 1 || json.Valid([]byte(stdout)) || !strings.Contains(stderr, "incomplete after 1000 entries") ||
		!strings.Contains(stderr, "a new --hold") {
		t.Errorf("an expired height: status %d, %s", code, stderr)
	}
}

func verifyProofArgs(t *testing.T, proof []byte, processor, genesis string) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "proof.json")
	if err := os.WriteFile(file, proof, 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"proof", "verify", file, "--processor-key", processor, "--genesis-hash", genesis}
}

func TestProofVerifyUnknownLayout(t *testing.T) {
	proof := []byte(`{"header":{"height":5,"layout":3}}`)
	anyHex := strings.Repeat("12", 32)
	out := mustFail(t, verifyProofArgs(t, proof, anyHex, anyHex)...)
	if !strings.Contains(out, api.ErrUnknownLayout.Error()) || strings.Contains(out, "not a valid proof") {
		t.Errorf("got %q, want the advice to upgrade, without calling the proof invalid", out)
	}
}

func TestProofVerifyKeyLookupVectors(t *testing.T) {
	text, err := os.ReadFile("../../client/testdata/vectors.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors struct {
		Trust      struct{ Processor, Genesis string }
		KeyLookups []struct {
			Name     string
			Valid    bool
			Account  block.Key
			Key      string `json:"idempotency_key"`
			Response api.KeyLookup
		} `json:"key_lookups"`
	}
	clitest.ReadJSON(t, string(text), &vectors)
	outputs := map[string]string{
		"executed": "had used", "canceled": "had canceled", "unused": "had not used",
		"used only by another account": "had not used",
	}
	for _, v := range vectors.KeyLookups {
		t.Run(v.Name, func(t *testing.T) {
			// Offline, the file itself says what was requested.
			v.Response.Account, v.Response.IdempotencyKey = v.Account, v.Key
			proof, err := json.Marshal(v.Response)
			if err != nil {
				t.Fatal(err)
			}
			args := verifyProofArgs(t, proof, vectors.Trust.Processor, vectors.Trust.Genesis)
			if v.Valid {
				clitest.MustContain(t, mustSucceed(t, args...), v.Account.String()+" "+outputs[v.Name], v.Key)
			} else {
				clitest.MustContain(t, mustFail(t, args...), "is not a valid proof")
			}
		})
	}
}

func TestProofVerifyMapVectors(t *testing.T) {
	text, err := os.ReadFile("../../client/testdata/mapproofs.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors struct {
		Trust   struct{ Processor, Genesis string }
		Entries []struct {
			Name, Map string
			Key       json.RawMessage
			Valid     bool
			Response  api.MapEntry
		}
	}
	clitest.ReadJSON(t, string(text), &vectors)
	for _, v := range vectors.Entries {
		t.Run(v.Name, func(t *testing.T) {
			v.Response.Map, v.Response.Key = v.Map, v.Key // offline, the file itself says what was requested
			proof, err := json.Marshal(v.Response)
			if err != nil {
				t.Fatal(err)
			}
			args := append(verifyProofArgs(t, proof, vectors.Trust.Processor, vectors.Trust.Genesis), "--json")
			if !v.Valid {
				clitest.MustContain(t, mustFail(t, args...), "is not a valid proof")
				return
			}
			var proven proofResult
			clitest.ReadJSON(t, mustSucceed(t, args...), &proven)
			if proven.Present != v.Response.Present || proven.Entry.Map != v.Map {
				t.Errorf("got %+v", proven)
			}
		})
	}
}
