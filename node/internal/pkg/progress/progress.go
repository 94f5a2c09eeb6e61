// Package progress lets a long operation tell its caller what it is working on. As in net/http/httptrace, the listener
// travels in the context, so the layers in between do not have to know about it.
package progress

import (
	"context"
	"fmt"
	"io"
)

type listenerKey struct{}

// WithListener returns a context whose reports are passed to listen. An operation may report every block, and from
// several goroutines, so listen must be fast and safe for concurrent use.
func WithListener(ctx context.Context, listen func(step string)) context.Context {
	return context.WithValue(ctx, listenerKey{}, listen)
}

// Reportf describes the current step, such as "verifying block 7 of 100". It does nothing if ctx has no listener.
func Reportf(ctx context.Context, format string, args ...any) {
	if listen, ok := ctx.Value(listenerKey{}).(func(string)); ok {
		listen(fmt.Sprintf(format, args...))
	}
}

// NewReader returns a reader that reports how much has been read from r, such as "saving the state: 1.5 MiB".
func NewReader(ctx context.Context, r io.Reader, task string) io.Reader {
	return &reader{r: r, report: func(bytes int64) { Reportf(ctx, "%s: %.1f MiB", task, float64(bytes)/(1<<20)) }}
}

type reader struct {
	r      io.Reader
	bytes  int64
	report func(bytes int64)
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	r.bytes += int64(n)
	r.report(r.bytes)
	return n, err
}
