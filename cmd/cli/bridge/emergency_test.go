package bridge

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// deployed is a contract, and the files of a chain of which no node runs.
type deployed struct {
	t                        *testing.T
	rpc, dir, genesis, payer string
	g                        *chain.Genesis
}

func deployBridge(t *testing.T, flags ...string) *deployed {
	t.Helper()
	rpc, err := launch.ServeDevchain(t.Context(), 10*time.Millisecond)
	noError(t, err)
	keys, dir := t.TempDir(), filepath.Join(t.TempDir(), "cluster")
	noError(t, writeDevKeys(keys))
	d := &deployed{
		t: t, rpc: rpc, dir: dir, genesis: filepath.Join(dir, "genesis.json"),
		payer: filepath.Join(keys, "account0.json"),
	}
	good(t, "init", "--out", dir, "--listeners", "1/1", "--approvers", "1/1", "--submitters", "1")
	text := good(t, append([]string{
		"bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", rpc, "--key", d.payer, "--asset", "ETH=native",
		"--min-withdraw", "ETH=1", "--fee", "ETH=none", "--limit", "ETH=none",
	}, flags...)...)
	clitest.MustHave(t, text, "submitter 0x", "needs Ether", "ETH has no --limit")
	d.g, err = loadGenesis(d.genesis)
	noError(t, err)
	return d
}

// args returns a command of bridge with the genesis file and the provider.
func (d *deployed) args(more ...string) []string {
	return slices.Concat([]string{"bridge"}, more, []string{"--genesis", d.genesis, "--name", "eth", "--rpc", d.rpc})
}

func (d *deployed) key(role string) string {
	return filepath.Join(d.dir, role+"1", "keys", role+".json")
}

// sets writes a file for --sets.
func (d *deployed) sets(listeners, approvers chain.SignerSet) string {
	path := filepath.Join(d.t.TempDir(), "sets.json")
	text, err := json.Marshal(setsFile{Processor: d.g.Processor.Bridge, Listeners: listeners, Approvers: approvers})
	noError(d.t, errors.Join(err, os.WriteFile(path, text, 0o600)))
	return path
}

// node returns the URL of a node that reports a contract, and that must get no transaction.
func (d *deployed) node(contract ethsig.Address) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/bridges" {
			d.t.Errorf("the node gets %s %s", r.Method, r.URL)
		}
		b := api.Bridge{
			Name: "eth", ChainID: devchain.ChainID, Contract: contract.String(), Delay: ledger.Bridges(d.g)[0].Delay,
			Assets: []api.BridgeAsset{{Asset: "ETH", Token: ethsig.Address{}.String(), Limit: "0"}},
		}
		keys := bridge.KeysOf(d.g.Processor.Bridge, d.g.Listeners, d.g.Approvers)
		all := api.Bridges{Version: 1, Bridges: []api.Bridge{b}, Keys: &keys}
		if err := json.NewEncoder(w).Encode(all); err != nil {
			d.t.Error(err)
		}
	}))
	d.t.Cleanup(server.Close)
	return server.URL
}

// The groups pause and resume a contract, and announce keys and take them back, while no node of the chain runs.
func TestBridgeDirect(t *testing.T) {
	d := deployBridge(t)
	direct := func(what, role string, more ...string) []string {
		return append(d.args("direct", what, "--key", d.key(role)), more...)
	}
	clitest.MustHave(t, good(t, direct("pause", "listener", "--payer", d.payer)...), "has accepted")
	clitest.MustHave(t, refused(t, direct("pause", "listener", "--payer", d.payer)...), "TooEarly")
	clitest.MustHave(t, refused(t, direct("resume", "listener", "--payer", d.payer)...), "BadSignatures")
	other := strings.TrimSpace(good(t, direct("resume", "approver")...))
	clitest.MustHave(t, good(t, direct("resume", "listener", "--payer", d.payer, "--signature", other)...),
		"has accepted")

	rotate := func(sets string) []string {
		other := strings.TrimSpace(good(t, direct("rotate", "approver", "--sets", sets)...))
		return direct("rotate", "listener", "--sets", sets, "--payer", d.payer, "--signature", other)
	}
	present, swapped := d.sets(d.g.Listeners, d.g.Approvers), d.sets(d.g.Approvers, d.g.Listeners)
	clitest.MustHave(t, refused(t, rotate(swapped)...), "NOTHING IS TAKEN BACK", "--changed")
	clitest.MustHave(t, good(t, d.args("waiting", "--sets", swapped)...), "version 2: the keys of --sets, due at")
	clitest.MustHave(t, good(t, d.args("waiting", "--sets", present)...), "version 2: NOT THE KEYS of --sets")
	clitest.MustHave(t, good(t, rotate(present)...), "as version 2, and no others wait")
	clitest.MustHave(t, good(t, d.args("waiting")...), "nothing waits")
}

