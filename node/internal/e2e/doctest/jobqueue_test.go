package doctest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/internal/modules/index/indextest"
)

// The job queue in API.md must keep a stored transaction when its worker crashes, and must not let a second worker
// overwrite it.
func TestJobQueueSQL(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	guide, err := os.ReadFile(filepath.Join(repository, "node/docs/API.md"))
	check(err)
	find := func(pattern string) string { return string(regexp.MustCompile(pattern).FindSubmatch(guide)[1]) }
	statements := strings.Split(find("(?s)job queue\n.*?```sql\n(.*?)```"), "\n\n")
	addLease, claim, swap := statements[0], statements[1], statements[2]

	location, err := indextest.NeedPostgres(t).NewDatabase(t.Context())
	check(err)
	// Each statement uses its own connection, so anything that it does not commit is lost, as in a crash.
	wantRows := func(want int64, statement string, args ...any) {
		t.Helper()
		db, err := indextest.Open(location)
		check(err)
		result, err := db.ExecContext(t.Context(), statement, args...)
		check(err)
		if got, err := result.RowsAffected(); err != nil || got != want {
			t.Errorf("%s %v: %d rows, want %d (error: %v)", statement, args, got, want, err)
		}
		check(db.Close())
	}
	const expireLeases = `UPDATE orders SET leased_until = '-infinity'`
	wantRows(0, find("const schema = `([^`]*)`"))
	wantRows(0, addLease)
	wantRows(1, `INSERT INTO orders (id, receiver, amount) VALUES (1, 'shop', '5')`)
	wantRows(1, claim)
	wantRows(0, claim)
	wantRows(1, swap, "open", "first", "first hash", 0, 1, "")
	wantRows(1, expireLeases)
	wantRows(1, claim)
	wantRows(0, swap, "open", "second", "second hash", 0, 1, "")
	wantRows(1, swap, "paid", "first", "first hash", 7, 1, "first hash")
	wantRows(0, swap, "rejected", "first", "first hash", 0, 1, "first hash")
	wantRows(1, expireLeases)
	wantRows(0, claim)
}
