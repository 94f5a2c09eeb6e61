package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

// shop returns one version of an application that works like the ledger.
func shop(version string) chain.App {
	app := chain.Ledger()
	app.Name, app.Version = "shop", version
	return app
}

// withCommands adds an application's own commands to c.
func withCommands(c *rootcmd.CLI, commands func() []*cobra.Command) *rootcmd.CLI {
	c.AppCommands = commands
	return c
}

// execute runs one command line with p. Unlike [clitest.Run], it accepts any program name and any output.
func execute(t *testing.T, p *rootcmd.CLI, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = p.Execute(t.Context(), args, &out, &errs)
	return code, out.String(), errs.String()
}

// Messages use the name of the application's binary as the command. The service, its paths and the environment
// variables are still called baton.
func TestProgramHasItsOwnName(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	p := rootcmd.New("my-shop", cmdutil.Registered(), shop("shop-2"), shop("shop-1"))
	dir := filepath.Join(t.TempDir(), "cluster")
	code, stdout, stderr := execute(t, p, "init", "--systemd", "--hosts", "10.0.0.1", "--out", dir)
	if code != 0 {
		t.Fatal(stderr)
	}
	clitest.MustContain(t, stdout, "for chain my-shop-")
	clitest.MustContain(t, stderr, "/usr/share/doc/baton\n") // every application's package uses this directory
	conf := filepath.Join(dir, "node1", "config.json")
	files, err := p.Open(conf)
	if err != nil || files.Genesis.ChainVersion != "shop-2" || files.Config.DataDir != "/var/lib/baton/data" {
		t.Errorf("init wrote %+v, %v", files, err)
	}
	t.Setenv("BATON_LOG_LEVEL", "loud")
	if code, _, stderr = execute(t, p, "config", "check", "--config", conf); code != 1 ||
		!strings.HasPrefix(stderr, "my-shop: ") {
		t.Errorf("status %d, %q", code, stderr)
	}
	clitest.MustContain(t, stderr, `log.level is "loud"`)
}

// `config check` fails if the binary does not contain the code for the chain's version.
func TestConfigCheckNeedsTheCode(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cluster")
	newer := rootcmd.New("shop", cmdutil.Registered(), shop("shop-2"), shop("shop-1"))
	if code, _, stderr := execute(t, newer, "init", "--out", dir); code != 0 {
		t.Fatal(stderr)
	}
	older := rootcmd.New("shop", cmdutil.Registered(), shop("shop-1"))
	conf := filepath.Join(dir, "node1", "config.json")
	code, _, stderr := execute(t, older, "config", "check", "--config", conf)
	if code != 1 {
		t.Errorf("status %d", code)
	}
	clitest.MustContain(t, stderr, "genesis.json", `"shop-2"`, `this shop has "shop-1"`)
	if code, _, stderr := execute(t, newer, "config", "check", "--config", conf); code != 0 {
		t.Error(stderr)
	}
}

func TestProgramIsValid(t *testing.T) {
	for want, p := range map[string]*rootcmd.CLI{
		`"My Shop"`:      rootcmd.New("My Shop", cmdutil.Registered(), chain.Ledger()),
		"no application": rootcmd.New("shop", cmdutil.Registered()),
	} {
		code, _, stderr := execute(t, p, "version")
		if code != 1 || !strings.Contains(stderr, want) {
			t.Errorf("status %d, %q, want %s", code, stderr, want)
		}
	}
}

func TestInitFundsAnyAsset(t *testing.T) {
	a, b := strings.Repeat("ab", 32), strings.Repeat("cd", 32)
	dir, _ := cluster(t, "--fund", a+"=5", "--fund", strings.ToUpper(a)+"=7:gold", "--fund", b+"=9:eu/cent")
	g, err := batonProgram().LoadGenesis(filepath.Join(dir, "genesis.json"))
	if err != nil {
		t.Fatal(err)
	}
	g = g.Unpacked()
	for _, want := range []struct {
		key, asset, amount string
	}{{a, "native", "5"}, {a, "gold", "7"}, {b, "eu/cent", "9"}} {
		key, err := chain.ParsePublicKey(want.key)
		if err != nil || g.Balances[key][want.asset].String() != want.amount {
			t.Errorf("%s has %v, want %s %s", want.key, g.Balances[key], want.amount, want.asset)
		}
	}
	clitest.MustContain(t, mustFail(t, "init", "--out", "x", "--fund", a+"=1:gold", "--fund", a+"=2:gold"),
		"twice for the asset gold")
}

