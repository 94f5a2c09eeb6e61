package host

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/baton-ha/baton/config"
)

// ChownKeys makes the unit's user the owner of the key files, as the unit does on every start. This lets root simply
// copy a key into the keys directory. Errors are ignored, because they surface when the key is read.
func ChownKeys(ctx context.Context, s config.Service) {
	if s.Unit != "" && os.Geteuid() == 0 {
		_ = exec.CommandContext(ctx, "systemd-tmpfiles", "--create", "baton.conf").Run()
	}
}

// CheckNotRoot returns an error if root is about to run a node whose systemd unit uses a dedicated user. The node would
// create files that this user cannot open.
func CheckNotRoot(c *config.Config) error {
	s := c.Service()
	info, err := os.Stat(NearestExistingDir(c.Paths().DataDir))
	if name := s.Value("User"); name != "" && name != "root" && os.Geteuid() == 0 && err == nil &&
		info.Sys().(*syscall.Stat_t).Uid != 0 {
		return fmt.Errorf("running the node as root would create files that the user %s cannot open: run `systemctl "+
			"start %s`", name, s.Unit)
	}
	return nil
}

// RestoreOwner changes the owner of a file or directory written by root to the node's user, who could not otherwise
// open it. The node's user is taken to be the owner of the directory at path or, failing that, of its parent.
func RestoreOwner(path string) error {
	if _, err := os.Lstat(path); err != nil || os.Geteuid() != 0 {
		return nil //nolint:nilerr // nothing was written
	}
	done, err := chownToOwner(path, ".")
	if !done {
		_, err = chownToOwner(filepath.Dir(path), filepath.Base(path))
	}
	return err
}

// chownToOwner recursively changes the owner of name, within dir, to the owner of dir, unless that is root. That user
// could swap dir for a symlink at any time, so we use the same handle to read the owner and to make the changes.
func chownToOwner(dir, name string) (done bool, err error) {
	root, err := os.OpenRoot(dir + "/") // the trailing slash makes a named pipe fail instead of block
	if err != nil {
		return false, err
	}
	defer root.Close() //nolint:errcheck // only a handle
	info, err := root.Stat(".")
	if err != nil || info.Sys().(*syscall.Stat_t).Uid == 0 {
		return false, err
	}
	owner := info.Sys().(*syscall.Stat_t)
	return true, fs.WalkDir(root.FS(), name, func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return root.Lchown(name, int(owner.Uid), int(owner.Gid))
	})
}
