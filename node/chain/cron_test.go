package chain

import (
	"testing"
	"time"
)

func TestSchedule(t *testing.T) {
	const layout = "2006-01-02 15:04"
	for _, c := range []struct{ spec, after, want string }{
		{"* * * * *", "2026-12-31 23:59", "2027-01-01 00:00"},
		{"0 0 * * *", "2026-03-01 00:00", "2026-03-02 00:00"},
		{"*/15 9-17 * * *", "2026-03-01 17:45", "2026-03-02 09:00"},
		{"5,10-30/10 * * * *", "2026-03-01 08:10", "2026-03-01 08:20"},
		{"0 0 31 * *", "2026-03-31 00:00", "2026-05-31 00:00"},
		{"0 0 29 2 *", "2096-03-01 00:00", "2104-02-29 00:00"},
		{"0 6 * * 7", "2026-03-02 00:00", "2026-03-08 06:00"},
		{"0 6 * * 1-5", "2026-03-06 06:00", "2026-03-09 06:00"},
		{"0 0 13 * 1", "2026-03-03 00:00", "2026-03-09 00:00"}, // the 13th, or a Monday
		{"0 0 13 * 1", "2026-03-09 00:00", "2026-03-13 00:00"},
		{"0 0 */2 * 1", "2026-03-10 00:00", "2026-03-23 00:00"}, // a Monday that is an odd day
	} {
		s, err := parseSchedule(c.spec)
		if err != nil {
			t.Fatalf("%s: %v", c.spec, err)
		}
		after, _ := time.Parse(layout, c.after)
		if got := time.UnixMilli(s.next(after.UnixMilli())).UTC().Format(layout); got != c.want {
			t.Errorf("%s after %s: %s, want %s", c.spec, c.after, got, c.want)
		}
	}
	for _, spec := range []string{
		"", "* * * * * *", "60 * * * *", "* * 0 * *", "*/0 * * * *", "5-1 * * * *", "5/2 * * * *", "1,,2 * * * *",
		"+1 * * * *", "0 0 30 2 *", "0 0 * * MON", "@daily",
	} {
		if _, err := parseSchedule(spec); err == nil {
			t.Errorf("%q is accepted", spec)
		}
	}
}

func FuzzStoredWork(f *testing.F) {
	f.Add((&scheduledMessage{dueMs: 1, spec: "* * * * *", message: []byte("{}")}).encode())
	f.Add((&MigrationProgress{Names: []string{"a"}}).encode())
	f.Add([]byte("*/5 1-3 1,2 * 0"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if w, err := decodeScheduled(1, data); err == nil && string(w.encode()) != string(data) {
			t.Errorf("work %x is encoded as %x", data, w.encode())
		}
		p, err := readMigration(func([]byte) ([]byte, bool, error) { return data, true, nil })
		if err == nil && string(p.encode()) != string(data) {
			t.Errorf("migration %x is encoded as %x", data, p.encode())
		}
		nowMs := testCreated.UnixMilli()
		if s, err := parseSchedule(string(data)); err == nil && s.next(nowMs) <= nowMs {
			t.Errorf("schedule %q ends", data)
		}
	})
}
