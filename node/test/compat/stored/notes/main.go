// Command notes is the application whose chains the fixtures of package stored contain. It stores and emits any raw
// JSON that a release lets it, and so reaches the values that only some releases accept.
//
// Its handlers must never change, and it must compile against each release that is recorded.
package main

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
	_ "github.com/baton-ha/baton/node/modules/bridge" // for wallet keys
	_ "github.com/baton-ha/baton/node/modules/index"
)

// version is a variable, so that a test can link a binary that lacks the version of the recorded chains.
var version = "notes-1"

type note struct {
	Data json.RawMessage `json:"data"`
}

var notes = chain.NewMap[string, note]("notes")

// post stores the raw JSON in Hex under Name, wrapped in Depth arrays, and emits it.
type post struct {
	Name  string `json:"name"`
	Hex   string `json:"hex"`
	Depth uint32 `json:"depth,omitempty"`
}

func handlePost(ctx *chain.Context, m post) error {
	raw, err := hex.DecodeString(m.Hex)
	if err != nil {
		return err
	}
	n := note{Data: []byte(strings.Repeat("[", int(m.Depth)) + string(raw) + strings.Repeat("]", int(m.Depth)))}
	if err := notes.Set(ctx, m.Name, n); err != nil {
		return err
	}
	return ctx.Emit("posted", n)
}

// say emits the bytes in Hex as a string, inside Depth objects.
type say struct {
	Hex   string `json:"hex"`
	Depth uint32 `json:"depth,omitempty"`
}

type saying struct {
	Text  string  `json:"t,omitempty"`
	Inner *saying `json:"i,omitempty"`
}

func handleSay(ctx *chain.Context, m say) error {
	text, err := hex.DecodeString(m.Hex)
	if err != nil {
		return err
	}
	s := &saying{Text: string(text)}
	for range m.Depth {
		s = &saying{Inner: s}
	}
	return ctx.Emit("said", s)
}

type name struct {
	Name string `json:"name"`
}

func handleErase(ctx *chain.Context, m name) error { return notes.Delete(ctx, m.Name) }

// digest returns the hash of a note, as the application reads it.
func digest(r chain.Reader, q name) (string, error) {
	n, found, err := notes.Get(r, q.Name)
	if !found {
		return "", err
	}
	return fmt.Sprintf("%x", sha256.Sum256(n.Data)), nil
}

func main() {
	cli.Main("notes", chain.App{
		Name: "notes", Version: version, Genesis: chain.Ledger().Genesis,
		Handlers: chain.Handlers{
			chain.Uses(notes), chain.Transfers(),
			chain.On("post", handlePost), chain.On("say", handleSay), chain.On("erase", handleErase),
		},
		Queries: chain.Queries{chain.OnQuery("digest", digest)},
	})
}
