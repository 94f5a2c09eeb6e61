package load

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// LongWait is the latency above which a payment keeps its attempts in Op.Attempts.
const LongWait = 2 * time.Second

// Attempt is one HTTP request that a client sent for a payment.
type Attempt struct {
	Node string // host and port
	// Start and End are measured from the start of the load. End is 0 if the client stopped waiting for the response.
	Start, End time.Duration
	// Outcome is the response's status and error code, such as "503 no_leader", a network error, or "no response".
	Outcome string
}

// attemptLog collects the attempts of one payment. It is safe for concurrent use.
type attemptLog struct {
	now func() time.Duration

	mu  sync.Mutex
	all []Attempt
}

type attemptLogKey struct{}

// logAttempts returns a context whose requests are recorded in the returned log.
func (l *Load) logAttempts(ctx context.Context) (context.Context, *attemptLog) {
	log := &attemptLog{now: l.now}
	return context.WithValue(ctx, attemptLogKey{}, log), log
}

// start records the start of an attempt, and returns a function that records its outcome.
func (a *attemptLog) start(node string) (end func(outcome string)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := len(a.all)
	a.all = append(a.all, Attempt{Node: node, Start: a.now(), Outcome: "no response"})
	return func(outcome string) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.all[i].End = a.now()
		a.all[i].Outcome = outcome
	}
}

// finish sets the time at which op returned, and attaches the attempts if op took longer than LongWait.
func (a *attemptLog) finish(op *Op) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if op.Return = a.now(); op.Return-op.Sent() > LongWait {
		op.Attempts = slices.Clone(a.all)
	}
}

// recorder is an HTTP transport that records each request whose context has an attemptLog.
type recorder struct{ http.RoundTripper }

// recording returns a copy of c that uses a recorder.
func recording(c *http.Client) *http.Client {
	wrapped := *c
	wrapped.Transport = recorder{c.Transport}
	if c.Transport == nil {
		wrapped.Transport = recorder{http.DefaultTransport}
	}
	return &wrapped
}

// RoundTrip implements http.RoundTripper.
func (r recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	log, ok := req.Context().Value(attemptLogKey{}).(*attemptLog)
	if !ok {
		return r.RoundTripper.RoundTrip(req)
	}
	end := log.start(req.URL.Host)
	resp, err := r.RoundTripper.RoundTrip(req)
	var failure api.ErrorBody
	if err == nil && resp.StatusCode != http.StatusOK {
		var body []byte
		body, err = io.ReadAll(resp.Body)
		err = errors.Join(err, resp.Body.Close())
		resp.Body = io.NopCloser(bytes.NewReader(body))
		_ = json.Unmarshal(body, &failure) // a proxy's response has no error code
	}
	if err != nil {
		if req.Context().Err() == nil {
			end(err.Error())
		}
		return nil, err
	}
	end(strings.TrimSpace(strconv.Itoa(resp.StatusCode) + " " + string(failure.Error.Code)))
	return resp, nil
}

// CloseIdleConnections lets the client reconnect after repeated failures, as it does without a recorder.
func (r recorder) CloseIdleConnections() {
	(&http.Client{Transport: r.RoundTripper}).CloseIdleConnections()
}
