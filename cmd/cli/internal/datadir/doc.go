// Package datadir verifies, exports and fills the data directory of a node, from outside of that node.
//
// [Dir.Verify] and [Dir.Import] need a stopped node. [Dir.ExportFile] and [Dir.Tail] also work while the node runs:
// they then ask it through its admin socket. Package archive has the format of an export.
//
// As in package operator, nothing is printed, and errors name the next step for the operator.
package datadir
