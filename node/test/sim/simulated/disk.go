package simulated

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
)

// Disk is an in-memory file system. It tracks which data has been synced, so that Crashed can return what would
// survive a power failure. Unlike Pebble's crashable file system, which copies the whole file on each fsync, it is
// fast, and it always loses the same data for the same seed.
type Disk struct {
	mu     sync.Mutex // never held while time passes
	root   *inode
	locked map[string]bool
	rng    *rand.Rand

	fault      DiskFault
	changed    *sync.Cond // signaled when fault changes
	everFailed bool
	crashes    *[]*Disk       // see CrashesDuring
	restores   map[string]int // see Restores
}

var _ blockstore.FS = (*Disk)(nil)

// DiskFault describes how a disk misbehaves. The zero value is a healthy disk.
type DiskFault struct {
	Slow time.Duration // an fsync takes up to this long
	Hang bool          // fsyncs do not return
	Fail bool          // fsyncs fail
	Full bool          // there is no free space
	Low  bool          // only 100 MiB are free

	// TestWrites extends Slow and Hang, which otherwise affect only the store, to the node's periodic test writes.
	TestWrites bool
}

var errIO = &fs.PathError{Op: "fsync", Path: "disk", Err: syscall.EIO}

// failureDelay is the time that an fsync takes to fail.
const failureDelay = time.Millisecond

// inode is a file or a directory.
type inode struct {
	children map[string]*inode // a directory's entries; nil for a file
	synced   map[string]*inode // the durable entries of a directory

	data    fileContent
	durable fileContent
	dirty   []*span // data that was not synced
	mod     time.Time
}

// span is a range of bytes that was written in one piece.
type span struct {
	from, to int
	syncing  bool // an fsync has started, so later writes must not extend this span
}

func newDir() *inode { return &inode{children: map[string]*inode{}, synced: map[string]*inode{}} }

// NewDisk returns an empty disk. rng decides which unsynced data a power failure loses.
func NewDisk(rng *rand.Rand) *Disk {
	d := &Disk{root: newDir(), locked: map[string]bool{}, restores: map[string]int{}, rng: rng}
	d.changed = sync.NewCond(&d.mu)
	return d
}

// SetFault sets the disk's fault, replacing any previous fault.
func (d *Disk) SetFault(f DiskFault) {
	d.mu.Lock()
	d.fault = f
	d.mu.Unlock()
	d.changed.Broadcast()
}

// Failed reports whether an fsync on this disk has ever failed.
func (d *Disk) Failed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.everFailed
}

// Crashed returns a copy of the disk as it would be after a power failure. All synced data survives. Each unsynced
// page and directory entry survives with a probability that is chosen at random for the whole disk.
func (d *Disk) Crashed() *Disk {
	d.mu.Lock()
	percent := d.randomKept()
	d.mu.Unlock()
	return d.copy(percent)
}

// randomKept randomly chooses the percentage of unsynced data that survives a power failure. The caller must hold mu.
func (d *Disk) randomKept() int { return []int{0, 0, 50, 100}[d.rng.IntN(4)] }

// CrashesDuring calls work, and returns one disk for each fsync that work performs, showing what a power failure at
// that point would have left.
func (d *Disk) CrashesDuring(work func()) (crashes []*Disk) {
	record := func(list *[]*Disk) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.crashes = list
	}
	record(&crashes)
	work()
	record(nil)
	return crashes
}

// Killed returns a copy of the disk as it would be after its process was killed, which loses no data. The killed
// process keeps using the original disk, so its further writes have no effect on the copy.
func (d *Disk) Killed() *Disk { return d.copy(100) }

// CopyDir copies a directory atomically, like a volume snapshot. It replaces any existing directory at the
// destination.
func (d *Disk) CopyDir(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, err := d.get(from)
	if err != nil {
		return err
	}
	dir, last, err := d.find(to)
	if err != nil {
		return err
	}
	dir.children[last] = d.copyInode(i, 100, map[*inode]*inode{})
	return nil
}

// copy returns a copy of the disk that keeps the given percentage of the unsynced data. It also clears the original
// disk's fault, so that the old process can exit.
func (d *Disk) copy(percent int) *Disk {
	defer d.SetFault(DiskFault{})
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.copyLocked(percent)
}

