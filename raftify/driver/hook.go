package driver

import "github.com/baton-ha/baton/raftify/core"

// BasicHook is core.BasicHook: a Hook to embed in your own.
type BasicHook = core.BasicHook
