package host

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/durable"
)

// SyncFiles makes a node's config, the files that the config refers to, and the node's files in meta_dir durable,
// whichever tool copied them. c is the config loaded from file.
func SyncFiles(file string, c *config.Config) error {
	dirs := c.Paths()
	paths := []string{file, dirs.DataDir, dirs.MetaDir}
	for _, name := range []string{c.ObjectStore.CAFile, strings.TrimPrefix(c.ObjectStore.SecretKey, "file:")} {
		if name != "" {
			paths = append(paths, c.Resolve(name))
		}
	}
	meta, _ := filepath.Glob(filepath.Join(dirs.MetaDir, c.ID+".*"))
	return durable.Sync(slices.Concat(paths, c.Files(), meta)...)
}
