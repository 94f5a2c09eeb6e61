package supervise

import (
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// workHash identifies a unit of application work, such as a transaction.
type workHash = [32]byte

// maxRunning is the maximum number of units of work that can be recorded as running at the same time. A leader may run
// up to 256 fetches concurrently.
const maxRunning = 512

// The supervisor blames a whole group of work once either of these limits is reached (internals/execution.md A8).
const (
	// maxGroupPoison is the number of units of work that have been blamed individually. A single faulty order must not
	// block the other orders of its group.
	maxGroupPoison = 3
	// maxGroupCrashes is the number of deaths for which the group's work was the only suspect. It ends the deaths
	// even if the blame is never certain and no order runs twice. It is higher because such a death may be unrelated.
	maxGroupCrashes = 5
)

// workItem is a unit of application work, such as a transaction or a query. It lives in shared memory, so it must not
// contain pointers.
type workItem struct {
	id     workHash
	name   [93]byte // human-readable description
	length uint8    // bytes used in name
	used   bool     // false in a free slot
	rank   uint8    // see Parent.Begin

	group      workHash // zero if there is none; see Parent.SetGroup
	background bool
}

func newWorkItem(id workHash, name string, rank uint8) workItem {
	w := workItem{id: id, used: true, rank: rank}
	w.length = uint8(copy(w.name[:], name))
	return w
}

func (w *workItem) String() string { return string(w.name[:w.length]) }

// poisonTable is the memory that the supervisor shares with its workers, in order to identify work that crashes them.
// It outlives the workers but is never written to disk. The supervisor accesses it only while no worker is running.
type poisonTable struct {
	// running lists the work that the application is currently executing.
	running [maxRunning]workItem
	// list is a ring buffer of the work that has crashed a worker, and count is the total number of entries ever added
	// to it.
	count uint64
	list  [1024]workItem
	// crash describes how the previous worker died.
	crash crashRecord
}

// createSharedMemory creates the shared memory and maps it into this process. Workers inherit the returned file.
func createSharedMemory() (*os.File, *poisonTable, error) {
	f, err := memoryFile()
	if err != nil {
		return nil, nil, fmt.Errorf("create the memory shared with workers: %w", err)
	}
	if err := f.Truncate(int64(unsafe.Sizeof(poisonTable{}))); err != nil {
		return nil, nil, fmt.Errorf("create the memory shared with workers: %w", err)
	}
	c, err := mapMemory(f)
	return f, c, err
}

// inheritMemory maps the shared memory inherited from the supervisor. It returns nil if the supervisor is an older
// binary, in which case the descriptor is closed or refers to something else.
func inheritMemory() (*poisonTable, error) {
	var info unix.Stat_t
	if unix.Fstat(sharedMemoryFD, &info) != nil || info.Mode&unix.S_IFMT != unix.S_IFREG ||
		info.Size != int64(unsafe.Sizeof(poisonTable{})) {
		return nil, nil
	}
	f := os.NewFile(sharedMemoryFD, "shared memory")
	defer f.Close() //nolint:errcheck // the mapping stays
	return mapMemory(f)
}

// mapMemory maps f for the lifetime of the process.
func mapMemory(f *os.File) (*poisonTable, error) {
	b, err := unix.Mmap(int(f.Fd()), 0, int(unsafe.Sizeof(poisonTable{})),
		unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map the memory shared with workers: %w", err)
	}
	return (*poisonTable)(unsafe.Pointer(&b[0])), nil
}

func (c *poisonTable) add(w workItem) {
	c.list[c.count%uint64(len(c.list))] = w
	c.count++
}

// maybeBlameGroup adds the group of w to the list and returns it, if the group has reached one of its limits. crashes
// is the number of recent crashes in which the group was suspected.
func (c *poisonTable) maybeBlameGroup(w workItem, crashes int) (group workItem, blamed bool) {
	if w.group == (workHash{}) {
		return workItem{}, false
	}
	members := map[workHash]bool{}
	for i := range c.list {
		if c.list[i].group == w.group {
			members[c.list[i].id] = true
		}
	}
	if len(members) < maxGroupPoison && crashes < maxGroupCrashes {
		return workItem{}, false
	}
	group = newWorkItem(w.group, w.String()+" in several orders of one account", w.rank)
	c.add(group)
	return group, true
}

// attributeCrash is called after a worker has died. It determines which running work, if any, caused the crash, adds
// that work and possibly its group to the list, and returns the new entries. certain means that the worker crashed by
// itself rather than being killed. crashes counts how often each unit of work and each group has been suspected before.
//
// Each node learns about poison separately, so one order can crash every node once, or twice if the blame is uncertain
// (internals/execution.md A7).
func (c *poisonTable) attributeCrash(crashes map[workHash]int, certain bool) (found []workItem) {
	running := map[workHash]workItem{}
	lowest := uint8(math.MaxUint8)
	for _, w := range &c.running {
		if w.used {
			running[w.id] = w
			lowest = min(lowest, w.rank)
		}
	}
	alone := len(running) == 1
	suspects := slices.DeleteFunc(slices.Collect(maps.Values(running)), func(w workItem) bool {
		return w.rank > lowest || w.rank > 0 && !certain
	})
	for _, w := range suspects {
		// A busy account's work is running during many crashes, including those that a stranger's work causes. A crash
		// with several suspects therefore does not count against a group. Background work is running even more often,
		// so it counts only if it is blamed itself and nothing else was running.
		if w.background && !alone {
			w.group = workHash{}
		}
		if len(suspects) == 1 && !w.background && w.group != (workHash{}) {
			crashes[w.group]++
		}
		if crashes[w.id]++; crashes[w.id] >= 2 || w.rank == 0 && certain && alone {
			c.add(w)
			found = append(found, w)
		}
		if group, blamed := c.maybeBlameGroup(w, crashes[w.group]); blamed {
			found = append(found, group)
		}
	}
	return found
}

// Begin records that the application is starting a unit of work, and returns the slot to pass to End. Without a
// supervisor it does nothing.
//
// If the process dies before End is called, only the running work with the lowest rank is suspected. Work of rank 0 is
// blamed immediately if it was running alone and the process was not killed, and otherwise on the second death. Work
// of a higher rank is blamed only after two deaths in which the process was not killed.
func (p *Parent) Begin(id [32]byte, name string, rank uint8) (slot int) {
	select {
	case slot = <-p.slots:
		p.poison.running[slot] = newWorkItem(id, name, rank)
		return slot
	default:
		return -1
	}
}

// SetGroup assigns the work in slot, as returned by Begin, to a group of similar work, in place of any earlier group.
// After several crashes or hangs, the group's id appears in Poison too. background marks work that runs for long, and
// is therefore often running by coincidence during a crash.
func (p *Parent) SetGroup(slot int, group [32]byte, background bool) {
	if slot >= 0 {
		w := &p.poison.running[slot]
		w.group, w.background = group, background
	}
}

// End records that the work in slot, as returned by Begin, has finished.
func (p *Parent) End(slot int) {
	if slot >= 0 {
		p.poison.running[slot].used = false
		p.slots <- slot
	}
}

// Poison returns the work that has crashed earlier workers of this supervisor, as a map from id to description.
func (p *Parent) Poison() map[[32]byte]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := map[workHash]string{}
	for i := 0; p.poison != nil && i < int(min(p.poison.count, uint64(len(p.poison.list)))); i++ {
		known[p.poison.list[i].id] = p.poison.list[i].String()
	}
	return known
}

// ReportHang adds work that hangs to Poison, and reports whether that has added its group too. group may be zero.
func (p *Parent) ReportHang(id, group [32]byte, name string) (groupBlamed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.poison == nil {
		return false
	}
	w := newWorkItem(id, name, 0)
	w.group = group
	p.poison.add(w)
	_, groupBlamed = p.poison.maybeBlameGroup(w, 0)
	return groupBlamed
}

// Restart cancels the worker's context, because only a new process can get rid of a hung goroutine. From then on,
// Restarting returns true.
func (p *Parent) Restart() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stop != nil {
		p.restarting.Store(true)
		p.stop()
	}
}

// Restarting reports whether Restart was called. The worker should then exit with [StatusRestart].
func (p *Parent) Restarting() bool { return p.restarting.Load() }
