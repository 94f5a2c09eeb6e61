package provision

import (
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

// RemoveUnusedBootstrapFile removes the bootstrap permission that Init wrote to the default data directory, unless the
// node may use it. It may not if it listens on a network, or if it uses a different directory, for example because
// BATON_DATA_DIR is set. A later start without that setting would otherwise bootstrap the chain a second time.
func RemoveUnusedBootstrapFile(n *config.Node) error {
	dir := n.Config.Resolve(config.DefaultDataDir)
	file := filepath.Join(dir, blockstore.PermissionFile)
	text, err := os.ReadFile(file)
	if err != nil {
		return nil //nolint:nilerr // the node could not use it either
	}
	written, err := os.Stat(dir)
	used, usedErr := os.Stat(n.Config.Paths().DataDir)
	if err == nil && usedErr == nil && os.SameFile(written, used) &&
		(string(text) != initPermission || !listensOnNetwork(n.Config)) {
		return nil
	}
	if err := os.Remove(file); err != nil {
		return fmt.Errorf("remove the bootstrap permission that the node may not use: %w", err)
	}
	return nil
}

func listensOnNetwork(c *config.Config) bool {
	for _, addr := range []string{c.ListenAddr(), c.API.Listen, c.Sync.Listen} {
		if addr != "" && !config.IsLoopback(config.HostOf(addr)) {
			return true
		}
	}
	return !c.IsLocal()
}
