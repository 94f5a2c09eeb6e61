package main

import (
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/gctune"
)

// useNodeDefaults configures the garbage collector as `baton run` does, and returns a node's default settings. run.sh
// replaces this file for commits that lack these functions.
func useNodeDefaults() settings.Sections {
	gctune.Start()
	s := settings.Default()
	s.Limits.StateCacheBytes, _ = s.Limits.StateCache()
	return s
}
