package sqlindex

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/processor"
)

// twelveEther is more than SQLite's largest integer, and has more digits than a float.
const twelveEther = "12000000000000000001"

func TestLargeAmountsAreExactOrFail(t *testing.T) {
	large, err := chain.ParseAmount(twelveEther)
	if err != nil {
		t.Fatal(err)
	}
	onBoth(t, func(w *testEnv) {
		w.start("indexer")
		w.Send("ann", chain.Transfer{To: AccountNamed("cy"), Asset: "wei", Amount: large})
		w.pay("ann", "cy", 5)
		w.caughtUp()
		cy := AccountNamed("cy").String()
		for _, tt := range []struct{ column, from string }{
			{"balance", "holdings WHERE account"},
			{"balance", "statements WHERE account"},
			{"amount", "statements WHERE account"},
			{"amount", "transfers WHERE payee"},
		} {
			from := " FROM " + tt.from + " = '" + cy + "' AND asset = "
			w.wantRows("SELECT "+tt.column+"_text"+from+"'wei'", twelveEther)
			// The column must remain numeric, even when it is compared with a string.
			w.wantRows("SELECT sum("+tt.column+")"+from+"'native' AND "+tt.column+" = '5'", "5")
			got := w.rows("SELECT " + tt.column + from + "'wei'")
			if got != twelveEther && !strings.Contains(got, "select "+tt.column+"_text") {
				w.t.Errorf("%s of %s is %s, want %s or an error", tt.column, tt.from, got, twelveEther)
			}
		}
	}, func(cfg *processor.Config) { cfg.Genesis.Balances[AccountNamed("ann")]["wei"] = large })
}

func TestUpdatingViewsKeepsDependents(t *testing.T) {
	onBoth(t, func(w *testEnv) {
		x := w.start("indexer")
		w.pay("ann", "cy", 5)
		w.caughtUp()
		x.stop()
		_, released, _ := strings.Cut(migrations[0], "CREATE VIEW transfers")
		w.exec(`DROP VIEW transfers; DROP VIEW deposits; DROP VIEW statements; DROP VIEW holdings;
			CREATE VIEW transfers` + released + `
			CREATE VIEW gold AS SELECT balance FROM holdings WHERE asset = 'gold';
			CREATE VIEW padded AS SELECT * FROM deposits UNION ALL SELECT 0, NULL, 'eth', 'nobody', 'ETH', 0`)
		if w.postgres != nil {
			w.exec(`CREATE ROLE reports; GRANT SELECT ON holdings TO reports;
				ALTER VIEW holdings SET (security_barrier = true)`)
		} else {
			w.exec(`CREATE TRIGGER guard INSTEAD OF DELETE ON Holdings BEGIN SELECT 1; END`)
		}

		w.restart(x)
		w.pay("ann", "cy", 5)
		w.audit()
		w.wantRows(`SELECT schema_version FROM index_info`, "1")
		w.wantRows(`SELECT balance_text FROM holdings WHERE asset = 'gold'`, "7")
		w.wantRows(`SELECT * FROM gold`, "7")
		w.wantRows(`SELECT account FROM padded`, "nobody")
		if w.postgres != nil {
			w.wantRows(`SELECT has_table_privilege('reports', oid, 'SELECT'), reloptions[1] FROM pg_class
				WHERE relname = 'holdings'`, "true security_barrier=true")
		} else {
			w.wantRows(`SELECT name FROM sqlite_schema WHERE type = 'trigger'`, "guard")
			w.wantRows(`SELECT sql LIKE '%too large%' FROM sqlite_schema WHERE name = 'deposits'`, "1")
		}
	})
}
