package rootcmd

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// printedOutcome is the JSON output of a tx command whose idempotency key is not settled.
type printedOutcome struct {
	Outcome string          `json:"outcome"`
	Error   api.ErrorDetail `json:"error"`
}

// The steps run in order, against a real node.
func TestIdempotencyKeyOutcomes(t *testing.T) {
	c := apptest.NewCluster(t, 1, chain.Ledger(), apptest.Options{Balances: apptest.Balances{"ann": {"native": 100}}})
	dir := t.TempDir()
	file, saved := filepath.Join(dir, "ann.json"), filepath.Join(dir, "saved.json")
	if err := config.WriteKey(file, apptest.Key("ann")); err != nil {
		t.Fatal(err)
	}
	bob := apptest.Account("bob")
	transfer := "transfer --to " + bob.String() + " --amount "
	records := map[string]client.KeyRecord{}
	for _, step := range []struct {
		command, key string
		status       int
		outcome      string
		code         api.Code
	}{
		{transfer + "5", "paid", 0, "final", ""},
		{transfer + "5", "paid", 0, "final", ""},
		{transfer + "6", "paid", 1, "conflict", ""},
		{"cancel-key", "paid", 1, "final", ""},
		{transfer + "5 --nonce 1", "paid", 1, "rejected", api.CodeKeyUsed},
		{transfer + "5 --dry-run", "paid", 1, "rejected", api.CodeKeyUsed},

		{`send --message {"type":"from_the_next_version"}`, "overdraft", 3, "unknown", api.CodeMalformed},
		{transfer + "500", "overdraft", 1, "canceled", api.CodeRejected},
		{transfer + "5", "overdraft", 1, "canceled", ""},
		{transfer + "5 --max-height 1", "expired", 1, "canceled", api.CodeRejected},

		{transfer + "5 --nonce 4 --save " + saved, "withdrawn", 0, "saved", ""},
		{"cancel-key", "withdrawn", 0, "canceled", ""},
		{"cancel-key", "withdrawn", 0, "canceled", ""},
		{transfer + "5", "withdrawn", 1, "canceled", ""},
		{"cosign --yes " + saved, "", 1, "rejected", api.CodeKeyUsed},
	} {
		args := append(strings.Fields("tx "+step.command), "--api", c.URL(0), "--key", file, "--json")
		if step.key != "" {
			args = append(args, "--idempotency-key", step.key)
		}
		status, stdout, stderr := clitest.Run(t, batonProgram(), args...)
		var got struct {
			client.KeyRecord
			Outcome string
			Error   api.ErrorDetail
		}
		clitest.ReadJSON(t, stdout, &got)
		if status != step.status || got.Outcome != step.outcome || got.Error.Code != step.code {
			t.Fatalf("%+v: got status %d, %s%s", step, status, stdout, stderr)
		}
		if got.Outcome == "rejected" || got.Outcome == "saved" || got.Outcome == "unknown" {
			continue
		}
		if earlier, ok := records[step.key]; got.Height == 0 || ok && earlier != got.KeyRecord {
			t.Errorf("%+v: the record is %+v, and was %+v", step, got.KeyRecord, earlier)
		}
		records[step.key] = got.KeyRecord
	}
	if account, err := c.Client().Account(t.Context(), bob[:]); err != nil || account.Balances["native"] != "5" {
		t.Errorf("bob has %v, %v", account.Balances, err)
	}
}

// Even a run that has sent nothing cannot rule out that an earlier run has paid.
func TestUnsettledKeyExitsWithStatus3(t *testing.T) {
	file, _ := newKeyFile(t)
	url := clitest.Serve(t, func(w http.ResponseWriter, _ *http.Request) {
		clitest.Reply(t, w, http.StatusUnauthorized, (&api.Error{Code: api.CodeBadToken}).Body())
	})
	for _, command := range []string{
		"cancel-key",
		"transfer --amount 5 --to " + receiver,
		"transfer --amount 5 --to " + chain.ModuleAccount("shop", "fees").String(), // valid only without a bridge
	} {
		args := append(strings.Fields("tx "+command), "--api", url, "--key", file, "--idempotency-key", "k", "--json")
		status, stdout, stderr := clitest.Run(t, batonProgram(), args...)
		var got printedOutcome
		clitest.ReadJSON(t, stdout, &got)
		if status != exitUnknownOutcome || got.Outcome != "unknown" || got.Error.Code != api.CodeBadToken {
			t.Errorf("%s: got status %d, %s%s", command, status, stdout, stderr)
		}
	}
}

