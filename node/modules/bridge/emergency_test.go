package bridge

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// deployedBridge is a deployed bridge contract, together with the files of a chain whose nodes are not running.
type deployedBridge struct {
	t                        *testing.T
	rpc, dir, genesis, payer string
	g                        *chain.Genesis
}

func deployBridge(t *testing.T, flags ...string) *deployedBridge {
	t.Helper()
	rpc, err := devchain.Start(t.Context(), 10*time.Millisecond)
	noError(t, err)
	dir := filepath.Join(t.TempDir(), "cluster")
	d := &deployedBridge{
		t: t, rpc: rpc, dir: dir, genesis: filepath.Join(dir, "genesis.json"),
		payer: fundedKey(t, 0),
	}
	mustSucceed(t, "init", "--out", dir, "--listeners", "1/1", "--approvers", "1/1", "--submitters", "1")
	clitest.MustRemark(t, batonProgram(), append([]string{
		"bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", rpc, "--key", d.payer, "--asset", "ETH=native",
		"--min-withdraw", "ETH=1", "--fee", "ETH=none", "--limit", "ETH=none",
	}, flags...), "submitter 0x", "needs Ether", "ETH has no --limit")
	d.g, err = loadGenesis(d.genesis)
	noError(t, err)
	return d
}

// args returns the arguments for a bridge subcommand, including the genesis file and the RPC provider.
func (d *deployedBridge) args(more ...string) []string {
	return slices.Concat([]string{"bridge"}, more, []string{"--genesis", d.genesis, "--rpc", d.rpc})
}

func (d *deployedBridge) key(role string) string {
	return filepath.Join(d.dir, role+"1", "keys", role+".json")
}

// swappedKeys writes a file for --keys in which the listener and approver groups are swapped, and returns its path.
func (d *deployedBridge) swappedKeys() string {
	path := filepath.Join(d.t.TempDir(), "keys.json")
	text, err := json.Marshal(groupKeys{d.g.Processor.Bridge, d.g.Approvers, d.g.Listeners})
	noError(d.t, errors.Join(err, os.WriteFile(path, text, 0o600)))
	return path
}

// change runs `bridge change` and returns the path of its output file.
func (d *deployedBridge) change(flags ...string) string {
	d.t.Helper()
	out := filepath.Join(d.t.TempDir(), "change.json")
	mustSucceed(d.t, append(d.args("change", "--out", out), flags...)...)
	return out
}

// rotate returns the command that signs file with the listener and approver keys and sends it to the contracts.
func (d *deployedBridge) rotate(file string) []string {
	return d.args("rotate", "--sets", file, "--key", d.key("listener"), "--key", d.key("approver"), "--payer", d.payer)
}

// The signer groups can announce new keys, withdraw them, and pause the contract while the whole chain is down.
func TestBridgeDirect(t *testing.T) {
	d := deployBridge(t)
	swapped, current := d.change("--keys", d.swappedKeys()), d.change()
	clitest.MustContain(t, mustSucceed(t, d.args("rotate", "--sets", swapped, "--key", d.key("listener"))...),
		"signatures collected: 1 (")
	clitest.MustContain(t, mustFail(t, d.args("rotate", "--sets", swapped, "--payer", d.payer)...), "BadSignatures")
	clitest.MustContain(t, mustSucceed(t, d.rotate(swapped)...), "eth: announced")
	clitest.MustContain(t, mustSucceed(t, d.rotate(swapped)...), "the delay has not elapsed")
	clitest.MustContain(t, mustSucceed(t, d.args("waiting", "--sets", swapped)...), "version 2: keys matching --sets, due at")
	clitest.MustContain(t, mustSucceed(t, d.args("waiting", "--sets", current)...), "version 2: DOES NOT MATCH --sets")
	clitest.MustContain(t, mustSucceed(t, d.rotate(current)...), "installed as version 2\n")
	clitest.MustContain(t, mustSucceed(t, d.args("waiting")...), "nothing is pending")
	clitest.MustContain(t, mustFail(t, d.args("rotate", "--sets", swapped, "--payer", d.payer)...), "sign the file again")

	pause := d.args("direct", "pause", "--key", d.key("listener"), "--payer", d.payer)
	clitest.MustContain(t, mustSucceed(t, pause...), "has accepted")
	clitest.MustContain(t, mustSucceed(t, d.args("waiting")...), "paused until")
	clitest.MustContain(t, mustFail(t, pause...), "TooEarly")
	processor := filepath.Join(d.dir, "node1", "keys", "bridge.json")
	for _, key := range []string{processor, d.key("approver")} {
		pause = append(pause, "--signature", strings.TrimSpace(mustSucceed(t, d.args("direct", "pause", "--key", key)...)))
	}
	clitest.MustContain(t, mustSucceed(t, pause...), "has accepted")
	code, _, stderr := clitest.Run(t, batonProgram(), d.rotate(swapped)...)
	if code != 1 {
		t.Errorf("a change by two groups during a pause: status %d", code)
	}
	clitest.MustContain(t, stderr, "discarding the signatures for key version 2", "NeedsAllGroups")
	clitest.MustContain(t, mustSucceed(t, append(d.rotate(swapped), "--key", processor)...), "eth: announced")
	clitest.MustContain(t, mustSucceed(t, d.rotate(current)...), "ANOTHER CHANGE IS PENDING")
	clitest.MustContain(t, mustSucceed(t, d.args("waiting")...), "signed by all three groups")
}

