package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var age = flag.Int("age", 20_000, "number of blocks and state entries with which the year scenario starts")

// yearFiles returns the files that the year scenario needs on its machines.
func yearFiles(t *testing.T) map[string]string {
	t.Helper()
	const pack = `MAIN=node/test/e2e/year/billing/v%d VERSION=%[1]d.0.0 scripts/deb/build.sh "$OUT"`
	return map[string]string{
		"baton.deb": build(t, fmt.Sprintf(pack, 1)),
		"next.deb":  build(t, fmt.Sprintf(pack, 2)),
		"year":      build(t, `CGO_ENABLED=0 go build -o "$OUT" ./node/test/e2e/year`),
		"age":       build(t, fmt.Sprintf(`echo %d >"$OUT/age"`, *age)),
		"play":      "testdata/play.sh",
	}
}

// logMemory logs the resident set size of the lab's largest baton process until stop is called. It appends lines of
// Unix milliseconds and KiB to the file "memory" on the shared volume, where the machines can read them.
func (l *lab) logMemory() (stop func()) {
	volume := filepath.Join(l.dir, "backup-volume")
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(500 * time.Millisecond):
			}
			// This fails until the first machine has booted. The reader reports missing measurements.
			if f, err := os.OpenFile(volume+"/memory", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644); err == nil {
				_, _ = fmt.Fprintln(f, time.Now().UnixMilli(), largestProcess(volume))
				_ = f.Close()
			}
		}
	}()
	return func() { done <- struct{}{} }
}

// largestProcess returns the largest resident set, in KiB, of the baton processes that have mounted the volume. It
// ignores errors, because a process may exit at any time.
func largestProcess(volume string) (largest int) {
	ours, _ := os.Stat(volume)
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range processes {
		if name, _ := os.ReadFile(dir + "/comm"); string(name) != "baton\n" {
			continue
		}
		if mounted, _ := os.Stat(dir + "/root/mnt/backup"); os.SameFile(ours, mounted) {
			status, _ := os.ReadFile(dir + "/status")
			_, rest, _ := strings.Cut(string(status), "VmRSS:")
			var size int
			_, _ = fmt.Sscan(rest, &size)
			largest = max(largest, size)
		}
	}
	return largest
}
