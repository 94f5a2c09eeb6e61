// Package objectstore implements backup.Store on top of a bucket in an S3-compatible object store.
//
// The store is not trusted: package backup verifies every object, all responses other than object data are limited in
// size, and redirects are not followed. TLS is used unless the endpoint starts with http://.
//
// An object appears either completely or not at all, and every request that uploads data has a checksum. The parts of
// an interrupted large upload remain in the bucket, invisible, until the bucket's lifecycle rule
// (AbortIncompleteMultipartUpload) deletes them.
//
// The client library retries requests after network errors and temporary server errors (5xx, 429). A connection that
// has been idle for a minute counts as failed. If the connection breaks during a read, the read resumes at the same
// offset of the same object.
//
// Credentials are read once. They never appear in logs or error messages.
package objectstore
