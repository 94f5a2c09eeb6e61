package objectstore

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/baton-ha/baton/config/settings"
)

const (
	// partBytes is the part size for multipart uploads, and therefore bounds the memory that one upload needs.
	partBytes = 16 << 20
	// maxNames is the maximum number of entries that List accepts in one directory.
	maxNames = 1 << 20
)

// Bucket provides access to the objects under one key prefix in a bucket. It is safe for concurrent use.
type Bucket struct {
	api            *minio.Core
	bucket, prefix string
	partBytes      int64
}

// Open returns the Bucket for a URL of the form s3://BUCKET/PREFIX. It does not contact the object store.
func Open(url string, o Options) (*Bucket, error) {
	return open(url, o, newTransport(o.CA, idleTimeout), partBytes)
}

func open(url string, o Options, transport http.RoundTripper, partBytes int64) (*Bucket, error) {
	bucket, prefix, err := settings.ParseBucketURL(url)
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
	lookup := minio.BucketLookupAuto
	// An endpoint such as BUCKET.s3.example.com selects virtual-hosted addressing. Strip the bucket name, because the
	// client library prepends it again.
	if service, ok := strings.CutPrefix(host, bucket+"."); ok && o.Endpoint != "" {
		host, lookup = service, minio.BucketLookupDNS
	}
	api, err := minio.NewCore(host, &minio.Options{
		Creds: creds, Secure: secure, Region: o.regionOf(host), Transport: transport, BucketLookup: lookup,
	})
	if err != nil {
		return nil, fmt.Errorf("object store %s: %w", host, err)
	}
	return &Bucket{api: api, bucket: bucket, prefix: prefix, partBytes: partBytes}, nil
}

// List implements backup.Store.
func (b *Bucket) List(ctx context.Context, dir string) (names []string, err error) {
	prefix := b.prefix
	if dir != "" {
		prefix += dir + "/"
	}
	options := minio.ListObjectsOptions{Prefix: prefix, FetchOwner: new(false)}
	for o := range b.api.ListObjectsIter(ctx, b.bucket, options) {
		if o.Err != nil {
			return nil, fmt.Errorf("list s3://%s/%s: %w", b.bucket, prefix, o.Err)
		}
		if len(names) == maxNames {
			return nil, fmt.Errorf("s3://%s/%s has more than %d entries", b.bucket, prefix, maxNames)
		}
		if name, ok := strings.CutPrefix(o.Key, prefix); ok && name != "" {
			names = append(names, strings.TrimSuffix(name, "/"))
		}
	}
	return names, ctx.Err()
}

// Delete implements backup.Store.
func (b *Bucket) Delete(ctx context.Context, name string) error {
	err := b.api.RemoveObject(ctx, b.bucket, b.prefix+name, minio.RemoveObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey { // unlike Amazon, Google reports a repeated deletion
		return nil
	}
	return err
}
