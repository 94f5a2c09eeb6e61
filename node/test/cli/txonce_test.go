package cli

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/client"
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
		"transfer --amount 5 --to " + chain.ModuleAccount("shop", "fees").String(), // requires a lookup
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
