package command

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cli/clitest"
	"github.com/baton-ha/baton/node/internal/cli/operator"
)

var notesMap = chain.NewMap[string, string]("notes")

type notesApp struct {
	chain.Handlers
	chain.Queries
}

func (notesApp) Name() string        { return "notes" }
func (notesApp) CodeVersion() string { return "1" }

func (notesApp) Genesis(ctx *chain.Context, _ *chain.Genesis) error {
	return errors.Join(notesMap.Set(ctx, "", "empty"), notesMap.Set(ctx, "a=b", "\u009b2J"), notesMap.Set(ctx, "c", "<d>"))
}

func TestQueryCommand(t *testing.T) {
	type echoArgs struct {
		Text string `json:"text"`
	}
	echo := func(_ chain.Reader, q echoArgs) (string, error) { return q.Text, nil }
	var processor string
	c := apptest.NewCluster(t, 1, notesApp{
		chain.Handlers{chain.Transfers(), chain.Uses(notesMap, chain.NewCounter("ids"))},
		chain.Queries{chain.OnQuery("echo", echo), chain.OnQuery("notes", echo)},
	}, apptest.Options{Genesis: func(g *chain.Genesis) { processor = g.Processor.PublicKey.String() }})
	c.Leader()
	query := func(args string) []string { return strings.Fields("query --api " + c.URL(0) + " " + args) }
	for args, want := range map[string]string{
		"":                   "notes  map    string\nids    value  -\necho   query  text=VALUE\n",
		"notes --limit 1":    `""  "empty"` + "\nmore entries follow: continue with --cursor=AAE\n",
		"notes --cursor=AAE": `"a=b"  "\u009b2J"` + "\n" + `"c"  "<d>"` + "\n",
		"notes a=b --local":  `"\u009b2J"`,
		`notes ""`:           `"empty"`,
		"notes x --json":     `"present": false`,
		"ids":                "no entries",
		"echo text=a=b":      `"a=b"`,
		"notes --app text=x": `"x"`,
	} {
		clitest.MustContain(t, mustSucceed(t, query(args)...), want)
	}
	for args, want := range map[string]string{
		"notes x":       `no entry with the key "x"`,
		"notes a b":     "JSON array",
		"notes [1,2]":   "key type (string)",
		"notes --proof": "requires the key parameter",
		"note":          `no map or query "note" (available: notes, ids, echo`,
		"note x":        `no map or query "note"`,
		"echo":          `"text" is missing`,
		"echo x":        "PARAMETER=VALUE",
		"echo --proof":  "applies only to maps",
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

func verifyProofArgs(t *testing.T, proof []byte, processor, genesis string) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "proof.json")
	if err := os.WriteFile(file, proof, 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"proof", "verify", file, "--processor-key", processor, "--genesis-hash", genesis}
}

func TestProofVerifyKeyLookupVectors(t *testing.T) {
	text, err := os.ReadFile("../../../client/testdata/vectors.json")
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
	text, err := os.ReadFile("../../../client/testdata/mapproofs.json")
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
			var proven operator.ProofResult
			clitest.ReadJSON(t, mustSucceed(t, args...), &proven)
			if proven.Present != v.Response.Present || proven.Entry.Map != v.Map {
				t.Errorf("got %+v", proven)
			}
		})
	}
}
