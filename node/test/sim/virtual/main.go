// Command virtual writes patched copies of several Go runtime files, and an overlay file for `go test -overlay`. The
// patches make a testing/synctest bubble deterministic for a given seed:
//
//   - BATON_SEED determines the runtime's random choices: select cases, map iteration order, the order of timers that
//     fire at the same time, math/rand, and goroutine scheduling.
//   - The real clock has no influence. Goroutines are not preempted on a timer, and goroutines outside the bubble never
//     overtake goroutines inside it.
//   - A goroutine that is blocked on a sync.Mutex counts as idle, as if it were blocked on a channel. Otherwise virtual
//     time would stop whenever the holder of the mutex waits for time to pass.
//
// Determinism requires GOMAXPROCS=1, and garbage collection may run only while all goroutines in the bubble are
// blocked. Without BATON_SEED, the runtime behaves almost as usual. Usage: virtual DIR
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// change replaces a string that must occur exactly once in its file.
type change struct{ old, new string }

// changes lists the patches by file name, relative to the directory of the runtime package.
var changes = map[string][]change{
	// A map's iteration order depends on the hashes of its keys, and a pointer's hash depends on its address, which
	// varies between runs. Start every probe sequence at the first group, so that a key's slot depends only on earlier
	// insertions and deletions. Hashes still matter in large maps, which have been sized for more than 896 entries and
	// are split into several tables.
	"../internal/runtime/maps/map.go": {{"	return h >> 7\n", "	return 0\n"}},
	"runtime2.go": {{
		"	waitReasonSyncCondWait:          true,\n	waitReasonSynctestWaitGroupWait: true,\n",
		"	waitReasonSyncCondWait:          true,\n	waitReasonSyncMutexLock:         " +
			"true,\n	waitReasonSyncRWMutexRLock:      true,\n" +
			"	waitReasonSyncRWMutexLock:       true,\n	waitReasonSynctestWaitGroupWait: true,\n",
	}},
	"rand.go": {
		{
			"func rand() uint64 {\n",
			"func rand() uint64 {\n	if b := getg().bubble; b != nil && b.drawn {\n		return b.draw()\n	}\n",
		},
		// The heap's base address is randomized before any bubble exists, and it affects the iteration order of large
		// maps with pointer keys. Use a fixed seed.
		{
			"	globalRand.state.Init(*seed)\n",
			"	clear(seed[:])\n	seed[0] = 1\n	globalRand.state.Init(*seed)\n",
		},
	},
	"synctest.go": {
		{
			"	done    bool   // true if main has exited\n",
			"	done    bool   // true if main has exited\n	drawn   bool   // BATON_SEED is set\n	seed    " +
				"uint64\n",
		},
		{"	const synctestBaseTime", `	if text := gogetenv("BATON_SEED"); text != "" {
		for _, c := range []byte(text) {
			bubble.seed = bubble.seed*10 + uint64(c-'0')
		}
		bubble.drawn, oneSchedule = true, true
	}
	const synctestBaseTime`},
		{
			"type synctestDeadlockError struct {",
			`// oneSchedule is set when only the goroutines of the bubble and BATON_SEED determine their order.
var oneSchedule bool

// draw is splitmix64.
//
//go:nosplit
func (b *synctestBubble) draw() uint64 {
	b.seed += 0x9e3779b97f4a7c15
	z := b.seed
	z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9
	z = (z ^ (z >> 27)) * 0x94d049bb133111eb
	return z ^ (z >> 31)
}

type synctestDeadlockError struct {`,
		},
	},
	"select.go": {{
		"		j := cheaprandn(uint32(norder + 1))\n",
		"		j := 0\n		if gp := getg(); gp.bubble != nil && gp.bubble.drawn {\n			j = " +
			"int(gp.bubble.draw() % uint64(norder+1))\n" +
			"		} else {\n			j = int(cheaprandn(uint32(norder + 1)))\n		}\n",
	}},
	"time.go": {
		{"			t.rand = cheaprand()\n", "			t.rand = uint32(getg().bubble.draw() >> 32)\n"},
		// Pebble measures time from process start, so the interval between process start and the bubble's clock must be
		// the same in every run.
		{
			"	return time_now()\n",
			"	if !oneSchedule && gogetenv(\"BATON_SEED\") != \"\" {\n		return 946684800, 0, " +
				"946684800e9\n	}\n	return time_now()\n",
		},
	},
	"proc.go": {
		// Each thread allocates memory on the heap. If the number of threads varies between runs, all addresses shift,
		// which changes the iteration order of large maps with pointer keys. So wait briefly for a thread to become
		// idle before creating a new thread.
		{"	nmp := mget()\n", `	nmp := mget()
	for i := 0; nmp == nil && i < 1000 && mcount() > 2 && gogetenv("BATON_SEED") != ""; i++ {
		unlock(&sched.lock)
		usleep(20)
		lock(&sched.lock)
		nmp = mget()
	}
`},
		{
			"func retake(now int64) uint32 {\n",
			"func retake(now int64) uint32 {\n	if oneSchedule {\n		return 0\n	}\n",
		},
		{
			"	if pp.schedtick%61 == 0 && !sched.runq.empty() {\n",
			"	if !oneSchedule && pp.schedtick%61 == 0 && !sched.runq.empty() {\n",
		},
		{
			"	if randomizeScheduler && next && randn(2) == 0 {\n",
			"	if oneSchedule && next && (gp.bubble == nil || gp.bubble.draw()&3 == 0) {\n		next = " +
				"false\n	}\n	if randomizeScheduler && next && randn(2) == 0 {\n",
		},
	},
	// The real clock wakes the background scavenger. If it takes a slot in a run queue that then overflows, a different
	// set of goroutines moves to the global queue, which changes their order. So leave it asleep.
	"mgcscavenge.go": {{
		"func (s *scavengerState) wake() {\n",
		"func (s *scavengerState) wake() {\n" +
			"	if oneSchedule {\n		s.sysmonWake.Store(0)\n		return\n	}\n",
	}},
	"sema.go": {{
		"func internal_sync_nanotime() int64 {\n",
		"func internal_sync_nanotime() int64 {\n	if b := getg().bubble; b != nil {\n		return b.now\n	}\n",
	}},
}

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: virtual DIR")
		os.Exit(2)
	}
	if err := write(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func write(dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	replace := map[string]string{}
	directory, err := exec.CommandContext(context.Background(), "go", "list", "-f", "{{.Dir}}", "runtime").Output()
	if err != nil {
		return fmt.Errorf("find the runtime: %w", err)
	}
	for name, list := range changes {
		path := filepath.Join(strings.TrimSpace(string(directory)), name)
		replace[path] = filepath.Join(dir, filepath.Base(name))
		if err := apply(path, replace[path], list); err != nil {
			return err
		}
	}
	list, err := json.MarshalIndent(map[string]any{"Replace": replace}, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), list, 0o644)
}

// apply writes a patched copy of a file. It fails if a patch does not match the source of this Go version.
func apply(from, to string, list []change) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	s := string(text)
	for _, c := range list {
		if n := strings.Count(s, c.old); n != 1 {
			return fmt.Errorf("%s in %s has %d matches, want 1, for %q", from, runtime.Version(), n, c.old)
		}
		s = strings.Replace(s, c.old, c.new, 1)
	}
	return os.WriteFile(to, []byte(s), 0o644)
}
