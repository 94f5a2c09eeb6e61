// Package datadir verifies, exports and imports a node's data directory from outside the node process.
//
// [Dir.Verify] and [Dir.Import] require the node to be stopped. [Dir.ExportFile] and [Dir.Tail] also work while the
// node is running, in which case they use its admin socket. Package archive defines the export format.
//
// As in package operator, nothing is printed, and errors tell the operator what to do next.
package datadir
