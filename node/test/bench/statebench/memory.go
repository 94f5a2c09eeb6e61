package main

import (
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/pkg/gctune"
)

// tuneMemory sizes the state cache and configures the garbage collector as `baton run` does.
func tuneMemory(limits *settings.Limits) {
	limits.StateCacheBytes, _ = limits.StateCache()
	gctune.Start(limits.StateCacheBytes)
}