func (d *Disk) copyLocked(percent int) *Disk {
	n := NewDisk(d.rng)
	n.restores = maps.Clone(d.restores)
	n.root = d.copyInode(d.root, percent, map[*inode]*inode{})
	return n
}

// Backup returns a copy of a directory at this moment.
func (d *Disk) Backup(directory string) *Backup {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, err := d.get(directory)
	if err != nil {
		return &Backup{directory, newDir()}
	}
	return &Backup{directory, d.copyInode(i, 100, map[*inode]*inode{})}
}

// Backup is a point-in-time copy of a directory. Restoring it later produces a stale copy.
type Backup struct {
	directory string
	data      *inode
}

// Restore replaces the directory that b was taken from with b's contents. Each Backup can be restored only once.
func (d *Disk) Restore(b *Backup) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if dir, last, err := d.find(b.directory); err == nil {
		dir.children[last], dir.synced[last] = b.data, b.data
		d.restores[b.directory]++
	}
}

// SyncEntry makes the creation or removal of name durable, regardless of the disk's fault.
func (d *Disk) SyncEntry(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	dir, last, err := d.find(name)
	if err != nil {
		return
	}
	delete(dir.synced, last)
	if i := dir.children[last]; i != nil {
		dir.synced[last] = i
	}
}

// Restores returns how often Restore has replaced a directory. The count survives crashes.
func (d *Disk) Restores(directory string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.restores[directory]
}

func (d *Disk) copyInode(i *inode, percent int, done map[*inode]*inode) *inode {
	if c := done[i]; c != nil {
		return c // a hard link
	}
	if i.children != nil {
		c := newDir()
		done[i] = c
		left := maps.Clone(i.synced)
		if percent == 100 {
			left = maps.Clone(i.children) // Nothing is lost, so even unsynced removals take effect.
		}
		for _, name := range slices.Sorted(maps.Keys(i.children)) {
			if percent < 100 && d.rng.IntN(100) < percent {
				left[name] = i.children[name]
			}
		}
		for _, name := range slices.Sorted(maps.Keys(left)) {
			c.children[name] = d.copyInode(left[name], percent, done)
		}
		c.synced = maps.Clone(c.children)
		return c
	}
	c := &inode{data: i.durable.clone(), mod: i.mod}
	done[i] = c
	for _, r := range i.dirty {
		for at := r.from; at < r.to; at = (at/pageBytes + 1) * pageBytes {
			if percent == 100 || d.rng.IntN(100) < percent {
				c.data.copyRange(&i.data, at, min(r.to, (at/pageBytes+1)*pageBytes))
			}
		}
	}
	c.durable = c.data.clone()
	return c
}

// sync makes everything that was written to i before the call durable.
//
// An injected delay applies only if canWait is set, and an injected failure only if canFail is set. These limits exist
// because virtual time does not advance while a goroutine waits for a mutex, and Pebble holds a mutex during some
// fsyncs. The store never returns from a failed fsync, so canFail is false wherever Pebble would be left holding its
// commit mutex: for its log, and for the directory in which it creates a new log. For the same reason, an fsync that
// can wait fails only after failureDelay: a concurrent commit may be creating a new log, and has to finish first.
func (d *Disk) sync(i *inode, canWait, canFail bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.crashes != nil {
		*d.crashes = append(*d.crashes, d.copyLocked(d.randomKept()))
	}
	spans, entries := slices.Clone(i.dirty), maps.Clone(i.children)
	for _, r := range spans {
		r.syncing = true
	}
	if canWait {
		d.waitForSync()
	}
	if d.fault.Fail && canFail {
		d.everFailed = true
		return errIO
	}
	if i.children != nil {
		i.synced = entries
		return nil
	}
	for _, r := range spans {
		i.durable.copyRange(&i.data, r.from, r.to)
	}
	i.dirty = slices.DeleteFunc(i.dirty, func(r *span) bool { return slices.Contains(spans, r) })
	return nil
}

