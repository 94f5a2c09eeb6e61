package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"

	"github.com/minio/minio-go/v7"
)

// maxResumes is the maximum number of consecutive times that a read reconnects without receiving any data.
const maxResumes = 5

var errChanged = errors.New("the object was deleted or replaced while it was being read")

// Open implements backup.Store.
func (b *Bucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	o := &objectReader{bucket: b, ctx: ctx, key: b.prefix + name}
	if err := o.open(); err != nil {
		return nil, fmt.Errorf("read %s: %w", o.key, err)
	}
	return o, nil
}

// objectReader reads an S3 object sequentially. If the connection breaks, it reconnects and resumes at the same offset.
type objectReader struct {
	bucket *Bucket
	ctx    context.Context
	key    string
	etag   string
	size   int64 // from the first response
	offset int64
	body   io.ReadCloser // nil after a failure
}

// open requests the object, starting at the current offset. It returns errChanged if the object has been replaced or
// deleted since the first request.
func (o *objectReader) open() error {
	opts := minio.GetObjectOptions{}
	if o.etag != "" {
		if err := errors.Join(opts.SetMatchETag(o.etag), opts.SetRange(o.offset, 0)); err != nil {
			return err
		}
	}
	body, info, header, err := o.bucket.api.GetObject(o.ctx, o.bucket.bucket, o.key, opts)
	switch status := httpStatusOf(err); {
	case status == http.StatusNotFound && o.etag == "":
		return fs.ErrNotExist
	case status == http.StatusNotFound || status == http.StatusPreconditionFailed:
		return errChanged
	}
	if err != nil {
		return err
	}
	switch {
	case o.etag == "" && info.ETag != "" && header.Get("Content-Length") != "":
		o.etag, o.size = info.ETag, info.Size
	case o.etag != "" && info.ETag == o.etag &&
		header.Get("Content-Range") == fmt.Sprintf("bytes %d-%d/%d", o.offset, o.size-1, o.size):
	default:
		return errors.Join(errChanged, body.Close())
	}
	o.body = body
	return nil
}

// Read implements io.Reader.
func (o *objectReader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	for resumes := 0; o.offset < o.size; resumes++ {
		if o.body == nil {
			if err := o.open(); err != nil {
				return 0, fmt.Errorf("read %s: %w", o.key, err)
			}
		}
		n, err := o.body.Read(p[:min(int64(len(p)), o.size-o.offset)])
		if o.offset += int64(n); n > 0 || err == nil {
			return n, nil // if there was an error, the next Read will see it again
		}
		_ = o.body.Close() // the connection is broken
		o.body = nil
		if resumes == maxResumes || o.ctx.Err() != nil {
			// Format with %s rather than %w, so that callers cannot mistake the error for io.EOF.
			//nolint:errorlint // see above
			return 0, fmt.Errorf("read %s: connection broke after %d of %d bytes: %s", o.key, o.offset, o.size, err)
		}
	}
	return 0, io.EOF
}

// Close implements io.Closer.
func (o *objectReader) Close() error {
	if o.body == nil {
		return nil
	}
	return o.body.Close()
}

// httpStatusOf returns the HTTP status if err is an S3 error response, and 0 otherwise.
func httpStatusOf(err error) int {
	resp := minio.ErrorResponse{}
	if errors.As(err, &resp) {
		return resp.StatusCode
	}
	return 0
}
