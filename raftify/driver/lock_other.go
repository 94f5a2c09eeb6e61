//go:build !unix

package driver

import "os"

// lockFile does nothing on systems without flock. The operator must not start a node twice.
func lockFile(*os.File) error { return nil }