// A lying node gets no vote for a contract of its choice.
func TestVotesAreForTheOwnContract(t *testing.T) {
	d := deployBridge(t)
	liar := d.node(ethsig.Address{1})
	for _, action := range ledger.EmergencyActions() {
		text := refused(t, d.args(action.String(), "--api", liar, "--key", d.key("listener"))...)
		clitest.MustHave(t, text, "--genesis does not have it: nothing was sent")
	}
}

// The flags of `bridge change` become the change.
func TestBridgeChange(t *testing.T) {
	d := deployBridge(t, "--delay", "0s")
	old := &ledger.Bridges(d.g)[0]
	change := func(sets string, flags ...string) (args []string, out string) {
		out = filepath.Join(t.TempDir(), "change.json")
		args = d.args("change", "--api", d.node(old.Contract), "--sets", sets, "--out", out, "--key", d.payer)
		return append(args, flags...), out
	}
	present := d.sets(d.g.Listeners, d.g.Approvers)
	args, _ := change(present, "--limit", "ETH=5")
	clitest.MustHave(t, refused(t, args...), "needs a delay above 0")
	clitest.MustHave(t, good(t, append(args, "--delay", "1h")...), "the delay becomes 1h0m0s",
		"asset ETH gets the limit 5")
	clitest.MustHave(t, refused(t, append(args, "--delay", "2h")...), "exists, and may be needed")
	args, _ = change(d.sets(d.g.Approvers, d.g.Listeners), "--delay", "1h")
	clitest.MustHave(t, refused(t, args...), "does not have the present keys")
	good(t, append(args, "--new-keys")...)
	old.Delay++ // for the node
	args, _ = change(present, "--deposits", "closed")
	clitest.MustHave(t, refused(t, args...), "add --changed")
	old.Delay--

	args, _ = change(present, "--deposits", "closed")
	clitest.MustHave(t, good(t, args...), "bridge eth is closed to deposits")

	args, file := change(present, "--name", "next", "--asset", "ETH2=native", "--min-withdraw", "ETH2=9")
	clitest.MustHave(t, refused(t, args...), "--fee has no amount for ETH2")
	args = append(args, "--fee", "ETH2=1")
	clitest.MustHave(t, refused(t, args...), "--limit has no amount for ETH2")
	clitest.MustHave(t, good(t, append(args, "--limit", "ETH2=none")...), "bridge next is added")
	added, err := readSetsFile("--sets", file)
	noError(t, err)
	noError(t, added.verify(t.Context(), d.g, 2, []string{d.rpc, d.rpc}, ""))
	other, err := launch.ServeDevchain(t.Context(), time.Millisecond)
	noError(t, err)
	if added.verify(t.Context(), d.g, 2, []string{d.rpc, other}, "") == nil {
		t.Error("a contract is accepted that only the first provider has")
	}
}

func TestDeployWarnsOfAMinorityOfApprovers(t *testing.T) {
	d := deployBridge(t)
	for approvers, warns := range map[string]bool{"1/2": true, "2/4": true, "2/3": false} {
		dir := filepath.Join(t.TempDir(), "cluster")
		good(t, "init", "--out", dir, "--listeners", "1/1", "--approvers", approvers, "--submitters", "1")
		text := good(t, "bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", d.rpc, "--key", d.payer,
			"--asset", "ETH=native", "--min-withdraw", "ETH=1", "--fee", "ETH=none", "--limit", "ETH=none")
		if strings.Contains(text, "are no majority") != warns {
			t.Errorf("%s: %s", approvers, text)
		}
	}
}
