// Package api defines the JSON types and errors of the HTTP API and the event stream. They are shared by the server
// (node/internal/server) and the client (node/client). The package imports only the standard library and blockstore's
// block and merkle packages, so that clients do not link in a storage engine.
//
// Users depend on the JSON field names, so fields may be added but not renamed. Hashes, keys and signatures are
// lower-case hex, amounts are decimal strings, and times are integers in Unix milliseconds.
//
// A block's JSON contains everything that its hash covers, so [Block.Verify] can check it offline against the genesis
// hash and the processor's public key.
//
// The Go types that appear in the signatures of packages client and apptest are stable, and so are their constants (see
// reference/compatibility.md). All other names may change in any release.
package api
