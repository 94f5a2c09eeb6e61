package health

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
)

const (
	// fsyncSamples is how many writes MeasureFsync makes, unless they take longer than fsyncTime together.
	fsyncSamples = 15
	fsyncTime    = 2 * time.Second
	fsyncFile    = "fsync.probe"
)

// MeasureFsync measures small writes to a directory, and sets the fields of c about them. It leaves no file.
func MeasureFsync(disk blockstore.FS, dir string, c *api.Checkup) {
	path := disk.PathJoin(dir, fsyncFile)
	defer disk.Remove(path) //nolint:errcheck // the next measurement replaces it
	var took []time.Duration
	for first := time.Now(); len(took) < fsyncSamples && time.Since(first) < fsyncTime; {
		begun := time.Now()
		if err := blockstore.WriteFile(disk, path, "this file measures the disk\n"); err != nil {
			c.FsyncError = err.Error()
			return
		}
		took = append(took, time.Since(begun))
	}
	if len(took) > 0 {
		slices.Sort(took)
		c.FsyncMicros = took[len(took)/2].Microseconds()
		c.WorstFsyncMicros = took[len(took)-1].Microseconds()
	}
}