func TestUnreadableFileLeavesKeyUnsettled(t *testing.T) {
	file, _ := newKeyFile(t)
	missing := filepath.Join(t.TempDir(), "missing")
	url := clitest.Serve(t, (&fakeNode{t: t, response: final(t)}).serve)
	for _, command := range []string{
		"cancel-key", "transfer --amount 5 --to " + receiver, "set-threshold --threshold 1",
	} {
		for flag, value := range map[string]string{
			"--key": missing, "--cosigner": missing, "--genesis": missing, "--token": "file:" + missing,
		} {
			args := append(strings.Fields("tx "+command), "--api", url, "--idempotency-key", "k", "--json", flag, value)
			if flag != "--key" {
				args = append(args, "--key", file)
			}
			status, stdout, stderr := clitest.Run(t, batonProgram(), args...)
			var got printedOutcome
			clitest.ReadJSON(t, stdout, &got)
			if status != exitUnknownOutcome || got.Outcome != "unknown" {
				t.Errorf("%s %s: got status %d, %s%s", command, flag, status, stdout, stderr)
			}
		}
	}
}

// A repeated withdrawal needs the original receipt for its ID. Once that is pruned, the command must still succeed.
func TestRepeatedWithdrawal(t *testing.T) {
	file, _ := newKeyFile(t)
	original := api.Receipt{
		Hash: block.Hash{7}, Height: 12, Events: `[{"type":"` + ledger.EventWithdrawal + `","fields":{"id":9}}]`,
	}
	node := &fakeNode{t: t, response: func(w http.ResponseWriter, tx *block.Tx) {
		var payload struct{ Messages json.RawMessage }
		clitest.ReadJSON(t, string(tx.Payload), &payload)
		digest, err := statemachine.MessagesDigest(payload.Messages)
		if err != nil {
			t.Error(err)
		}
		record := &api.KeyRecord{Hash: original.Hash, Height: original.Height, Digest: digest}
		clitest.Reply(t, w, http.StatusConflict, (&api.Error{Code: api.CodeKeyUsed, Record: record}).Body())
	}}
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
				clitest.Reply(t, w, http.StatusOK, api.Bridges{Bridges: []api.Bridge{{Contract: "0x" + receiver[:40]}}})
			case strings.HasPrefix(r.URL.Path, "/v1/bridges/eth/payouts/"):
				clitest.Reply(t, w, http.StatusOK, api.Withdrawal{ID: 9, State: c.state})
			case r.URL.Path != "/v1/transactions/"+original.Hash.String():
				node.serve(w, r)
			case c.pruned:
				clitest.Reply(t, w, http.StatusNotFound, (&api.Error{Code: api.CodeNotFound}).Body())
			default:
				clitest.Reply(t, w, http.StatusOK, original)
			}
		})
		status, stdout, stderr := clitest.Run(t, batonProgram(), "tx", "withdraw", "--api", url, "--key", file,
			"--bridge", "eth", "--asset", "ETH", "--amount", "5", "--to", "0x"+receiver[:40], "--idempotency-key", "k",
			"--json", "--wait="+strconv.FormatBool(c.state != api.WithdrawalOpen))
		var got struct{ Outcome, Result string }
		clitest.ReadJSON(t, stdout, &got)
		if status != c.status || got.Outcome != c.outcome || got.Result != string(c.state) {
			t.Errorf("%+v: got status %d, %s%s", c, status, stdout, stderr)
		}
	}
}

func TestInvalidIdempotencyKeyFlag(t *testing.T) {
	file, _ := newKeyFile(t)
	node := &fakeNode{t: t, response: final(t)}
	url := clitest.Serve(t, node.serve)
	for _, key := range []string{"", strings.Repeat("k", statemachine.MaxIdempotencyKeyBytes+1)} {
		clitest.MustContain(t, mustFail(t, "tx", "transfer", "--api", url, "--key", file, "--to", receiver,
			"--amount", "5", "--idempotency-key", key), "1 to 64 bytes")
	}
	if len(node.txs) > 0 {
		t.Errorf("sent %s", node.txs[0].Payload)
	}
}
