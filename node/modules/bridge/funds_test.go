package bridge

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// A deposit is refused if the node reports a contract that differs from the contract in the genesis file.
func TestConfirmContract(t *testing.T) {
	set := func(n byte) chain.SignerSet {
		return chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{chain.EVMAccount(ethsig.Address{n})}}
	}
	eth, contract := ledger.Asset{Asset: "ETH", MinWithdraw: chain.NewAmount(1)}, ethsig.Address{9}
	g := chain.Genesis{
		ChainID: "test", ChainVersion: "1", Created: time.Unix(1, 0), Listeners: set(2), Approvers: set(3),
		Processor: chain.Processor{PublicKey: chain.PublicKey{5}, Bridge: set(1).PublicKeys[0]},
		Modules: []chain.Module{ledger.Module{{
			Name: "eth", ChainID: 7, Contract: contract, PayGas: 300_000, FeeAccount: chain.PublicKey{5},
			Assets: []ledger.Asset{eth},
		}}},
	}
	text, err := json.Marshal(&g)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "genesis.json")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	good := api.Bridge{Name: "eth", ChainID: 7, Contract: contract.String()}
	if err := verifyToken(&settingsFlags{genesis: path}, &good, eth.Asset, eth.Token); err != nil {
		t.Error(err)
	}
	for name, change := range map[string]func(b *api.Bridge, a *ledger.Asset){
		"contract": func(b *api.Bridge, _ *ledger.Asset) { b.Contract = ethsig.Address{8}.String() },
		"chain":    func(b *api.Bridge, _ *ledger.Asset) { b.ChainID++ },
		"asset":    func(_ *api.Bridge, a *ledger.Asset) { a.Asset = "OTHER" },
		"token":    func(_ *api.Bridge, a *ledger.Asset) { a.Token = ethsig.Address{8} },
	} {
		b, a := good, eth
		if change(&b, &a); verifyToken(&settingsFlags{genesis: path}, &b, a.Asset, a.Token) == nil {
			t.Errorf("another %s was accepted", name)
		}
	}
}

func TestDepositDistrustsTheNode(t *testing.T) {
	d := deployBridge(t)
	own := ledger.Bridges(d.g)[0]
	deposit := func(contract, to ethsig.Address) []string {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(api.Bridges{Bridges: []api.Bridge{{
				Name: own.Name, ChainID: own.ChainID, Contract: contract.String(),
				Assets: []api.BridgeAsset{{Asset: "ETH", Token: ethsig.Address{}.String()}},
			}}})
		}))
		t.Cleanup(node.Close)
		return d.args("deposit", "--api", node.URL, "--key", d.payer, "--asset", "ETH", "--amount", "1",
			"--to", to.String())
	}
	clitest.MustContain(t, mustFail(t, deposit(ethsig.Address{8}, ethsig.Address{9})...), "does not match --genesis")
	clitest.MustContain(t, mustFail(t, deposit(own.Contract, own.Contract)...), "the bridge contract's address")
}

// Repeating the command cannot fix a conflict, so its outcome is not "unknown". Neither rejection cancels the key.
func TestWithdrawRejectedAfterPayout(t *testing.T) {
	genesis := block.New(block.Header{ChainID: "test", TimeMs: 1, ChainVersion: "1"}, nil)
	for _, c := range []struct {
		appCode, outcome string
		status           int
	}{
		{ledger.CodePayoutConflict, "conflict", 1},
		{ledger.CodePayoutUnfunded, "unknown", 3},
	} {
		var canceled atomic.Bool
		url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
			switch account, isAccount := strings.CutPrefix(r.URL.Path, "/v1/accounts/"); {
			case isAccount:
				clitest.Reply(t, w, http.StatusOK, api.Account{PublicKey: account})
			case r.URL.Path == "/v1/blocks/0":
				clitest.Reply(t, w, http.StatusOK, api.NewBlock(block.Final{Block: genesis}, block.Signers{}))
			case r.URL.Path == "/v1/transactions":
				var req api.TxRequest
				if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
					t.Error(err)
				}
				if !strings.Contains(req.Payload, `"type":"withdraw"`) {
					canceled.Store(true)
				}
				rejection := api.Error{Code: api.CodeRejected, Message: "paid", AppCode: c.appCode, Retryable: true}
				clitest.Reply(t, w, http.StatusUnprocessableEntity, rejection.Body())
			default:
				http.NotFound(w, r)
			}
		})
		status, stdout, stderr := clitest.Run(t, batonProgram(), "tx", "withdraw", "--api", url,
			"--key", fundedKey(t, 0), "--bridge", "eth", "--to", ethsig.Address{9}.String(), "--asset", "ETH",
			"--amount", "400", "--idempotency-key", "order", "--wait", "--json")
		var out struct {
			Outcome string          `json:"outcome"`
			Error   api.ErrorDetail `json:"error"`
		}
		clitest.ReadJSON(t, stdout, &out)
		if status != c.status || out.Outcome != c.outcome || out.Error.AppCode != c.appCode || canceled.Load() {
			t.Errorf("%s: status %d, canceled %t: %s%s", c.appCode, status, canceled.Load(), stdout, stderr)
		}
	}
}
