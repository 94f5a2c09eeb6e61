package blockstore

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStopFS stops at the first failed write, sync or creation of a file. It reports the error, and from then on every
// write blocks forever. Reads continue.
//
// Nothing above it can therefore retry a failed fsync, which could acknowledge data that the kernel has already dropped
// (R24). Pebble also cannot end the process, which it does when it cannot rotate its log.
//
// The blocked goroutines stay until the process ends.
type failStopFS struct {
	vfs.FS
	report func(error)
	failed <-chan struct{} // closed after the first error
}

// check returns if err is nil and no operation failed before. Otherwise it never returns.
func (f *failStopFS) check(err error) {
	if err != nil {
		f.report(err)
	}
	select {
	case <-f.failed:
		select {}
	default:
	}
}

func (f *failStopFS) file(file vfs.File, err error) (vfs.File, error) {
	f.check(err)
	return &failStopFile{File: file, fs: f}, nil
}

// Create also syncs the directory when it creates a manifest. Pebble points its marker to a new manifest before it
// syncs the directory. A crash could keep the marker's entry and lose the manifest's, and nobody could open the
// directory.
func (f *failStopFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.file(f.FS.Create(name, c))
	if strings.HasPrefix(f.PathBase(name), "MANIFEST-") {
		f.check(SyncDir(f.FS, f.PathDir(name)))
	}
	return file, err
}

func (f *failStopFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.file(f.FS.OpenReadWrite(name, c, opts...))
}

func (f *failStopFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.file(f.FS.ReuseForWrite(oldname, newname, c))
}

// OpenDir may fail like a read: the directory need not exist.
func (f *failStopFS) OpenDir(name string) (vfs.File, error) {
	dir, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &failStopFile{File: dir, fs: f}, nil
}

func (f *failStopFS) Link(oldname, newname string) error {
	f.check(f.FS.Link(oldname, newname))
	return nil
}

func (f *failStopFS) Rename(oldname, newname string) error {
	f.check(f.FS.Rename(oldname, newname))
	return nil
}

// GetDiskUsage hides an error from Pebble, which needs no answer and would report it with its lock held.
func (f *failStopFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if usage, err := f.FS.GetDiskUsage(path); err == nil {
		return usage, nil
	}
	return vfs.DiskUsage{}, vfs.ErrUnsupported
}

// Unwrap is for Pebble's diagnostics.
func (f *failStopFS) Unwrap() vfs.FS { return f.FS }

type failStopFile struct {
	vfs.File
	fs *failStopFS
}

func (f *failStopFile) Write(p []byte) (int, error) {
	f.fs.check(nil)
	n, err := f.File.Write(p)
	f.fs.check(err)
	return n, nil
}

func (f *failStopFile) WriteAt(p []byte, off int64) (int, error) {
	f.fs.check(nil)
	n, err := f.File.WriteAt(p, off)
	f.fs.check(err)
	return n, nil
}

func (f *failStopFile) Sync() error {
	f.fs.check(nil)
	f.fs.check(f.File.Sync())
	return nil
}

func (f *failStopFile) SyncData() error {
	f.fs.check(nil)
	f.fs.check(f.File.SyncData())
	return nil
}

func (f *failStopFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	f.fs.check(err)
	return full, nil
}

func (f *failStopFile) Close() error {
	f.fs.check(f.File.Close())
	return nil
}
