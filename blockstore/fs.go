package blockstore

import (
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS is Pebble's file system interface. The node also uses it for its few files outside the database.
type FS = vfs.FS

// Disk returns the operating system's file system.
func Disk() FS { return vfs.Default }

// ReadFile returns the content of a file.
func ReadFile(fs FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(f)
	return content, errors.Join(err, f.Close())
}

// WriteFile writes a file and syncs it. It does not sync the directory.
func WriteFile(fs FS, path, content string) error {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.WriteString(f, content)
	return errors.Join(err, f.Sync(), f.Close())
}

// ReplaceFile atomically and durably replaces the content of a file. After a crash the file contains either the old or
// the new content.
func ReplaceFile(fs FS, path, content string) error {
	if err := WriteFile(fs, path+".tmp", content); err != nil {
		return err
	}
	if err := fs.Rename(path+".tmp", path); err != nil {
		return err
	}
	return SyncDir(fs, fs.PathDir(path))
}

// SyncDir makes the entries of a directory durable. Until then, a power failure can undo the creation or renaming of a
// file, even if the file itself has been synced.
func SyncDir(fs FS, dir string) error {
	f, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// keepOwner returns fs. If this process runs as root, the files that the result creates get the owner of dir, so that
// the node's user can open them even if the process is killed.
func keepOwner(fs FS, dir string) FS {
	if fs != Disk() || os.Geteuid() != 0 {
		return fs
	}
	var owner syscall.Stat_t
	if err := syscall.Stat(dir, &owner); err != nil {
		return fs // opening the directory reports the error
	}
	return ownerFS{FS: fs, uid: int(owner.Uid), gid: int(owner.Gid)}
}

type ownerFS struct {
	vfs.FS
	uid, gid int
}

func (f ownerFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	if err := syscall.Fchown(int(file.Fd()), f.uid, f.gid); err != nil {
		return nil, errors.Join(&os.PathError{Op: "chown", Path: name, Err: err}, file.Close())
	}
	return file, nil
}

func (f ownerFS) Unwrap() vfs.FS { return f.FS }
