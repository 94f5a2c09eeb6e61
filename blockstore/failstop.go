package blockstore

import (
	"errors"
	"os"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStopFS wraps a file system so that it stops at the first failure to write, sync or create a file. It reports
// that error, after which every write blocks forever. Reads keep working.
//
// Blocking prevents callers from retrying a failed fsync, which could acknowledge data that the kernel has already
// dropped (R24). It also keeps Pebble from exiting the process, as it does when it cannot rotate its WAL.
//
// The blocked goroutines remain until the process exits.
type failStopFS struct {
	vfs.FS
	report func(error)
	failed <-chan struct{} // closed after the first error
}

// haltOnError reports err if it is not nil, and blocks forever if this or any earlier operation has failed.
func (f *failStopFS) haltOnError(err error) {
	if err != nil {
		f.report(err)
	}
	select {
	case <-f.failed:
		select {}
	default:
	}
}

func (f *failStopFS) wrapFile(file vfs.File, err error) (vfs.File, error) {
	f.haltOnError(err)
	return &failStopFile{File: file, fs: f}, nil
}

// Create creates a file, and also syncs the directory if the file is a manifest. Pebble points its marker file at a
// new manifest before it syncs the directory. Without the extra sync, a crash could preserve the marker but lose the
// manifest, leaving a database that cannot be opened.
func (f *failStopFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.wrapFile(f.FS.Create(name, c))
	if strings.HasPrefix(f.PathBase(name), "MANIFEST-") {
		f.haltOnError(SyncDir(f.FS, f.PathDir(name)))
	}
	return file, err
}

func (f *failStopFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.wrapFile(f.FS.OpenReadWrite(name, c, opts...))
}

func (f *failStopFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.wrapFile(f.FS.ReuseForWrite(oldname, newname, c))
}

// OpenDir returns errors to the caller instead of stopping the store, because the directory may not exist.
func (f *failStopFS) OpenDir(name string) (vfs.File, error) {
	dir, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &failStopFile{File: dir, fs: f}, nil
}

// Link returns vfs.ErrUnsupported if hard links are unsupported or forbidden, so that Pebble copies the file instead.
func (f *failStopFS) Link(oldname, newname string) error {
	err := f.FS.Link(oldname, newname)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.EXDEV) || errors.Is(err, errors.ErrUnsupported) {
		return vfs.ErrUnsupported
	}
	f.haltOnError(err)
	return nil
}

func (f *failStopFS) Rename(oldname, newname string) error {
	f.haltOnError(f.FS.Rename(oldname, newname))
	return nil
}

// GetDiskUsage replaces any error with vfs.ErrUnsupported. Pebble works without the result, and would report any other
// error while holding its lock.
func (f *failStopFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if usage, err := f.FS.GetDiskUsage(path); err == nil {
		return usage, nil
	}
	return vfs.DiskUsage{}, vfs.ErrUnsupported
}

// Unwrap returns the underlying file system, for Pebble's diagnostics.
func (f *failStopFS) Unwrap() vfs.FS { return f.FS }

type failStopFile struct {
	vfs.File
	fs *failStopFS
}

func (f *failStopFile) Write(p []byte) (int, error) {
	f.fs.haltOnError(nil)
	n, err := f.File.Write(p)
	f.fs.haltOnError(err)
	return n, nil
}

func (f *failStopFile) WriteAt(p []byte, off int64) (int, error) {
	f.fs.haltOnError(nil)
	n, err := f.File.WriteAt(p, off)
	f.fs.haltOnError(err)
	return n, nil
}

func (f *failStopFile) Sync() error {
	f.fs.haltOnError(nil)
	f.fs.haltOnError(f.File.Sync())
	return nil
}

func (f *failStopFile) SyncData() error {
	f.fs.haltOnError(nil)
	f.fs.haltOnError(f.File.SyncData())
	return nil
}

func (f *failStopFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	f.fs.haltOnError(err)
	return full, nil
}

func (f *failStopFile) Close() error {
	f.fs.haltOnError(f.File.Close())
	return nil
}