// waitForSync blocks for as long as an fsync takes under the current fault. The caller must hold mu.
func (d *Disk) waitForSync() {
	var wait time.Duration
	if slow := int64(d.fault.Slow); slow > 0 {
		wait = time.Duration(slow/2 + d.rng.Int64N(slow)/2)
	}
	if d.fault.Fail {
		wait += failureDelay
	}
	ready := time.Now().Add(wait)
	if wait > 0 {
		time.AfterFunc(wait, d.changed.Broadcast)
	}
	for d.fault.Hang || time.Now().Before(ready) {
		d.changed.Wait()
	}
}

func notFound(op, name string) error { return &fs.PathError{Op: op, Path: name, Err: os.ErrNotExist} }

// find resolves a path to its parent directory and its last element. The caller must hold mu.
func (d *Disk) find(name string) (dir *inode, last string, err error) {
	dir = d.root
	parts := strings.FieldsFunc(name, func(r rune) bool { return r == '/' })
	if len(parts) == 0 || len(parts) == 1 && parts[0] == "." {
		return dir, "", nil
	}
	for _, p := range parts[:len(parts)-1] {
		if dir = dir.children[p]; dir == nil || dir.children == nil {
			return nil, "", notFound("open", name)
		}
	}
	return dir, parts[len(parts)-1], nil
}

func (d *Disk) get(name string) (*inode, error) {
	dir, last, err := d.find(name)
	if err != nil || last == "" {
		return dir, err
	}
	if i := dir.children[last]; i != nil {
		return i, nil
	}
	return nil, notFound("open", name)
}

func (d *Disk) open(name string) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, err := d.get(name)
	if err != nil {
		return nil, err
	}
	return &openFile{d: d, i: i, name: path.Base(name)}, nil
}

func (d *Disk) Create(name string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	dir, last, err := d.find(name)
	if err != nil {
		return nil, err
	}
	i := &inode{mod: time.Now()}
	dir.children[last] = i
	return &openFile{d: d, i: i, name: last}, nil
}

func (d *Disk) Link(oldname, newname string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, err := d.get(oldname)
	if err != nil {
		return err
	}
	dir, last, err := d.find(newname)
	if err != nil {
		return err
	}
	if dir.children[last] != nil {
		return &os.LinkError{Op: "link", Old: oldname, New: newname, Err: os.ErrExist}
	}
	dir.children[last] = i
	return nil
}

func (d *Disk) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) { return d.open(name) }

func (d *Disk) OpenReadWrite(name string, c vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.open(name)
	if errors.Is(err, os.ErrNotExist) {
		return d.Create(name, c)
	}
	return f, err
}

func (d *Disk) OpenDir(name string) (vfs.File, error) { return d.open(name) }

func (d *Disk) Remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	dir, last, err := d.find(name)
	if err != nil {
		return err
	}
	i := dir.children[last]
	if i == nil {
		return notFound("remove", name)
	}
	if len(i.children) > 0 {
		return &fs.PathError{Op: "remove", Path: name, Err: syscall.ENOTEMPTY}
	}
	delete(dir.children, last)
	return nil
}

func (d *Disk) RemoveAll(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if dir, last, err := d.find(name); err == nil {
		delete(dir.children, last)
	}
	return nil
}

func (d *Disk) Rename(oldname, newname string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, err := d.get(oldname)
	if err != nil {
		return err
	}
	from, was, _ := d.find(oldname)
	to, last, err := d.find(newname)
	if err != nil {
		return err
	}
	delete(from.children, was)
	to.children[last] = i
	return nil
}

func (d *Disk) ReuseForWrite(oldname, newname string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.Rename(oldname, newname); err != nil {
		return nil, err
	}
	return d.open(newname)
}

func (d *Disk) MkdirAll(name string, _ os.FileMode) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	dir := d.root
	for _, p := range strings.FieldsFunc(name, func(r rune) bool { return r == '/' }) {
		if dir.children[p] == nil {
			dir.children[p] = newDir()
		}
		if dir = dir.children[p]; dir.children == nil {
			return &fs.PathError{Op: "mkdir", Path: name, Err: syscall.ENOTDIR}
		}
	}
	return nil
}

type lock struct {
	d    *Disk
	name string
}

func (l *lock) Close() error {
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	delete(l.d.locked, l.name)
	return nil
}

