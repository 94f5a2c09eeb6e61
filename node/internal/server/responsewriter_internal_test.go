package server

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// pacedWriter simulates a connection whose client reads at a fixed rate. Writes fail at the deadline.
type pacedWriter struct {
	http.ResponseWriter
	perSecond int
	due       time.Time
}

func (w *pacedWriter) SetWriteDeadline(due time.Time) error {
	w.due = due
	return nil
}

func (w *pacedWriter) Write(p []byte) (int, error) {
	took := time.Duration(len(p)) * time.Second / time.Duration(w.perSecond)
	if left := time.Until(w.due); took > left {
		time.Sleep(left)
		return 0, http.ErrHandlerTimeout
	}
	time.Sleep(took)
	return len(p), nil
}

// TestDeadlineFollowsProgress verifies that the write deadline follows the client's progress: a slow client still
// receives a large response, while a stalled client is soon disconnected.
func TestDeadlineFollowsProgress(t *testing.T) {
	for _, c := range []struct {
		perSecond int
		whole     bool
		within    time.Duration
	}{
		{100 << 10, true, 328 * time.Second}, // 32 MiB takes far longer than stallTimeout
		{32 << 10, false, 32 * time.Second},  // half the minimum rate
		{1 << 10, false, 15 * time.Second},   // almost stalled
		{64 << 20, true, 500 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := &pacedWriter{ResponseWriter: httptest.NewRecorder(), perSecond: c.perSecond}
			response := &responseWriter{
				ResponseWriter: w, control: http.NewResponseController(w),
				stallTimeout: 15 * time.Second,
			}
			time.Sleep(time.Hour) // time spent in the handler does not count
			started := time.Now()
			n, err := response.Write(make([]byte, 32<<20))
			if took := time.Since(started); (err == nil) != c.whole || (n == 32<<20) != c.whole || took > c.within {
				t.Errorf("at %d bytes a second: %d bytes, %v after %v", c.perSecond, n, err, took)
			}
		})
	}
}