func TestInitFundFile(t *testing.T) {
	a, b, empty := strings.Repeat("ab", 32), strings.Repeat("cd", 32), strings.Repeat("12", 32)
	file, dir := filepath.Join(t.TempDir(), "balances.csv"), filepath.Join(t.TempDir(), "cluster")
	const byteOrderMark = "\ufeff"
	text := byteOrderMark + "Account;Name;Balance\r\n" + a + ";Ann;1.234\r\n" + empty + ";Eve;0\r\n" + b + ";Bob;0,5\r\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{"init", "--out", dir, "--fund-file", file, "--fund-decimals", "2"}
	clitest.MustContain(t, mustFail(t, args...), "balances.csv: line 2", "--fund-decimal-mark")
	args = append(args, "--fund-decimal-mark", ",")
	clitest.MustContain(t, mustFail(t, append(args, "--fund", b+"=1")...), "line 4: --fund also")
	clitest.MustRemark(t, batonProgram(), append(args, "--fund", b+"=1:gold"), "2 balances", "1 empty account",
		"123450", `["Name"]`)
	g, err := batonProgram().LoadGenesis(filepath.Join(dir, "genesis.json"))
	if err != nil {
		t.Fatal(err)
	}
	want := "map[" + a + ":map[native:123400] " + b + ":map[gold:1 native:50]]"
	if got := fmt.Sprint(g.Unpacked().Balances); got != want {
		t.Errorf("the balances are %s, want %s", got, want)
	}
}

// order is a message with a field of every kind.
type order struct {
	Side  string          `json:"side" help:"buy or sell"`
	To    chain.PublicKey `json:"to"`
	Price chain.Amount    `json:"price"`
	Count uint8           `json:"item_count"`
	Key   string          `json:"key,omitempty"`
	Tags  []string        `json:"tags,omitempty"`
	Post  bool            `json:"post_only"`
}

// newMarket returns an application with several messages and its own command.
func newMarket() chain.App {
	app := chain.App{Name: "market", Version: "market-1", Genesis: marketGenesis}
	app.Handlers = chain.Handlers{
		chain.On("order", func(*chain.Context, order) error { return nil }),
		chain.On("send", func(*chain.Context, struct{}) error { return nil }),
		chain.On("cancel_all", func(*chain.Context, struct{}) error { return nil }),
	}
	return app
}

func marketGenesis(_ *chain.Context, g *chain.Genesis) error {
	f := g.AppFields()
	if f.Has("fee") {
		f.Uint64("fee")
	}
	return f.Err()
}

func marketCommands() []*cobra.Command {
	return []*cobra.Command{{
		Use: "demo", Short: "The market's own demo",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return output.Text(cmd, "sold\n")
		},
	}}
}

