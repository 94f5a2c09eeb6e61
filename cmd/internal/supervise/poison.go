package supervise

import (
	"fmt"
	"math"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// hash identifies a piece of the application's work, such as a transaction.
type hash = [32]byte

// maxRunning is the most pieces of work that are recorded at a time. A leader has up to 256 fetches.
const maxRunning = 512

// work is a piece of the application's work. It contains no pointer, because two processes share it.
type work struct {
	id     hash
	name   [93]byte // for people
	length uint8    // of name
	used   bool     // false in a free slot
	rank   uint8    // see Parent.Begin
}

func newWork(id hash, name string, rank uint8) work {
	w := work{id: id, used: true, rank: rank}
	w.length = uint8(copy(w.name[:], name))
	return w
}

func (w *work) String() string { return string(w.name[:w.length]) }

// poison is memory that the supervisor shares with its workers. It outlives them, and nothing is written to a disk. The
// supervisor uses it only while no worker runs.
type poison struct {
	// running has the work that the application executes now.
	running [maxRunning]work
	// count is the number of entries of list, the work that has ended a worker. The newest replace the oldest.
	count uint64
	list  [1024]work
	// death is that of the worker before the present one.
	death death
}

// shareMemory makes the memory and maps it into this process. Workers inherit the file.
func shareMemory() (*os.File, *poison, error) {
	f, err := memoryFile()
	if err != nil {
		return nil, nil, fmt.Errorf("memory for the workers: %w", err)
	}
	if err := f.Truncate(int64(unsafe.Sizeof(poison{}))); err != nil {
		return nil, nil, fmt.Errorf("memory for the workers: %w", err)
	}
	c, err := mapMemory(f)
	return f, c, err
}

// inheritMemory maps the memory of the supervisor. It returns nil if an older program is the supervisor: then the
// descriptor is none, or something else.
func inheritMemory() (*poison, error) {
	var info unix.Stat_t
	if unix.Fstat(sharedMemory, &info) != nil || info.Mode&unix.S_IFMT != unix.S_IFREG ||
		info.Size != int64(unsafe.Sizeof(poison{})) {
		return nil, nil
	}
	f := os.NewFile(sharedMemory, "shared memory")
	defer f.Close() //nolint:errcheck // the mapping stays
	return mapMemory(f)
}

// mapMemory maps the memory until the process ends.
func mapMemory(f *os.File) (*poison, error) {
	b, err := unix.Mmap(int(f.Fd()), 0, int(unsafe.Sizeof(poison{})), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map the memory for the workers: %w", err)
	}
	return (*poison)(unsafe.Pointer(&b[0])), nil
}

func (c *poison) add(w work) {
	c.list[c.count%uint64(len(c.list))] = w
	c.count++
}

// blame is called when a worker has died. It returns the work that counts as the cause, which may be none. certain
// means that the program itself has failed, and nobody has killed it. deaths counts the earlier suspicions.
func (c *poison) blame(deaths map[hash]int, certain bool) (found []work) {
	running := map[hash]work{}
	lowest := uint8(math.MaxUint8)
	for _, w := range &c.running {
		if w.used {
			running[w.id] = w
			lowest = min(lowest, w.rank)
		}
	}
	for _, w := range running {
		if w.rank > lowest || w.rank > 0 && !certain {
			continue
		}
		if deaths[w.id]++; deaths[w.id] >= 2 || w.rank == 0 && certain && len(running) == 1 {
			c.add(w)
			found = append(found, w)
		}
	}
	return found
}

// Begin records that the application begins a piece of work, and returns the argument for End. If this process ends in
// between, the work counts as the cause: at once if it ran alone and the process was not killed, otherwise the second
// time. Only the running work of the lowest rank is suspected. A rank above 0 always needs two deaths without a kill.
// Without a supervisor Begin does nothing.
func (p *Parent) Begin(id [32]byte, name string, rank uint8) (slot int) {
	select {
	case slot = <-p.slots:
		p.poison.running[slot] = newWork(id, name, rank)
		return slot
	default:
		return -1
	}
}

// End records the end of the work that Begin has recorded.
func (p *Parent) End(slot int) {
	if slot >= 0 {
		p.poison.running[slot].used = false
		p.slots <- slot
	}
}

// Poison returns the names of the work that has ended workers of this supervisor, by id.
func (p *Parent) Poison() map[[32]byte]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := map[hash]string{}
	for i := 0; p.poison != nil && i < int(min(p.poison.count, uint64(len(p.poison.list)))); i++ {
		known[p.poison.list[i].id] = p.poison.list[i].String()
	}
	return known
}

// Restart adds work that does not end to Poison, and ends the context of this worker: only a new process gets rid of
// that work. Restarting is true from then on.
func (p *Parent) Restart(id [32]byte, name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.poison != nil {
		p.poison.add(newWork(id, name, 0))
	}
	if p.stop != nil {
		p.restarting.Store(true)
		p.stop()
	}
}

// Restarting reports whether Restart was called. The worker should then exit with [StatusRestart].
func (p *Parent) Restarting() bool { return p.restarting.Load() }
