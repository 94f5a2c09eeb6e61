package demo

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Three processors, and a process for each of three listeners, three approvers and two submitters. Funds move while the
// leader and one of each kind are killed.
func TestBridge(t *testing.T) {
	long(t)
	const kills = 6
	dir := filepath.Join(t.TempDir(), "cluster")
	r := command(t, "demo", "--bridge", "--json", "--duration", "13s", "--kill-every", "2s", "--clients", "2", "--dir",
		dir)
	if err := r.wait(t); err != nil {
		t.Fatalf("%v: %s\n%s", err, r.stderr.String(), r.text())
	}
	var got BridgeReport
	if err := json.Unmarshal([]byte(r.text()), &got); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d deposits %+v, %d withdrawals %+v, kills %v", got.Deposits, got.DepositMs, got.Withdrawals,
		got.WithdrawMs, got.Kills)
	if !got.OK || got.Deposits < 2 || got.Withdrawals < 2 {
		t.Errorf("%+v", got)
	}
	if a := got.Audit; a == nil || !a.Backed || a.Executed != a.Events || a.Assets[0].Held != a.Assets[0].Supply ||
		a.Assets[0].Held == "0" {
		t.Errorf("audit: %+v", a)
	}
	for _, kind := range []string{"node", "listener", "approver", "submitter"} {
		if !slices.ContainsFunc(got.Kills, func(id string) bool { return strings.HasPrefix(id, kind) }) {
			t.Errorf("no %s was killed: %v", kind, got.Kills)
		}
	}
	if len(got.Kills) != kills {
		t.Errorf("%d kills, want %d", len(got.Kills), kills)
	}
	assertNoRace(t, dir, processors+2*partiesOfSet+submitters)
}
