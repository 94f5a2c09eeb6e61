package timeline

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// A flood of events of one kind does not evict events of other kinds, and a corrupt line does not affect other lines.
func TestLog(t *testing.T) {
	dir := t.TempDir()
	j, err := Open(blockstore.Disk(), dir, "a")
	if err != nil {
		t.Fatal(err)
	}
	recovery := adminapi.TimelineEntry{Kind: kindRecovery, Key: "r"}
	if !j.add(recovery) || j.add(recovery) {
		t.Error("an entry with a key must be added once")
	}
	for i := range 2 * maxEntriesPerKind {
		j.add(adminapi.TimelineEntry{Kind: kindLeader, Key: fmt.Sprint(i)})
	}
	if err := j.write(); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(j.path)
	if err == nil {
		err = os.WriteFile(j.path, slices.Concat([]byte("{\"ti\n"), raw), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	again, err := Open(blockstore.Disk(), dir, "a")
	if got := again.Entries(); err != nil || !reflect.DeepEqual(got, j.Entries()) || len(got) != maxEntriesPerKind+1 ||
		got[0].Key != "r" || got[1].Key != fmt.Sprint(maxEntriesPerKind) {
		t.Errorf("%d entries, %v", len(got), err)
	}
}

func TestMerge(t *testing.T) {
	entry := func(ms int64, kind, member, key, text string, by ...string) adminapi.TimelineEntry {
		return adminapi.TimelineEntry{Time: ms, Kind: kind, Member: member, Key: key, Text: text, SeenBy: by}
	}
	got := Merge([]adminapi.TimelineEntry{
		entry(100, kindSilent, "c", "", "first", "a"),
		entry(300, kindLeader, "b", "2", "no reason", "a"),
		entry(2000, kindSilent, "c", "", "second", "a"),
	}, []adminapi.TimelineEntry{
		entry(150, kindSilent, "c", "", "first", "b"),
		entry(310, kindLeader, "b", "2", "reason", "b"),
		entry(60_000, kindSilent, "c", "", "third", "b"),
	})
	want := []adminapi.TimelineEntry{
		entry(100, kindSilent, "c", "", "first", "a", "b"),
		entry(300, kindLeader, "b", "2", "reason", "a", "b"),
		entry(2000, kindSilent, "c", "", "second", "a"),
		entry(60_000, kindSilent, "c", "", "third", "b"),
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%+v", got)
	}
}
