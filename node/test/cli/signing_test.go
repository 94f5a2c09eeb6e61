package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// offlineSigner runs tx commands that save their transaction without contacting a node.
type offlineSigner struct {
	program   *rootcmd.CLI
	key, file string
}

func newOfflineSigner(t *testing.T) offlineSigner {
	t.Helper()
	type entry struct {
		Text  string    `json:"text,omitempty"`
		Count uint64    `json:"count,omitempty"`
		Notes []newNote `json:"notes,omitempty"`
		Open  bool      `json:"open"`
	}
	app := diary("diary-1", chain.Handlers{
		chain.Transfers(), chain.On("entry", func(*chain.Context, entry) error { return nil }),
	})
	key, _ := newKeyFile(t)
	return offlineSigner{rootcmd.New("baton", cmdutil.Registered(), app), key, filepath.Join(t.TempDir(), "tx.json")}
}

func (s offlineSigner) args(command string) []string {
	return slices.Concat(strings.Fields(command), []string{
		"--api", closedURL(), "--key", s.key, "--chain-id", "c", "--genesis", receiver, "--nonce", "1",
		"--save", s.file,
	})
}

func TestTxRefusesInputThatItWouldAlter(t *testing.T) {
	s := newOfflineSigner(t)
	pay := "tx transfer --amount 5 --to " + receiver
	for _, tt := range []struct{ command, want string }{
		{pay + " --amount 6", "--amount is repeated"},
		{pay + " --idempotency-key a --idempotency-key b", "--idempotency-key is repeated"},
		{pay + " --key other.json", "--key is repeated"},
		{pay + " 000", `"000"`},
		{pay + " --asset=", "--asset is empty"},
		{pay + " --account=", "--account is empty"},
		{pay + " --save=", "--save is empty"},
		{pay + " --asset \xff", "--asset is not valid UTF-8"},
		{pay + " --nonce 0x1", "want a decimal number"},
		{`tx send --message {"type":"a"} --message {"type":"b"}`, "--message is repeated"},
		{`tx send --message {"type":"a"}{"type":"b"}`, "want a JSON object"},
		{`tx send --message {"Type":"a"}`, "want a JSON object"},
		{`tx send --message {"type":"a","n":1,"n":2}`, "n: duplicate key"},
		{`tx send --message {"type":"\ud800"}`, "invalid surrogate pair"},
		{"tx entry --text M\xfcller", "--text is not valid UTF-8"},
		{"tx entry --text " + strings.Repeat("x", block.MaxPayloadBytes), "limit is"},
		{"tx entry --count 0x10", "want a whole number"},
		{"tx entry --count 1.5", "want a whole number"},
		{"tx entry --count 18446744073709551616", "want a whole number"},
		{"tx entry --open false", `"false"`},
		{"tx entry --open --open=false", "--open is repeated"},
		{"tx entry --notes [][]", "want an array"},
		{`tx entry --notes [{"day":"a"}] --notes [{"day":"b"}]`, "--notes is repeated"},
		{`tx entry --notes [{"day":"a","day":"b"}]`, "duplicate key"},
	} {
		clitest.MustContain(t, clitest.MustFail(t, s.program, s.args(tt.command)...), tt.want)
		if os.Remove(s.file) == nil {
			t.Errorf("%.80q signed a transaction", tt.command)
		}
	}
}

func TestTxExplainsNestedFields(t *testing.T) {
	type line struct {
		Price    chain.Amount    `json:"price"`
		Count    uint8           `json:"count"`
		Referrer chain.PublicKey `json:"referrer,omitzero"`
	}
	type order struct {
		Lines []line `json:"lines"`
	}
	s := newOfflineSigner(t)
	s.program = rootcmd.New("baton", cmdutil.Registered(), diary("diary-1", chain.Handlers{
		chain.On("order", func(*chain.Context, order) error { return nil }),
	}))
	const template = `[{"price":"N","count":N,"referrer"?:"PUBKEYHEX"}]`
	_, help, _ := clitest.Run(t, s.program, "tx", "order", "--help")
	clitest.MustContain(t, help, template)
	_, errAmount := chain.ParseAmount("five")
	for value, want := range map[string][]string{
		`[{"price":5}]`:      {"price: unexpected number", template},
		`[{"count":256}]`:    {"count: unexpected number 256"},
		`[{"price":"five"}]`: {errAmount.Error()},
		`{}`:                 {"unexpected object; want an array"},
		`[{price:5}]`:        {"invalid character 'p'", template},
	} {
		clitest.MustContain(t, clitest.MustFail(t, s.program, s.args("tx order --lines "+value)...), want...)
	}
}

func TestTxSignsItsInputExactly(t *testing.T) {
	s := newOfflineSigner(t)
	for command, want := range map[string]string{
		"tx entry --text= --token= --nonce 1":                 `"text":""`,
		"tx entry --count 18446744073709551615":               `"count":18446744073709551615`,
		`tx entry --notes [{"DAY":"a","unknown":1}]`:          `[{"DAY":"a","unknown":1}]`,
		`tx send --message {"type":"a","n":9007199254740993}`: `{"type":"a","n":9007199254740993}`,
	} {
		clitest.MustRemark(t, s.program, s.args(command), "use `tx cosign`")
		var req api.TxRequest
		if err := cmdutil.ReadJSONFile(s.file, &req); err != nil {
			t.Fatal(err)
		}
		clitest.MustContain(t, req.Payload, want)
	}
}

func TestCosignRefusesAFileThatItWouldAlter(t *testing.T) {
	s := newOfflineSigner(t)
	for text, want := range map[string]string{
		`{"payload":"{\"salt\":\"\ud800\"}"}`: "invalid surrogate pair",
		"{\"payload\":\"\xff\"}":              "invalid UTF-8",
		`{"payload":"{}"} {"payload":"{}"}`:   "not JSON",
		`{"payload":"{} {}"}`:                 "not JSON",
		`{"payload":"{}","payload":"[]"}`:     "duplicate key",
		`{"Payload":"{}"}`:                    "unknown key",
	} {
		if err := os.WriteFile(s.file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		clitest.MustContain(t, mustFail(t, "tx", "cosign", s.file, "--key", s.key, "--yes"), want)
	}
}

func TestSigningCommandsIgnoreNoFlag(t *testing.T) {
	key, _ := newKeyFile(t)
	for _, tt := range []struct{ command, want string }{
		{"tx cosign f --key a --key b", "--key is repeated"},
		{"tx set-threshold --api http://x --threshold 2 --key " + key + " --cosigner " + key, "only 1 of its keys"},
		{"key grant f --key a --key b", "--key is repeated"},
		{"key rotate-processor --request=", "--request is empty"},
		{"upgrade propose --to a --to b", "--to is repeated"},
	} {
		clitest.MustContain(t, mustFail(t, strings.Split(tt.command, " ")...), tt.want)
	}
}
