package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
)

// Store holds backup files. It is implemented by [Dir] and by the S3 bucket in node/modules/s3. File names are
// slash-separated paths. A Store is safe for concurrent use.
type Store interface {
	// List returns the base names of the files and subdirectories in dir, in any order. The root directory is "". Any
	// other directory that does not exist is reported as empty.
	List(ctx context.Context, dir string) ([]string, error)
	// Put stores the data of r up to io.EOF. If the store or r fails, no file is left behind, unless only the
	// store's final response was lost, in which case the file is complete.
	Put(ctx context.Context, name string, r io.Reader) error
	// Open returns a reader for a file, which the caller must close. It returns [fs.ErrNotExist] if the file does not
	// exist.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// Delete removes a file.
	Delete(ctx context.Context, name string) error
}

// putVerified stores a file, verifies it by reading it back, and returns its size. If the stored bytes differ from
// those written, it deletes the file.
func putVerified(ctx context.Context, store Store, name string, r io.Reader) (size int64, err error) {
	written, stored := sha256.New(), sha256.New()
	if err := store.Put(ctx, name, io.TeeReader(r, written)); err != nil {
		return 0, fmt.Errorf("write %s: %w", name, err)
	}
	back, err := store.Open(ctx, name)
	if err == nil {
		size, err = io.Copy(stored, back)
		err = errors.Join(err, back.Close())
	}
	if err != nil {
		return 0, fmt.Errorf("read %s back: %w", name, err)
	}
	if !bytes.Equal(written.Sum(nil), stored.Sum(nil)) {
		return 0, errors.Join(fmt.Errorf("read %s back: the stored bytes differ", name), store.Delete(ctx, name))
	}
	return size, nil
}

const (
	// tempSuffix is the suffix of the temporary file that Dir.Put writes before renaming it into place.
	tempSuffix = ".part"
	// abandonedAfter is how long a temporary file must go unmodified before it is deleted as abandoned.
	abandonedAfter = time.Hour
)

// Dir is a [Store] in a directory. The directory is never created, because if it is missing, its volume may not be
// mounted. The files are encrypted, so their permissions are left to the umask.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), filepath.FromSlash(name)) }

func (d Dir) check() error {
	if _, err := os.Stat(string(d)); err != nil {
		return fmt.Errorf("%w: correct the path, or mount the volume", err)
	}
	return nil
}

// List implements [Store].
func (d Dir) List(_ context.Context, dir string) (names []string, err error) {
	entries, err := os.ReadDir(d.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, d.check()
	}
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), tempSuffix) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// Put implements [Store]. It also removes the incomplete files that killed runs have left in the same directory.
func (d Dir) Put(_ context.Context, name string, r io.Reader) error {
	if err := d.check(); err != nil {
		return err
	}
	dir := d.path(path.Dir(name))
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	removeStaleTempFiles(dir)
	f, err := os.OpenFile(filepath.Join(dir, rand.Text()+tempSuffix), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), d.path(name))
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	for name != "." && err == nil { // sync every parent directory, since any of them may be new
		name = path.Dir(name)
		err = blockstore.SyncDir(blockstore.Disk(), d.path(name))
	}
	return err
}

func removeStaleTempFiles(dir string) {
	parts, _ := fs.Glob(os.DirFS(dir), "*"+tempSuffix) // the pattern is valid
	for _, part := range parts {
		part = filepath.Join(dir, part)
		if info, err := os.Stat(part); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.Remove(part) // another node may have removed it first
		}
	}
}

// Open implements [Store].
func (d Dir) Open(_ context.Context, name string) (io.ReadCloser, error) {
	// opening a pipe would block forever
	if info, err := os.Stat(d.path(name)); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", d.path(name))
	}
	return os.Open(d.path(name))
}

// Delete implements [Store].
func (d Dir) Delete(_ context.Context, name string) error { return os.Remove(d.path(name)) }
