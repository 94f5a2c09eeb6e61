package command

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// diary stores notes. Its versions have different messages.
type diary struct {
	chain.Handlers
	version string
}

func (diary) Name() string                                 { return "diary" }
func (d diary) CodeVersion() string                        { return d.version }
func (diary) Genesis(*chain.Context, *chain.Genesis) error { return nil }

func (diary) Fetch(_ context.Context, _ json.RawMessage, request string) ([]byte, error) {
	return []byte("rain on " + request), nil
}

func (diary) CheckAnswer(chain.Reader, string, []byte) error { return nil }

type (
	oldNote struct {
		Day uint64 `json:"day"`
	}
	newNote struct {
		Day  string `json:"day"`
		Open bool   `json:"open"`
	}
)

// note stores the weather of a day, and the number of earlier notes.
func note(ctx *chain.Context, day string) error {
	weather, err := ctx.Load(day)
	if err != nil {
		return err
	}
	earlier := 0
	if err := ctx.Range(nil, nil, func(_, _ []byte) bool { earlier++; return true }); err != nil {
		return err
	}
	return ctx.Set([]byte(day), fmt.Appendf(nil, "%s after %d notes", weather, earlier))
}

// diaryProgram returns a program with two versions, and the config and the address of a node that runs the first one.
func diaryProgram(t *testing.T) (p *Program, conf, url string) {
	t.Helper()
	nothing := func(*chain.Context, struct{}) error { return nil }
	one := diary{version: "diary-1", Handlers: chain.Handlers{
		chain.On("note", func(ctx *chain.Context, m oldNote) error { return note(ctx, fmt.Sprint(m.Day)) }),
		chain.On("early", nothing),
	}}
	two := diary{version: "diary-2", Handlers: chain.Handlers{
		chain.On("note", func(ctx *chain.Context, m newNote) error { return note(ctx, m.Day) }),
		chain.On("late", nothing),
	}}
	dir := filepath.Join(t.TempDir(), "cluster")
	older := New("diary", allModules, one)
	if code, _, stderr := older.run(t, "init", "--out", dir, "--nodes", "1", "--hosts", ownHost()); code != 0 {
		t.Fatal(stderr)
	}
	u := &upgradeable{
		newer: New("diary", allModules, two, one),
		conf:  filepath.Join(dir, "node1", "config.json"),
	}
	t.Setenv("DIARY_STATE_CHECKPOINT_BLOCKS", "3")
	t.Cleanup(u.start(t, u.newer))
	u.await(t, "node1", "leader", "show")
	return u.newer, u.conf, "http://" + apiListen(t, u.conf)
}

// expect runs a command, which must end with this status and print these texts.
func (p *Program) expect(t *testing.T, status int, args string, wants ...string) string {
	t.Helper()
	code, stdout, stderr := p.run(t, strings.Fields(args)...)
	if code != status {
		t.Fatalf("%s: status %d: %s%s", args, code, stdout, stderr)
	}
	clitest.MustHave(t, stdout+stderr, wants...)
	return stdout
}

// A program with two versions sends the messages of the one that the chain runs.
func TestTxOfBothVersions(t *testing.T) {
	p, conf, url := diaryProgram(t)
	key, _ := newKeyFile(t)
	to := " --api " + url + " --key " + key
	p.expect(t, 0, "tx note --help", "diary-2: --day TEXT [--open]", "diary-1: --day N")
	p.expect(t, 0, "tx early"+to, "final")
	p.expect(t, 0, "tx note --day 5"+to, "final")
	p.expect(t, 1, "tx note --day monday"+to, "the chain runs diary-1: --day: want a whole number")
	p.expect(t, 1, "tx note --day 5 --open"+to, "has no --open")
	p.expect(t, 1, "tx note"+to, "needs --day")
	p.expect(t, 0, "upgrade propose --to diary-2 --wait 2m --config "+conf, "diary-2 since")
	p.expect(t, 0, "tx late"+to, "final")
	p.expect(t, 0, "tx note --day monday"+to, "final")
	p.expect(t, 0, "tx note --day tuesday --open"+to, "final")
}

