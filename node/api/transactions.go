package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/fairshare"
)

const (
	// drainTimeout and drainBytes bound how much of a too large body is read. A client that sends everything before it
	// reads can then receive the error.
	drainTimeout = 2 * time.Second
	drainBytes   = 16 << 20
)

// postTransaction answers POST /v1/transactions.
func (s *Server) postTransaction(w http.ResponseWriter, r *http.Request) error {
	query, err := parseQuery(r)
	if err != nil {
		return err
	}
	async := false
	switch query.Get("wait") {
	case "", "final":
	case "accepted":
		async = true
	default:
		return Malformed("wait: " + quote(query.Get("wait")) + " is neither final nor accepted")
	}
	tx, release, err := s.readTx(w, r)
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.SubmitTimeout)
	defer cancel()
	if async {
		hash, err := s.backend.SubmitAsync(ctx, tx)
		if err != nil {
			return s.submitError(r, tx, err)
		}
		s.router.writeJSON(w, http.StatusAccepted, wire.Accepted{Hash: hash})
		return nil
	}
	receipt, err := s.backend.Submit(ctx, tx)
	if err != nil {
		return s.submitError(r, tx, err)
	}
	s.router.writeJSON(w, http.StatusOK, receipt)
	return nil
}

// submitError maps an error of the backend to an answer. An unclassified error means that the outcome of the
// transaction is unknown.
func (s *Server) submitError(r *http.Request, tx *block.Tx, err error) error {
	if answer, ok := errors.AsType[*Error](err); ok {
		return answer
	}
	if errors.Is(context.Cause(r.Context()), fairshare.ErrGaveWay) {
		return UnknownOutcome()
	}
	if r.Context().Err() != nil {
		return err // the client closed the connection
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		s.log.Error().Err(err).Stringer("tx", tx.Hash()).Msg("outcome of a transaction is unknown")
	}
	return UnknownOutcome()
}

// readTx reads and decodes the request within the bounds of size, memory and time. The caller must call release when it
// no longer needs the transaction.
func (s *Server) readTx(w http.ResponseWriter, r *http.Request) (tx *block.Tx, release func(), err error) {
	limit := int64(s.cfg.BodyBytes)
	if r.ContentLength > limit {
		s.drain(w, r)
		return nil, nil, TooLarge(limit)
	}
	memory := requestOf(w).Hold(s.memory, firstBytes)
	if memory == nil {
		return nil, nil, Overloaded(0)
	}
	defer func() {
		if err != nil {
			memory.Release()
		}
	}()
	// The deadline of the body is the server's read timeout, which started with the request.
	stop := context.AfterFunc(r.Context(), func() { s.router.readDeadline(w, time.Unix(1, 0)) })
	body, err := readBody(r.Body, limit, memory.Resize)
	stop()
	switch {
	case errors.Is(context.Cause(r.Context()), fairshare.ErrGaveWay):
		return nil, nil, fairshare.ErrGaveWay
	case errors.Is(err, errNoMemory):
		w.Header().Set("Connection", "close")
		return nil, nil, Overloaded(0)
	case errors.Is(err, os.ErrDeadlineExceeded):
		w.Header().Set("Connection", "close")
		return nil, nil, &Error{
			Status: http.StatusRequestTimeout, Code: wire.CodeSlowRequest,
			Message: "the request did not arrive within " + s.cfg.BodyTimeout.String(),
		}
	case err != nil:
		w.Header().Set("Connection", "close")
		return nil, nil, Malformed("the request's body is incomplete")
	case int64(len(body)) > limit:
		s.drain(w, r)
		return nil, nil, TooLarge(limit)
	}
	// The read deadline would end the request's context, but consensus may take longer.
	s.router.readDeadline(w, time.Time{})
	tx, err = decodeTx(body)
	if err != nil {
		return nil, nil, err
	}
	memory.Resize(int64(len(tx.Payload))) // shrinking never fails
	return tx, func() { memory.Release() }, nil
}

// firstBytes is the initial size of the buffer for a body.
const firstBytes = 1 << 10

// errNoMemory is returned by readBody when resize returns false.
var errNoMemory = errors.New("no memory for the request's body")

// readBody reads up to limit+1 bytes. The buffer grows with the received bytes, not with the declared length. readBody
// calls resize before it allocates more than firstBytes.
func readBody(r io.Reader, limit int64, resize func(size int64) bool) ([]byte, error) {
	body := make([]byte, 0, firstBytes)
	for int64(len(body)) <= limit {
		if len(body) == cap(body) {
			size := min(2*int64(cap(body)), limit+1)
			if !resize(size) {
				return nil, errNoMemory
			}
			body = append(make([]byte, 0, size), body...)
		}
		n, err := r.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		if errors.Is(err, io.EOF) {
			return body, nil
		}
		if err != nil {
			return nil, err
		}
	}
	return body, nil
}

// drain reads the rest of a body that is too large. It reads nothing from a client that waits for
// "100 Continue".
func (s *Server) drain(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "close")
	if r.Header.Get("Expect") != "" {
		return
	}
	s.router.readDeadline(w, time.Now().Add(drainTimeout))
	if _, err := io.CopyN(io.Discard, r.Body, drainBytes); err != nil && !errors.Is(err, io.EOF) {
		s.log.Debug().Err(err).Msg("could not read the rest of a body that is too large")
	}
}

// getTransaction answers GET /v1/transactions/{hash}.
func (s *Server) getTransaction(w http.ResponseWriter, r *http.Request) error {
	hash, err := block.ParseHash(r.PathValue("hash"))
	if err != nil {
		return Malformed("hash: must be 64 hex digits")
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.QueryTimeout)
	defer cancel()
	receipt, found, err := s.backend.Receipt(ctx, hash)
	if err != nil {
		return err
	}
	if !found {
		return NotFound("no final transaction " + hash.String() + " is known here")
	}
	s.router.writeJSON(w, http.StatusOK, receipt)
	return nil
}

// parseQuery parses the query and returns an error for malformed parts, which net/url would drop silently.
func parseQuery(r *http.Request) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, Malformed("the query is malformed: " + quote(r.URL.RawQuery))
	}
	return query, nil
}
