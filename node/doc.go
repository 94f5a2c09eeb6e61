// Package node contains what an application needs from the node that runs it: [ReadState] for its background work, and
// [Config] for its tests. To write an application, start with package node/chain.
//
// # Packages for applications
//
//	node/chain    the API for applications
//	node/cli      Main, which turns an application into a complete binary
//	node/apptest  test helpers for applications
//	node/client   the HTTP API client, including the node/api and blockstore/block types in its signatures
//	node/modules  optional features, which a binary adds with one import each
//
// reference/compatibility.md lists the stable names. The node itself is implemented in node/internal, and
// internals/architecture.md describes its design.
package node
