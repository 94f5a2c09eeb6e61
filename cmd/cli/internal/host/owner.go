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

// ShareKeys gives the key files to the user of a unit, as each start of the unit does. So root may just copy a key
// into the directory. If that fails, the attempt to read a key reports the reason.
func ShareKeys(ctx context.Context, program string, s config.Service) {
	if s.Unit != "" && os.Geteuid() == 0 {
		_ = exec.CommandContext(ctx, "systemd-tmpfiles", "--create", program+".conf").Run()
	}
}

// RefuseRoot returns an error if root is about to run the node of a unit that has a user of its own.
func RefuseRoot(c *config.Config) error {
	s := c.Service()
	info, err := os.Stat(ExistingDir(c.Paths().DataDir))
	if name := s.Value("User"); name != "" && name != "root" && os.Geteuid() == 0 && err == nil &&
		info.Sys().(*syscall.Stat_t).Uid != 0 {
		return fmt.Errorf("root would leave files that the user %s cannot open: run `systemctl start %s`", name, s.Unit)
	}
	return nil
}

// RestoreOwner gives a file or directory that root has written to the user of the node, who could not open it
// otherwise. That user is the owner of the directory at path, or else of the directory above it.
func RestoreOwner(path string) error {
	if _, err := os.Lstat(path); err != nil || os.Geteuid() != 0 {
		return nil //nolint:nilerr // nothing was written
	}
	done, err := giveToOwner(path, ".")
	if !done {
		_, err = giveToOwner(filepath.Dir(path), filepath.Base(path))
	}
	return err
}

// giveToOwner gives name and all that is in it to the owner of the directory dir, unless that is root. That user may
// replace dir by a link meanwhile, so one handle serves for the owner and for the changes.
func giveToOwner(dir, name string) (done bool, err error) {
	root, err := os.OpenRoot(dir + "/") // with the slash a named pipe fails, instead of blocking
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
