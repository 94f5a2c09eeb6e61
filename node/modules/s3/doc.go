// Package s3 implements backup.Store on a bucket of an object store with the S3 API.
//
// Package backup verifies every object, so the store is not trusted. Answers other than objects are bounded, and
// redirects are not followed. TLS is used unless the endpoint starts with http://.
//
// An object appears whole or not at all, because every upload is a multipart upload. The parts of a killed upload stay
// in the bucket, invisible, until the bucket's own lifecycle rule deletes them (AbortIncompleteMultipartUpload).
//
// The client library retries a request that fails in the network or with a temporary error of the store (5xx, 429). A
// connection without traffic for a minute counts as failed. A read whose connection breaks continues at the same offset
// of the same object.
//
// Credentials are read once. They are never logged and never part of an error.
package s3
