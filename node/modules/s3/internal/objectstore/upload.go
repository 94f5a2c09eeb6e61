package objectstore

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// maxParts is the number of parts that a multipart upload may have.
	maxParts = 10_000
	// smallBytes is the size up to which an upload does not allocate a whole part.
	smallBytes = 1 << 20
	// abortTimeout limits the cleanup after a failed or canceled upload.
	abortTimeout = 10 * time.Second
)

// Put implements backup.Store. It buffers one part at a time in memory. It does not use the client library's streaming
// upload, which cannot send checksums to Google Cloud Storage.
func (b *Bucket) Put(ctx context.Context, name string, r io.Reader) error {
	key, part := b.prefix+name, &partBuffer{source: r, size: b.partBytes}
	if err := part.fill(); err != nil {
		return err
	}
	if part.data.Len() < int(b.partBytes) {
		_, err := b.api.PutObject(ctx, b.bucket, key, part.reader(), int64(part.data.Len()), part.md5(), "",
			minio.PutObjectOptions{})
		return err
	}
	upload, err := b.api.NewMultipartUpload(ctx, b.bucket, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	if err = b.putParts(ctx, key, upload, part); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = b.api.AbortMultipartUpload(ctx, b.bucket, key, upload) // otherwise the lifecycle rule removes the parts
	}
	return err
}

// putParts uploads the buffered part and all that follow, and completes the upload.
func (b *Bucket) putParts(ctx context.Context, key, upload string, part *partBuffer) error {
	var parts []minio.CompletePart
	for part.data.Len() > 0 {
		if len(parts) == maxParts {
			return fmt.Errorf("the object is larger than %d bytes", maxParts*b.partBytes)
		}
		sent, err := b.api.PutObjectPart(ctx, b.bucket, key, upload, len(parts)+1, part.reader(),
			int64(part.data.Len()), minio.PutObjectPartOptions{Md5Base64: part.md5()})
		if err != nil {
			return err
		}
		parts = append(parts, minio.CompletePart{PartNumber: sent.PartNumber, ETag: sent.ETag})
		if err := part.fill(); err != nil {
			return err
		}
	}
	_, err := b.api.CompleteMultipartUpload(ctx, b.bucket, key, upload, parts, minio.PutObjectOptions{})
	return err
}

// partBuffer divides a stream into parts of a fixed size.
type partBuffer struct {
	source io.Reader
	size   int64
	data   bytes.Buffer
}

// fill replaces the buffer's data with the next part, which is short or empty only at the end of the stream.
func (p *partBuffer) fill() error {
	p.data.Reset()
	start := min(p.size, smallBytes)
	n, err := p.data.ReadFrom(io.LimitReader(p.source, start))
	if err == nil && n == start {
		p.data.Grow(int(p.size-n) + bytes.MinRead) // on its own, the buffer would grow to twice the part's size
		_, err = p.data.ReadFrom(io.LimitReader(p.source, p.size-n))
	}
	if err != nil {
		return fmt.Errorf("read the data to store: %w", err)
	}
	return nil
}

// reader returns the part as a reader that the client library can rewind for a retry.
func (p *partBuffer) reader() io.Reader { return bytes.NewReader(p.data.Bytes()) }

func (p *partBuffer) md5() string {
	sum := md5.Sum(p.data.Bytes())
	return base64.StdEncoding.EncodeToString(sum[:])
}
