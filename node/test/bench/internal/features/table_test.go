package features

import (
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestTableComparesMatchingRowsAndSizes(t *testing.T) {
	result := func(row string, size int, cpu time.Duration, peak int64) Result {
		const reference = 10 * time.Millisecond
		return Result{Row: row, Reference: "psql", Size: size, Cost: Cost{cpu, peak}, ReferenceCPU: reference}
	}
	file := filepath.Join(t.TempDir(), "results.json")
	saved := Table{result("doctor", 10, 2*time.Second, 200<<20), result("gone", 1, time.Second, 0)}
	if err := saved.Save(file); err != nil {
		t.Fatal(err)
	}
	before, err := LoadTable(file)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	now := Table{result("doctor", 1, 25*time.Millisecond, 0), result("doctor", 10, 500*time.Millisecond, 50<<20)}
	if err := now.Print(&out, before); err != nil {
		t.Fatal(err)
	}
	_, rows, _ := strings.Cut(out.String(), "\n")
	const want = "doctor 25 2.5 2000 > 500 200.0 > 50.0 200 > 50 psql"
	if got := strings.Join(strings.Fields(rows), " "); got != want {
		t.Errorf("the rows are %q, want %q", got, want)
	}
}
