package s3

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/settings"
)

// partBytes is the size of the parts of an upload, and the memory that an upload needs.
const partBytes = 16 << 20

// Bucket gives access to the objects of a bucket whose keys start with a prefix. It is safe for concurrent use.
type Bucket struct {
	api            *minio.Core
	bucket, prefix string
	partBytes      uint64
}

var _ archive.Objects = (*Bucket)(nil)

// Open returns the bucket of s3://BUCKET/PREFIX. It sends no request. Failed requests are logged to log.
func Open(url string, o Options, log zerolog.Logger) (*Bucket, error) {
	return open(url, o, log, idleTimeout, partBytes)
}

func open(url string, o Options, log zerolog.Logger, idle time.Duration, partBytes int64) (*Bucket, error) {
	bucket, prefix, err := parseURL(url)
	if err != nil {
		return nil, err
	}
	host, secure, err := o.host()
	if err != nil {
		return nil, fmt.Errorf("endpoint: %w", err)
	}
	if err := settings.CheckRegion(o.Region); err != nil {
		return nil, fmt.Errorf("region: %w", err)
	}
	creds, err := o.credentials()
	if err != nil {
		return nil, err
	}
	api, err := minio.NewCore(host, &minio.Options{
		Creds: creds, Secure: secure, Region: o.region(), Transport: newTransport(o.CA, idle, log),
		UploadLimits: &minio.UploadLimits{MinPartSize: min(partBytes, 5<<20)},
	})
	if err != nil {
		return nil, fmt.Errorf("object store %s: %w", host, err)
	}
	return &Bucket{api: api, bucket: bucket, prefix: prefix, partBytes: uint64(partBytes)}, nil
}

// List implements [archive.Objects].
func (b *Bucket) List(ctx context.Context, prefix string, each func(name string) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the listing if each returns an error
	for o := range b.api.Client.ListObjects(ctx, b.bucket,
		minio.ListObjectsOptions{Prefix: b.prefix + prefix, Recursive: true}) {
		if o.Err != nil {
			return fmt.Errorf("list s3://%s/%s: %w", b.bucket, b.prefix, o.Err)
		}
		if name, ok := strings.CutPrefix(o.Key, b.prefix); ok {
			if err := each(name); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// Put implements [archive.Objects]. It holds one part in memory.
func (b *Bucket) Put(ctx context.Context, name string, r io.Reader) (int64, error) {
	info, err := b.api.Client.PutObject(ctx, b.bucket, b.prefix+name, source{r}, -1,
		minio.PutObjectOptions{PartSize: b.partBytes, SendContentMd5: true})
	return info.Size, err
}

// Delete implements [archive.Objects].
func (b *Bucket) Delete(ctx context.Context, name string) error {
	return b.api.RemoveObject(ctx, b.bucket, b.prefix+name, minio.RemoveObjectOptions{})
}

// source wraps every error of a reader except io.EOF. PutObject treats a plain io.ErrUnexpectedEOF as the end of the
// object and would store half of it.
type source struct{ io.Reader }

func (s source) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if err != nil && err != io.EOF { //nolint:errorlint // a wrapped io.EOF is an error
		err = fmt.Errorf("read the data to store: %w", err)
	}
	return n, err
}