// Each flag of `bridge change` changes only its own setting, and the other settings are preserved.
func TestBridgeChange(t *testing.T) {
	d := deployBridge(t, "--delay", "0s", "--pay-gas", "250000")
	fails := func(want string, flags ...string) {
		t.Helper()
		out := filepath.Join(t.TempDir(), "change.json")
		clitest.MustContain(t, mustFail(t, append(d.args("change", "--out", out), flags...)...), want)
	}
	fails("needs a delay above 0", "--limit", "ETH=5")
	fails("--name requires a setting", "--name", "eth")
	fails("a new name and --payer", "--name", "eht", "--pay-gas", "5")
	fails("--fee has no amount for T", "--asset", "T="+devchain.Token.String(), "--min-withdraw", "T=9")
	file := d.change("--min-withdraw", "ETH=9", "--fee", "ETH=2", "--deposits", "closed")
	clitest.MustContain(t, mustFail(t, d.args("change", "--out", file)...), "exists, and may be needed")
	want := ledger.Bridges(d.g)[0]
	want.Closed = true
	want.Assets = []ledger.Asset{{Asset: "ETH", MinWithdraw: chain.NewAmount(9), Fee: chain.NewAmount(2)}}
	if got, err := readChangeFile("--sets", file, d.g); err != nil || !reflect.DeepEqual(got.Bridges[0], want) {
		t.Errorf("%+v, %v", got, err)
	}
	clitest.MustContain(t, mustSucceed(t, d.rotate(file)...), "installed as version 2")
	fails("pass the latest installed change file with --last-change", "--pay-gas", "5")

	added := d.change("--last-change", file, "--name", "next", "--payer", d.payer,
		"--asset", "ETH2=native", "--min-withdraw", "ETH2=9", "--fee", "ETH2=1", "--limit", "ETH2=none")
	forged, err := readChangeFile("--sets", added, d.g)
	noError(t, err)
	forged.DeployedBy[0]++
	noError(t, forged.write(file))
	clitest.MustContain(t, mustFail(t, d.args("rotate", "--sets", file, "--key", d.key("listener"))...), "the new contract")
	clitest.MustContain(t, mustSucceed(t, d.rotate(added)...), "eth: installed as version 3", "next: installed as version 1")
}

func TestDeployWarnsOfAMinorityOfApprovers(t *testing.T) {
	d := deployBridge(t)
	for approvers, warns := range map[string]bool{"1/2": true, "2/4": true, "2/3": false} {
		dir := filepath.Join(t.TempDir(), "cluster")
		mustSucceed(t, "init", "--out", dir, "--listeners", "1/1", "--approvers", approvers, "--submitters", "1")
		code, _, text := clitest.Run(t, batonProgram(), "bridge", "deploy", "--dir", dir, "--name", "eth",
			"--rpc", d.rpc, "--key", d.payer,
			"--asset", "ETH=native", "--min-withdraw", "ETH=1", "--fee", "ETH=none", "--limit", "ETH=none")
		if code != 0 || strings.Contains(text, "is not a majority") != warns {
			t.Errorf("%s: %s", approvers, text)
		}
	}
}

func TestWrongStartAndInvalidSignature(t *testing.T) {
	d := deployBridge(t, "--delay", "0s")
	file := d.change("--name", "next", "--payer", d.payer,
		"--asset", "ETH2=native", "--min-withdraw", "ETH2=9", "--fee", "ETH2=1", "--limit", "ETH2=none")
	sign := d.args("rotate", "--sets", file, "--key", d.key("listener"))
	mustSucceed(t, sign...)
	f, err := readChangeFile("--sets", file, d.g)
	noError(t, err)
	f.Bridges[1].Start++
	noError(t, f.write(file))
	clitest.MustContain(t, mustFail(t, sign...), "but the file says start is")
	f.Bridges[0].Start++
	noError(t, f.write(file))
	clitest.MustContain(t, mustFail(t, sign...), "must keep")

	pause := d.args("direct", "pause", "--payer", d.payer, "--key", d.key("listener"),
		"--signature", strings.Repeat("00", 64))
	clitest.MustContain(t, mustFail(t, pause...), "is not valid")
}

func TestResolveComparesHistories(t *testing.T) {
	d := deployBridge(t)
	own := ledger.Bridges(d.g)[0]
	external, err := dialContract([]string{d.rpc}, d.g, &own, nil)
	noError(t, err)
	defer external.Close()
	held, err := external.Holdings(t.Context(), nil)
	noError(t, err)
	for history, want := range map[[32]byte]string{held.History: "nothing to resolve", {1}: "vote: "} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var response any
			switch {
			case r.URL.Path == "/v1/bridges":
				response = api.Bridges{Bridges: []api.Bridge{{
					Name: own.Name, ChainID: own.ChainID, Contract: own.Contract.String(), Events: held.Events,
				}}}
			case strings.HasPrefix(r.URL.Path, "/v1/state/"):
				// An encoded ledger.Progress: the layout, the history, two more hashes and seven counters.
				response = api.StateEntry{Value: slices.Concat([]byte{2}, history[:], make([]byte, 2*32+7*8))}
			default:
				w.WriteHeader(http.StatusBadRequest)
				response = (&api.Error{Code: api.CodeMalformed}).Body()
			}
			_ = json.NewEncoder(w).Encode(response)
		}))
		t.Cleanup(node.Close)
		resolve := []string{"bridge", "resolve", "--api", node.URL, "--rpc", d.rpc, "--key", d.key("listener")}
		clitest.MustContain(t, mustFail(t, resolve...), want)
		clitest.MustContain(t, mustFail(t, append(resolve, "--prior-resolutions", "1")...), "resolution count is 0")
	}
}
