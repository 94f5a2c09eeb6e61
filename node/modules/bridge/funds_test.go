package bridge

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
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

// fakeNode simulates a node that serves block 0 and empty accounts, and passes each transaction to submit.
func fakeNode(t *testing.T, submit func(http.ResponseWriter, api.TxRequest)) http.HandlerFunc {
	t.Helper()
	genesis := block.New(block.Header{ChainID: "test", TimeMs: 1, ChainVersion: "1"}, nil)
	return func(w http.ResponseWriter, r *http.Request) {
		switch account, isAccount := strings.CutPrefix(r.URL.Path, "/v1/accounts/"); {
		case isAccount:
			clitest.Reply(t, w, http.StatusOK, api.Account{PublicKey: account})
		case r.URL.Path == "/v1/blocks/0":
			clitest.Reply(t, w, http.StatusOK, api.NewBlock(block.Final{Block: genesis}, block.Signers{}))
		case r.URL.Path == "/v1/transactions" && r.Method == http.MethodPost:
			var req api.TxRequest
			if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
				t.Error(err)
			}
			submit(w, req)
		default:
			t.Errorf("unexpected %s %s", r.Method, r.URL)
			http.NotFound(w, r)
		}
	}
}

// A chain without bridges rejects a withdrawal as an unknown message type. That would mean nothing to a user, so the
// command has to explain it.
func TestWithdrawWithoutBridges(t *testing.T) {
	node := fakeNode(t, func(w http.ResponseWriter, _ api.TxRequest) {
		refusal := api.Error{Code: api.CodeMalformed, Message: `message 0: unknown type "withdraw"`}
		clitest.Reply(t, w, http.StatusBadRequest, refusal.Body())
	})
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/bridges" {
			clitest.Reply(t, w, http.StatusOK, api.Bridges{})
			return
		}
		node(w, r)
	})
	text := mustFail(t, "tx", "withdraw", "--api", url, "--key", newKeyFile(t), "--bridge", "eth", "--asset", "ETH",
		"--amount", "5", "--to", "0x00000000000000000000000000000000000000aa")
	clitest.MustContain(t, text, "the chain has no bridges")
}

// A repeated withdrawal needs the original receipt for its ID. Once that is pruned, the command must still succeed.
func TestRepeatedWithdrawal(t *testing.T) {
	file, address := newKeyFile(t), ethsig.Address{9}.String()
	original := api.Receipt{
		Hash: block.Hash{7}, Height: 12, Events: `[{"type":"` + ledger.EventWithdrawal + `","fields":{"id":9}}]`,
	}
	node := fakeNode(t, func(w http.ResponseWriter, req api.TxRequest) {
		var payload struct{ Messages json.RawMessage }
		clitest.ReadJSON(t, req.Payload, &payload)
		digest, err := statemachine.MessagesDigest(payload.Messages)
		if err != nil {
			t.Error(err)
		}
		record := &api.KeyRecord{Hash: original.Hash, Height: original.Height, Digest: digest}
		clitest.Reply(t, w, http.StatusConflict, (&api.Error{Code: api.CodeKeyUsed, Record: record}).Body())
	})
	for _, c := range []struct {
		pruned  bool
		state   api.WithdrawalState
		status  int
		outcome string
	}{
		{false, api.WithdrawalOpen, 0, "final"},
		{false, api.WithdrawalPaid, 0, "final"},
		{false, api.WithdrawalReturned, 1, "returned"},
		{false, api.WithdrawalConflict, 1, "conflict"},
		{true, api.WithdrawalPaid, 0, "final"},
		{true, api.WithdrawalReturned, 1, "returned"},
	} {
		url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path == "/v1/status":
				clitest.Reply(t, w, http.StatusOK, api.Status{ChainID: "test"})
			case r.URL.Path == "/v1/bridges":
				clitest.Reply(t, w, http.StatusOK, api.Bridges{Bridges: []api.Bridge{{Contract: address}}})
			case strings.HasPrefix(r.URL.Path, "/v1/bridges/eth/payouts/"):
				clitest.Reply(t, w, http.StatusOK, api.Withdrawal{ID: 9, State: c.state})
			case r.URL.Path != "/v1/transactions/"+original.Hash.String():
				node(w, r)
			case c.pruned:
				clitest.Reply(t, w, http.StatusNotFound, (&api.Error{Code: api.CodeNotFound}).Body())
			default:
				clitest.Reply(t, w, http.StatusOK, original)
			}
		})
		status, stdout, stderr := clitest.Run(t, batonProgram(), "tx", "withdraw", "--api", url, "--key", file,
			"--bridge", "eth", "--asset", "ETH", "--amount", "5", "--to", address, "--idempotency-key", "k",
			"--json", "--wait="+strconv.FormatBool(c.state != api.WithdrawalOpen))
		var got struct{ Outcome, Result string }
		clitest.ReadJSON(t, stdout, &got)
		if status != c.status || got.Outcome != c.outcome || got.Result != string(c.state) {
			t.Errorf("%+v: got status %d, %s%s", c, status, stdout, stderr)
		}
	}
}

// Repeating the command cannot fix a conflict, so its outcome is not "unknown". Neither rejection cancels the key.
func TestWithdrawRejectedAfterPayout(t *testing.T) {
	for _, c := range []struct {
		appCode, outcome string
		status           int
	}{
		{ledger.CodePayoutConflict, "conflict", 1},
		{ledger.CodePayoutUnfunded, "unknown", 3},
	} {
		var canceled atomic.Bool
		url := clitest.Serve(t, fakeNode(t, func(w http.ResponseWriter, req api.TxRequest) {
			if !strings.Contains(req.Payload, `"type":"withdraw"`) {
				canceled.Store(true)
			}
			rejection := api.Error{Code: api.CodeRejected, Message: "paid", AppCode: c.appCode, Retryable: true}
			clitest.Reply(t, w, http.StatusUnprocessableEntity, rejection.Body())
		}))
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

func TestWithdrawalFromRealClusterRequiresKey(t *testing.T) {
	// Linux delivers connections to this address locally, but it is not a loopback address.
	const remote = "http://0.0.0.0:1"
	clitest.MustContain(t, mustFail(t, "tx", "withdraw", "--api", remote, "--key", newKeyFile(t), "--bridge", "eth",
		"--asset", "ETH", "--amount", "1", "--to", "0x1111111111111111111111111111111111111111"), "--idempotency-key ")
}
