package provision

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
)

// initPermission is the content of the bootstrap permission that [Init] writes, which must never change. It starts only
// a chain on loopback. The files of a real cluster end up in images and backups, and deploying such a copy must not
// start the chain a second time.
const initPermission = "This file permits the node to begin its chain at block 0, once. Never back it up.\n"

// PermitBootstrap creates the data directory dir, with the permission that `baton bootstrap` would write. It must
// belong to the node with the smallest id.
func PermitBootstrap(dir string) error { return writePermission(dir, blockstore.PermissionText) }

func writePermission(dir, text string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return config.WriteNewFile(filepath.Join(dir, blockstore.PermissionFile), []byte(text), 0o600)
}

// RemoveUnusedBootstrapFile removes the bootstrap permissions that the node must not use:
//
//   - The permission that Init wrote, if the node listens on a network.
//   - A permission in the default data directory, if the node uses another directory, for example because
//     BATON_DATA_DIR is set. A later start without that setting would otherwise bootstrap the chain a second time.
func RemoveUnusedBootstrapFile(n *config.Node) error {
	used := filepath.Join(n.Config.Paths().DataDir, blockstore.PermissionFile)
	text, _ := os.ReadFile(used) // usually there is no permission
	var errs []error
	if string(text) == initPermission && listensOnNetwork(n.Config) {
		errs = append(errs, os.Remove(used))
	}
	defaultDir := n.Config.Resolve(config.DefaultDataDir)
	unused := filepath.Join(defaultDir, blockstore.PermissionFile)
	if _, err := os.Stat(unused); err == nil && !isSameDir(defaultDir, n.Config.Paths().DataDir) {
		errs = append(errs, os.Remove(unused))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("remove a bootstrap permission that the node must not use: %w", err)
	}
	return nil
}

func isSameDir(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

func listensOnNetwork(c *config.Config) bool {
	for _, addr := range []string{c.ListenAddr(), c.API.Listen, c.Sync.Listen} {
		if addr != "" && !config.IsLoopback(config.HostOf(addr)) {
			return true
		}
	}
	return !c.IsLocal()
}
