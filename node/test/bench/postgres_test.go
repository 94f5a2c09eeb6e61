package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/baseline"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// TestPostgresLedger verifies that the comparison is fair: the ledger rejects invalid transfers, executes a repeated
// transfer only once, and commits only while a standby is connected.
func TestPostgresLedger(t *testing.T) {
	ctx := t.Context()
	s := startPostgres(t)
	const recipient = 9
	payment := func(from, nonce, amount int) *block.Tx {
		return block.SignTx(load.Key(from), fmt.Appendf(nil, `{"chain_id":%q,"public_key":%q,"nonce":%d,"messages":`+
			`[{"type":"transfer","to":%q,"asset":"native","amount":"%d"}]}`, chainID, publicHex(from), nonce, publicHex(recipient), amount))
	}
	forged := payment(2, 0, 1)
	forged.Signature[0] ^= 1
	for i, tc := range []struct {
		name    string
		tx      *block.Tx
		wantErr string
	}{
		{"valid", payment(1, 0, 5), ""},
		{"repeated", payment(1, 0, 5), ""},
		{"used nonce", payment(1, 0, 6), "nonce"},
		{"skipped nonce", payment(1, 2, 1), "nonce"},
		{"overspending", payment(2, 0, startBalance+1), "balance"},
		{"overspending to itself", payment(recipient, 0, 2*startBalance), "balance"},
		{"unknown sender", payment(load.Accounts, 0, 1), "balance"},
		{"forged", forged, "signature"},
	} {
		// The valid payment in the same batch must succeed in every case.
		got, err := postBatch(ctx, s.Nodes[i%nodes], payment(0, i, 1), tc.tx)
		if err != nil {
			t.Fatal(err)
		}
		if got[0] != "" || (got[1] == "") != (tc.wantErr == "") || !strings.Contains(got[1], tc.wantErr) {
			t.Errorf("%s: the errors are %q, want none and %q", tc.name, got, tc.wantErr)
		}
	}
	s.balanceChanges = [load.Accounts]int64{0: -8, 1: -5, recipient: 13}
	if err := errors.Join(s.check(ctx, []uint64{8, 1, 0}), s.checkBalances(ctx)); err != nil {
		t.Fatal(err)
	}
	s.balanceChanges[0]++
	if s.checkBalances(ctx) == nil {
		t.Error("a wrong balance was not detected")
	}

	db := connectToPrimary(t, s)
	if _, err := db.Exec(ctx, "CHECKPOINT"); err != nil {
		t.Fatal(err)
	}
	log, err := os.ReadFile(s.Nodes[0].Log)
	for _, want := range []string{load.CheckpointStarting, load.CheckpointComplete} {
		if !strings.Contains(string(log), want) {
			t.Errorf("the primary's log lacks %q, so the report would miss its checkpoints (%v)", want, err)
		}
	}

	stopProcess(s.Nodes[2].Process())
	if got, err := postBatch(ctx, s.Nodes[0], payment(3, 0, 1)); err != nil || got[0] != "" {
		t.Fatalf("a payment with one standby: %q, %v", got, err)
	}
	stopProcess(s.Nodes[1].Process())
	go func() { _, _ = postBatch(ctx, s.Nodes[0], payment(4, 0, 1)) }()
	if err := localnet.Await(ctx, startTimeout, "a commit that waits for a standby", func() (waiting bool, err error) {
		err = db.QueryRow(ctx, "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'SELECT pay%'").Scan(&waiting)
		return waiting, err
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.await(ctx, false); err == nil || !strings.Contains(err.Error(), "standbys take part") {
		t.Errorf("a measurement without standbys: %v, want an error about quorum commit", err)
	}
}

func startPostgres(t *testing.T) *system {
	t.Helper()
	if _, err := baseline.FindPostgres(); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	port, err := localnet.FindPorts(t.Context(), 2*validators)
	if err != nil {
		t.Fatal(err)
	}
	bed := &testbed{}
	if err := bed.open(bed.flags("test", port), nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := bed.close(false); err != nil {
			t.Error(err)
		}
	})
	// the genesis
	_, err = bed.addBaton("baton", "unused", provision.InitOptions{Out: bed.path("baton"), Fund: funds()})
	if err := errors.Join(err, bed.startPeer(t.Context(), peerPostgresBatch)); err != nil {
		t.Fatal(err)
	}
	return bed.systems[1]
}

func connectToPrimary(t *testing.T, s *system) *pgx.Conn {
	t.Helper()
	var cfg baseline.Config
	text, err := os.ReadFile(s.Nodes[0].Config)
	if err := errors.Join(err, json.Unmarshal(text, &cfg)); err != nil {
		t.Fatal(err)
	}
	db, err := pgx.Connect(t.Context(), fmt.Sprintf("postgres://bench:%s@%s/postgres", cfg.Password, cfg.Members[0].Raft))
	if err != nil {
		t.Fatal(err)
	}
	return db
}

// postBatch sends transactions in one request, and returns each transaction's error message, or "" if it succeeded.
func postBatch(ctx context.Context, n *localnet.Node, txs ...*block.Tx) (messages []string, err error) {
	var list []string
	for _, tx := range txs {
		list = append(list, fmt.Sprintf(`{"payload":%q,"signature":"%x"}`, tx.Payload, tx.Signature[:]))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, n.URL+"/v1/transactions", strings.NewReader("["+strings.Join(list, ",")+"]"))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	var results []struct{ Error struct{ Message string } }
	err = json.NewDecoder(resp.Body).Decode(&results)
	for _, r := range results {
		messages = append(messages, r.Error.Message)
	}
	return messages, err
}
