package backup

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

const first, begunAgain, recovered = "0-aaaaaaaa", "0-bbbbbbbb", "1800000000-cccccccc"

func name(day int, node string, height int, cluster string) string {
	return fmt.Sprintf("202701%02dT000000.000Z_%s_blocks-1-%d_cluster-%s.backup", day, node, height, cluster)
}

func dirWith(t *testing.T, names ...string) Dir {
	t.Helper()
	d := Dir(t.TempDir())
	for _, n := range names {
		if err := os.WriteFile(d.path(n), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return d
}

func wantFiles(t *testing.T, d Dir, want ...string) {
	t.Helper()
	var got []string
	err := d.List(t.Context(), "", func(n string) error { got = append(got, n); return nil })
	if err != nil || !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("the directory has %q (%v), want %q", got, err, want)
	}
}

func TestPrune(t *testing.T) {
	before := []string{name(2, "a", 9, first), name(3, "a", 10, first), name(1, "b", 1, first), "notes.backup"}
	for what, tt := range map[string]struct {
		newest  string
		removes int // from the start of before
	}{
		"more blocks":     {name(4, "a", 11, first), 1},
		"idle chain":      {name(4, "a", 10, first), 1},
		"clock set back":  {name(1, "a", 11, first), 1},
		"fewer blocks":    {name(4, "a", 8, first), 0},
		"another node":    {name(4, "b", 11, first), 0},
		"another history": {name(4, "a", 11, begunAgain), 0},
		"recovery":        {name(4, "a", 11, recovered), 0},
	} {
		t.Run(what, func(t *testing.T) {
			all := append(slices.Clone(before), tt.newest)
			d := dirWith(t, all...)
			if _, err := Prune(t.Context(), d, tt.newest, 2); err != nil {
				t.Fatal(err)
			}
			wantFiles(t, d, all[tt.removes:]...)
		})
	}
}

func TestNewest(t *testing.T) {
	for what, tt := range map[string]struct {
		names []string // the newest first
		err   string
	}{
		"height before time":  {names: []string{name(1, "a", 10, first), name(2, "b", 9, first)}},
		"equal heights":       {names: []string{name(2, "a", 9, first), name(1, "b", 9, first)}},
		"recovery with loss":  {names: []string{name(2, "a", 5, recovered), name(1, "a", 9, first)}},
		"old cluster goes on": {[]string{name(2, "a", 5, recovered), name(3, "a", 9, first)}, "two clusters"},
		"two chains":          {[]string{name(2, "a", 9, begunAgain), name(1, "a", 5, first)}, "two clusters"},
		"incomplete":          {[]string{name(1, "a", 5, first) + partSuffix}, "no archive"},
	} {
		got, err := Newest(t.Context(), dirWith(t, tt.names...))
		if tt.err == "" && got != tt.names[0] || !strings.Contains(fmt.Sprint(err), tt.err) {
			t.Errorf("%s: %q, %v", what, got, err)
		}
	}
}

// lossyDir returns other bytes than it has stored.
type lossyDir struct{ Dir }

func (lossyDir) Open(context.Context, string) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader("other")), nil
}

func TestPutLeavesNoBadFile(t *testing.T) {
	running, abandoned := name(1, "b", 1, first)+partSuffix, name(1, "c", 1, first)+partSuffix
	d := dirWith(t, running, abandoned)
	if err := os.Chtimes(d.path(abandoned), time.Time{}, time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	if Put(t.Context(), d, name(2, "a", 1, first), iotest.TimeoutReader(strings.NewReader("half"))) == nil {
		t.Error("an incomplete archive is accepted")
	}
	if Put(t.Context(), lossyDir{d}, name(3, "a", 1, first), strings.NewReader("whole")) == nil {
		t.Error("a changed archive is accepted")
	}
	wantFiles(t, d, running)
}

func FuzzDecode(f *testing.F) {
	f.Add(magic + `{"node":"node1","files":{"genesis":"e30="}}export`)
	f.Fuzz(func(t *testing.T, plain string) {
		if _, r, err := decode(strings.NewReader(plain)); err == nil {
			if export, _ := io.ReadAll(r); !strings.HasSuffix(plain, string(export)) {
				t.Errorf("the export %q is not the end of the archive", export)
			}
		}
	})
}