func (d *Disk) Lock(name string) (io.Closer, error) {
	if _, err := d.Create(name, vfs.WriteCategoryUnspecified); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.locked[name] {
		return nil, syscall.EAGAIN
	}
	d.locked[name] = true
	return &lock{d, name}, nil
}

func (d *Disk) List(name string) ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, err := d.get(name)
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(i.children)), nil
}

func (d *Disk) Stat(name string) (vfs.FileInfo, error) {
	f, err := d.open(name)
	if err != nil {
		return nil, err
	}
	return f.Stat()
}

func (*Disk) PathBase(p string) string { return path.Base(p) }

func (*Disk) PathJoin(elem ...string) string { return path.Join(elem...) }

func (*Disk) PathDir(p string) string { return path.Dir(p) }

func (d *Disk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fault.Full {
		return vfs.DiskUsage{TotalBytes: 1 << 41, UsedBytes: 1 << 41}, nil
	}
	if d.fault.Low {
		return vfs.DiskUsage{AvailBytes: 100 << 20, TotalBytes: 1 << 41, UsedBytes: 1<<41 - 100<<20}, nil
	}
	return vfs.DiskUsage{AvailBytes: 1 << 40, TotalBytes: 1 << 41, UsedBytes: 1 << 40}, nil
}

func (*Disk) Unwrap() vfs.FS { return nil }

// openFile is an open file or directory.
type openFile struct {
	d    *Disk
	i    *inode
	name string
	pos  int
}

func (f *openFile) Close() error { return nil }

func (f *openFile) Read(p []byte) (int, error) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if f.pos >= f.i.data.size {
		return 0, io.EOF
	}
	n := f.i.data.read(p, f.pos)
	f.pos += n
	return n, nil
}

func (f *openFile) ReadAt(p []byte, off int64) (int, error) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	if off >= int64(f.i.data.size) {
		return 0, io.EOF
	}
	n := f.i.data.read(p, int(off))
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *openFile) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, int64(f.pos))
	f.pos += n
	return n, err
}

func (f *openFile) WriteAt(p []byte, off int64) (int, error) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	at := int(off)
	f.i.data.write(p, at)
	f.i.mod = time.Now()
	if k := len(f.i.dirty) - 1; k >= 0 && f.i.dirty[k].to == at && !f.i.dirty[k].syncing {
		f.i.dirty[k].to += len(p)
	} else {
		f.i.dirty = append(f.i.dirty, &span{from: at, to: at + len(p)})
	}
	return len(p), nil
}

func (f *openFile) Preallocate(int64, int64) error { return nil }
func (f *openFile) Prefetch(int64, int64) error    { return nil }
func (f *openFile) Fd() uintptr                    { return vfs.InvalidFd }

// Sync can fail only for a regular file, not for a directory. A fault delays it only for a node's test write; see
// [DiskFault.TestWrites].
func (f *openFile) Sync() error {
	f.d.mu.Lock()
	canWait := f.d.fault.TestWrites && path.Base(f.name) == "write.probe"
	f.d.mu.Unlock()
	return f.d.sync(f.i, canWait, f.i.children == nil)
}

// SyncData is subject to injected delays and failures, except on the database's log. The faults thus hit the journal,
// which is what acknowledgements wait for.
func (f *openFile) SyncData() error {
	isLog := path.Ext(f.name) == ".log"
	return f.d.sync(f.i, !isLog, !isLog)
}

func (f *openFile) SyncTo(int64) (bool, error) { return false, nil }

func (f *openFile) Stat() (vfs.FileInfo, error) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	return fileInfo{f.name, int64(f.i.data.size), f.i.mod, f.i.children != nil}, nil
}

type fileInfo struct {
	name string
	size int64
	mod  time.Time
	dir  bool
}

func (i fileInfo) Name() string           { return i.name }
func (i fileInfo) Size() int64            { return i.size }
func (i fileInfo) ModTime() time.Time     { return i.mod }
func (i fileInfo) IsDir() bool            { return i.dir }
func (i fileInfo) Sys() any               { return nil }
func (i fileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
func (i fileInfo) Mode() os.FileMode {
	if i.dir {
		return os.ModeDir | 0o755
	}
	return 0o644
}
