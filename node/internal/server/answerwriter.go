package server

import (
	"errors"
	"net/http"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

const (
	// pieceBytes is how much of an answer is written under one deadline.
	pieceBytes = 64 << 10
	// minRate is the average rate at which a client must read an answer, in bytes a second.
	minRate = 64 << 10
)

// answerWriter writes one answer. It records the status and sets write deadlines that depend on how much the client has
// read.
type answerWriter struct {
	http.ResponseWriter
	control *http.ResponseController
	request *fairshare.Request // nil if the answer can no longer give way
	// reading is the slot among the running reads, or nil. It is released when the answer begins: from then on the
	// client sets the pace.
	reading *fairshare.Slot
	status  int

	stallTimeout time.Duration // how long the client may read nothing
	begun        time.Time     // when the first write since resetDeadline started
	sent         int64         // bytes since then
}

// requestOf returns the request that w answers, or nil if the answer can no longer give way.
func requestOf(w http.ResponseWriter) *fairshare.Request { return w.(*answerWriter).request }

// resetDeadline starts a new measurement with another stall timeout. Handlers call it when the client had to wait for
// the node.
func resetDeadline(w http.ResponseWriter, stallTimeout time.Duration) {
	t := w.(*answerWriter)
	t.stallTimeout = stallTimeout
	t.begun = time.Time{}
	t.sent = 0
}

// WriteHeader implements [http.ResponseWriter].
func (a *answerWriter) WriteHeader(status int) {
	if a.status == 0 {
		a.status = status
	}
	a.ResponseWriter.WriteHeader(status)
}

// Write implements [http.ResponseWriter].
func (a *answerWriter) Write(p []byte) (int, error) {
	if a.status == 0 {
		a.status = http.StatusOK
	}
	if a.reading != nil {
		a.reading.Release()
		a.reading = nil
	}
	written := 0
	for {
		piece := p[written:min(len(p), written+pieceBytes)]
		if err := a.setDeadline(len(piece)); err != nil {
			return written, err
		}
		n, err := a.ResponseWriter.Write(piece)
		written += n
		if err != nil || written == len(p) {
			return written, err
		}
	}
}

// setDeadline sets the deadline for the next n bytes. It replaces the deadline that started with the request, because a
// handler that waits for consensus may have used it up.
func (a *answerWriter) setDeadline(n int) error {
	now := time.Now()
	if a.begun.IsZero() {
		a.begun = now
	}
	a.sent += int64(n)
	due := a.begun.Add(a.stallTimeout + time.Duration(a.sent/minRate)*time.Second)
	if pause := now.Add(a.stallTimeout); pause.Before(due) {
		due = pause
	}
	if err := a.control.SetWriteDeadline(due); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	// These checks come last: giving way and a revocation end the deadline that was just set.
	if a.request != nil && a.request.GaveWay() {
		return fairshare.ErrGaveWay
	}
	if a.request != nil && revoked(a.request.Request) {
		return errRevoked
	}
	return nil
}

// Unwrap gives http.ResponseController access to the connection.
func (a *answerWriter) Unwrap() http.ResponseWriter { return a.ResponseWriter }