const diaryMain = `package main

import (
	"os"

	"example.com/diary/v2"
	old "example.com/diary/first"
	"github.com/baton-ha/baton/cmd/cli"
)

func main() {
	cli.Main(os.Args[0],
		diary.New(1, 2), old.App{},
	)
}
`

// The transactions read a range and an answer from outside, and most of them come after a stored state and after others
// in their block. cmd/example runs a test that the command has written.
func TestReplay(t *testing.T) {
	p, conf, url := diaryProgram(t)
	_, key := newKeyFile(t)
	c, err := client.New([]string{url}, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	own, err := c.Chain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var txs []*block.Tx
	for nonce := range uint64(16) {
		message := fmt.Sprintf(`{"type":"note","day":%d}`, nonce)
		if nonce%2 == 1 {
			message = `{"type":"early"}`
		}
		tx, err := client.Build(own, key, nonce, 0, []byte(message))
		if err != nil {
			t.Fatal(err)
		}
		txs = append(txs, tx)
	}
	for _, got := range c.SubmitAll(t.Context(), txs, api.WaitFinal) {
		if got.Err != nil {
			t.Fatal(got.Err)
		}
	}
	dir := t.TempDir()
	tx := txs[15].Hash().String()
	p.expect(t, 1, "replay "+tx+" --api "+url+" --dir "+dir, "has no Go files")
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(diaryMain), 0o600); err != nil {
		t.Fatal(err)
	}
	p.expect(t, 1, "replay "+strings.Repeat("0", 64)+" --api "+url+" --dir "+dir, "no final transaction")
	p.expect(t, 0, "replay "+tx+" --api "+url+" --dir "+dir, "not verified: use --genesis")
	other, _ := cluster(t)
	p.expect(t, 1, "replay "+tx+" --api "+url+" --dir "+dir+" --genesis "+filepath.Join(other, "genesis.json"))

	tx = txs[14].Hash().String()
	if out := p.expect(t, 0, "replay "+tx+" --config "+conf+" --dir "+dir); strings.Contains(out, "note:") {
		t.Error(out)
	}
	source, err := os.ReadFile(filepath.Join(dir, replayTestFile(tx[:8])))
	if err != nil {
		t.Fatal(err)
	}
	clitest.MustHave(t, string(source), "package main", `diary "example.com/diary/v2"`, `old "example.com/diary/first"`,
		`"github.com/baton-ha/baton/node/apptest"`, "diary.New(1, 2), old.App{})",
		`the key "14" is "rain on 14 after 7 notes"`, "has nonce 15")
	if strings.Contains(string(source), `"os"`) {
		t.Errorf("an unused import:\n%s", source)
	}
	p.expect(t, 1, "replay "+tx+" --config "+conf+" --dir "+dir+" --app Other()", "exists with another content")

	data, err := os.ReadFile(filepath.Join(dir, replayDataFile(tx[:8])))
	if err != nil {
		t.Fatal(err)
	}
	for name, forge := range map[string]func(r *api.Replay){
		"node":    func(r *api.Replay) { r.Nodes[0][len(r.Nodes[0])-1]++ },
		"root":    func(r *api.Replay) { r.Parent.StateRoot[0]++ },
		"payload": func(r *api.Replay) { r.Block.Transactions[r.Index].Payload += " " },
		"index":   func(r *api.Replay) { r.Index = 99 },
	} {
		var r api.Replay
		clitest.ReadJSON(t, string(data), &r)
		forge(&r)
		replay, err := client.OpenReplay(&r, p.Modules, p.Apps...)
		if err == nil {
			_, err = replay.Execute()
		}
		if err == nil {
			t.Errorf("another %s is accepted", name)
		}
	}
}
