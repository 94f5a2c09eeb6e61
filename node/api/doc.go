// Package api has the JSON types and the errors of the HTTP API, the event stream and the admin socket. The server
// (node/internal/server) and the client (node/client) share them. The package imports only blockstore's block and
// merkle packages and the standard library, so that a client does not link a store.
//
// Users depend on the names of the fields: fields may be added but not renamed. Hashes, keys and signatures are
// lower-case hex, amounts are decimal strings, and times are integers in Unix milliseconds.
//
// A block's JSON has everything that the block's hash covers. [Block.Verify] therefore needs only the processor's
// public key.
//
// 0.1.x keeps the Go types that appear in the signatures of packages client and apptest, with their constants, and the
// errors of verification. The other names are for the server, the admin socket or the bridge, and may change in any
// release.
package api
