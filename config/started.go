package config

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/baton-ha/baton/node/client/keyfile"
)

// MarkChainStarted records in the node's processor key file that the chain has started, so that the node never takes
// part in a bootstrap again, even after it has lost data_dir and meta_dir (PROTOCOL R26.12). Call it only after the
// cluster has formed, because the mark also prevents the first bootstrap.
//
// The file is replaced atomically, and keeps its encryption, owner and mode. changed is false if it already contained
// the mark. Concurrent calls are serialized.
//
// The service cannot write to its key files, so commands call MarkChainStarted: `bootstrap`, the membership commands
// and `member sync`. They must first have seen a leader, or a stored configuration that a leader has installed. Version
// 1 alone may still be lost in a crash, and that bootstrap must be repeatable. New members' files and exported keys
// carry the mark too.
func (c *Config) MarkChainStarted() (changed bool, err error) {
	path, err := filepath.EvalSymlinks(c.Paths().ProcessorKey)
	if err != nil {
		return false, err
	}
	dir, err := lockDir(filepath.Dir(path))
	if err != nil {
		return false, err
	}
	defer dir.Close() //nolint:errcheck // only a lock
	data, err := c.ReadSecret(c.Paths().ProcessorKey)
	if err != nil {
		return false, err
	}
	if data, changed, err = c.AddStartedMark(data); err != nil || !changed {
		return false, err
	}
	if err := checkOwnerKept(path); err != nil {
		return false, err
	}
	err = rewriteFile(path, data)
	return err == nil, err
}

// AddStartedMark returns the content of a processor key file with [keyfile.File.Started] set, and whether it differs
// from data. The result is encrypted if data is.
func (c *Config) AddStartedMark(data []byte) (marked []byte, changed bool, err error) {
	plain, phrase := data, ""
	if IsEncrypted(data) {
		if phrase, err = c.ReadPassphrase(); err == nil {
			plain, phrase, err = unlock(data, phrase)
		}
		if err != nil {
			return nil, false, fmt.Errorf("decrypt the processor key: %w", err)
		}
	}
	f, err := keyfile.Decode(plain, KeyType)
	if err != nil {
		return nil, false, fmt.Errorf("processor key: %w", err)
	}
	if f.Started {
		return data, false, nil
	}
	f.Started = true
	if marked = f.Encode(); IsEncrypted(data) {
		marked, err = encryptSecret(marked, phrase, workFactor)
	}
	return marked, true, err
}

// checkOwnerKept returns an error if replacing the file at path could lock out its readers, because only root can give
// the new file to another user or group.
func checkOwnerKept(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() == 0 {
		return nil
	}
	if int(owner.Uid) != os.Geteuid() || info.Mode()&0o040 != 0 && int(owner.Gid) != os.Getegid() {
		return fmt.Errorf("%w: the file belongs to another user or group", os.ErrPermission)
	}
	return nil
}