// Each message type has a command with a flag for each field.
func TestMessageCommands(t *testing.T) {
	p := withCommands(rootcmd.New("market", cmdutil.Registered(), newMarket()), marketCommands)
	node := &fakeNode{t: t, response: final(t)}
	url := clitest.Serve(t, node.serve)
	key, _ := newKeyFile(t)
	sent := func() map[string]any { // returns the message of the latest transaction
		var payload struct {
			Messages []map[string]any `json:"messages"`
		}
		clitest.ReadJSON(t, string(node.txs[len(node.txs)-1].Payload), &payload)
		return payload.Messages[0]
	}
	base := []string{"tx", "order", "--api", url, "--key", key}
	full := append(base, "--side", "buy", "--to", receiver, "--price", "12", "--item-count", "7")
	if code, _, stderr := execute(t, p, append(full, "--message-key", "k", "--tags", `["a","b"]`,
		"--post-only")...); code != 0 {
		t.Fatal(stderr)
	}
	want := map[string]any{
		"type": "order", "side": "buy", "to": receiver, "price": "12", "item_count": 7.0, "key": "k",
		"tags": []any{"a", "b"}, "post_only": true,
	}
	if m := sent(); !reflect.DeepEqual(m, want) {
		t.Errorf("sent %v, want %v", m, want)
	}
	if code, _, stderr := execute(t, p, full...); code != 0 {
		t.Fatal(stderr)
	}
	delete(want, "key")
	delete(want, "tags")
	want["post_only"] = false
	if m := sent(); !reflect.DeepEqual(m, want) {
		t.Errorf("sent %v, want %v", m, want)
	}
	for command, typ := range map[string]string{"message-send": "send", "cancel-all": "cancel_all"} {
		if code, _, stderr := execute(t, p, "tx", command, "--api", url, "--key", key); code != 0 || sent()["type"] != typ {
			t.Errorf("%s: %s", command, stderr)
		}
	}
	for _, tt := range []struct{ flag, value, want string }{
		{"--item-count", "256", "a whole number"},
		{"--item-count", "x", "a whole number"},
		{"--price", "1.5", "plain decimal integer"},
		{"--to", "ab", "public key"},
		{"--tags", "a", "an array"},
		{"--post-only=maybe", "", "true or false"},
	} {
		code, _, stderr := execute(t, p, append(slices.Clone(full), tt.flag, tt.value)...)
		if code != 1 || !strings.Contains(stderr, tt.want) ||
			!strings.Contains(stderr, strings.Split(tt.flag, "=")[0]) {
			t.Errorf("%s %s: status %d, %s", tt.flag, tt.value, code, stderr)
		}
	}
	if code, _, stderr := execute(t, p, base...); code != 1 || !strings.Contains(stderr, "price") {
		t.Errorf("without its fields: status %d, %s", code, stderr)
	}
	_, help, _ := execute(t, p, "tx", "order", "--help")
	clitest.MustContain(t, help,
		"--side TEXT --to PUBKEYHEX --price N --item-count N [--message-key TEXT] [--tags JSON] [--post-only]",
		"buy or sell (required)")
}

func TestAppCommandReplacesBuiltIn(t *testing.T) {
	p := withCommands(rootcmd.New("market", cmdutil.Registered(), newMarket()), marketCommands)
	if code, stdout, stderr := execute(t, p, "demo"); code != 0 || stdout != "sold\n" {
		t.Errorf("status %d, %q, %q", code, stdout, stderr)
	}
}

func repeatedCommands() []*cobra.Command {
	return []*cobra.Command{{Use: "report DAY"}, {Use: "report MONTH"}}
}

func TestCommandsWithOneNameAreReported(t *testing.T) {
	code, _, stderr := execute(t, withCommands(rootcmd.New("market", cmdutil.Registered(), newMarket()), repeatedCommands), "version")
	if code == 0 || !strings.Contains(stderr, `two commands named "report"`) {
		t.Errorf("status %d, %q", code, stderr)
	}
}

// The application validates its section of the genesis file before init writes anything.
func TestInitApp(t *testing.T) {
	p := withCommands(rootcmd.New("market", cmdutil.Registered(), newMarket()), marketCommands)
	section := filepath.Join(t.TempDir(), "app.json")
	if err := os.WriteFile(section, []byte(`{"fee": 3}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, app := range []string{section, `{"fee":3}`} {
		dir := filepath.Join(t.TempDir(), "cluster")
		if code, _, stderr := execute(t, p, "init", "--out", dir, "--app", app); code != 0 {
			t.Fatal(stderr)
		}
		g, err := batonProgram().LoadGenesis(filepath.Join(dir, "genesis.json"))
		if err != nil || string(g.App) != `{"fee":3}` {
			t.Errorf("%s: section %s, %v", app, g.App, err)
		}
	}
	for app, want := range map[string]string{
		`{"fee":"x"}`: "fee", `{"fees":3}`: "fees", "none.json": "none.json", `{"fee":`: "app",
	} {
		dir := filepath.Join(t.TempDir(), "bad")
		code, _, stderr := execute(t, p, "init", "--out", dir, "--app", app)
		if code != 1 || !strings.Contains(stderr, want) {
			t.Errorf("%s: status %d, %s", app, code, stderr)
		}
		if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
			t.Errorf("%s: init left %v", app, entries)
		}
	}
}
