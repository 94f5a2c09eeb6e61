package supervise

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// hash is the hash of a transaction.
type hash = [32]byte

// poison is memory that the supervisor shares with its workers. It outlives them, and nothing is written
// to a disk. The supervisor adds to list while no worker runs.
type poison struct {
	// running is the transaction that the application executes now, and trial the migration that is tried beside it.
	running, trial sharedHash
	// dryRun is anyDryRun while the application executes a dry run.
	dryRun sharedHash
	// count is the number of hashes in list whose execution ended a worker. The newest replace the oldest.
	count uint64
	list  [1023]hash
}

// anyDryRun stands for all dry runs. They need no signature, so a client could repeat a deadly one with another hash.
func anyDryRun() hash { return hash{'d', 'r', 'y'} }

// sharedHash is a hash that another process may read. Zeros stand for none.
type sharedHash [4]uint64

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

// set costs some nanoseconds.
func (s *sharedHash) set(h hash) {
	words := (*[4]uint64)(unsafe.Pointer(&h)) // in the byte order of this machine
	for i := range words {
		atomic.StoreUint64(&s[i], words[i])
	}
}

func (s *sharedHash) get() (h hash) {
	words := (*[4]uint64)(unsafe.Pointer(&h))
	for i := range words {
		words[i] = atomic.LoadUint64(&s[i])
	}
	return h
}

// known returns the hashes whose execution ended a worker.
func (c *poison) known() []hash {
	return append([]hash(nil), c.list[:min(c.count, uint64(len(c.list)))]...)
}

// blame is called when a worker has died. It returns what counts as the cause: a transaction, a trial, anyDryRun, or
// nothing. certain means that the program itself has failed. If somebody may have killed the worker instead, or several
// were running, only the second exit counts.
func (c *poison) blame(deaths map[hash]int, certain bool) (found []hash) {
	var running []hash
	for _, s := range []*sharedHash{&c.running, &c.trial, &c.dryRun} {
		if h := s.get(); h != (hash{}) {
			running = append(running, h)
		}
		s.set(hash{})
	}
	certain = certain && len(running) == 1
	for _, h := range running {
		if deaths[h]++; deaths[h] < 2 && !certain {
			continue
		}
		c.list[c.count%uint64(len(c.list))] = h
		c.count++
		found = append(found, h)
	}
	return found
}

// Executing records the transaction that the application executes now, zeros for none. If this process dies, Poison
// returns it in the next one. Without a supervisor it does nothing.
func (p *Parent) Executing(tx [32]byte) {
	if p.poison != nil {
		p.poison.running.set(tx)
	}
}

// Trying is Executing for the migration that the application tries now, beside all transactions.
func (p *Parent) Trying(migration [32]byte) {
	if p.poison != nil {
		p.poison.trial.set(migration)
	}
}

// DryRunning records whether the application executes a dry run now. Without a supervisor it does nothing.
func (p *Parent) DryRunning(running bool) {
	switch {
	case p.poison == nil:
	case running:
		p.poison.dryRun.set(anyDryRun())
	default:
		p.poison.dryRun.set(hash{})
	}
}

// DiedInDryRun reports whether a dry run has ended a worker of this supervisor.
func (p *Parent) DiedInDryRun() bool { return slices.Contains(p.Poison(), anyDryRun()) }

// Poison returns the transactions and migrations that ended workers of this supervisor.
func (p *Parent) Poison() [][32]byte {
	if p.poison == nil {
		return nil
	}
	return p.poison.known()
}

// EndIfStuck ends this process, with the stacks of all goroutines, when the application executes one transaction for
// longer than limit. Time in which this process is paused does not count. It returns when ctx ends.
func (p *Parent) EndIfStuck(ctx context.Context, limit time.Duration) {
	if p.poison == nil {
		return
	}
	const steps = 100
	tick := time.NewTicker(limit / steps)
	defer tick.Stop()
	last, same := hash{}, 0
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if tx := p.poison.running.get(); tx != last || tx == (hash{}) {
			last, same = tx, 0
		} else if same++; same >= steps {
			_ = syscall.Kill(os.Getpid(), syscall.SIGQUIT) // Go then prints the stacks and exits with status 2
			return
		}
	}
}
