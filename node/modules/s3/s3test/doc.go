// Package s3test tests the export to and the import from an object store. The store is versitygw, a server with the S3
// API that keeps objects in a directory. It runs in its own process and uses TLS. The tests run `baton block export`
// and `baton block import` with s3:// URLs, kill exporters and the store, and damage objects.
//
// The package has a Go module of its own, so that baton does not depend on the server.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package s3test
