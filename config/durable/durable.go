// Package durable flushes files that other programs have written. scp, install and Ansible do not sync the files that
// they copy, so a power failure shortly after a deployment could otherwise leave every node with empty key files.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Sync makes files and directories durable, together with every directory entry and symbolic link that leads to them.
// It skips whatever is missing, may not be opened by this user, or does not support fsync, such as a pipe or a
// read-only file system. It returns all other errors.
func Sync(paths ...string) error {
	for _, path := range pathDependencies(paths) {
		if err := syncPath(path); err != nil && !isIgnorableError(err) {
			return fmt.Errorf("flush to disk: %w", err)
		}
	}
	return nil
}

// pathDependencies returns the regular files and directories that the kernel visits to resolve paths, without
// duplicates.
func pathDependencies(paths []string) (found []string) {
	seen := map[string]bool{}
	var visit func(path string)
	visit = func(path string) {
		dir := "/" // never contains a symbolic link
		for name := range strings.SplitSeq(path, "/") {
			entry := filepath.Join(dir, name)
			info, err := os.Lstat(entry)
			if err != nil {
				return
			}
			if !seen[entry] {
				seen[entry] = true
				if info.IsDir() || info.Mode().IsRegular() {
					found = append(found, entry)
				} else if target, err := os.Readlink(entry); err == nil {
					visit(absPath(dir, target))
				}
			}
			if dir, err = filepath.EvalSymlinks(entry); err != nil {
				return
			}
		}
	}
	wd, _ := os.Getwd() // without a working directory, relative paths do not exist
	for _, path := range paths {
		visit(absPath(wd, path))
	}
	return found
}

// absPath makes path absolute. It does not clean the result, because ".." may follow a symbolic link.
func absPath(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return dir + "/" + path
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func isIgnorableError(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) ||
		errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EROFS)
}
