package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

const (
	// drainTimeout and drainBytes bound how much of a too large body is read. A client that sends everything before it
	// reads can then receive the error.
	drainTimeout = 2 * time.Second
	drainBytes   = 16 << 20
)

// postTransaction answers POST /v1/transactions.
func (s *Server) postTransaction(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	wait := cmp.Or(api.Wait(query.Get("wait")), api.WaitFinal)
	if wait != api.WaitFinal && wait != api.WaitAccepted {
		return api.Malformed("wait: " + quote(string(wait)) + " is neither final nor accepted")
	}
	dryRun, err := parseSwitch(query, "dry_run")
	if err != nil {
		return err
	}
	memory := requestOf(w).Hold(s.memory, firstBytes)
	if memory == nil {
		return api.Overloaded(0)
	}
	defer memory.Release()
	body, err := s.readTxBody(w, r, memory)
	if err != nil {
		return err
	}
	if dryRun {
		return s.dryRun(w, r, body)
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.SubmitTimeout)
	defer cancel()
	if isList(body) {
		return s.submitList(ctx, w, r, body, wait)
	}
	leave, err := s.parsing.Enter(ctx, len(body))
	if err != nil {
		return api.Overloaded(0)
	}
	defer leave()
	tx, err := decodeTx(body)
	if err != nil {
		return err
	}
	memory.Resize(int64(len(tx.Payload))) // shrinking never fails
	parsed := s.parse(requestOf(w).Client, []*block.Tx{tx})
	leave() // the client's next request is parsed while this one waits for its block
	got := s.backend.SubmitParsed(ctx, parsed, wait)[0]
	if got.Err != nil {
		return s.submitError(r, tx, got.Err)
	}
	status := http.StatusOK
	if wait == api.WaitAccepted {
		status = http.StatusAccepted
	}
	return s.writeOutcome(w, status, s.appendSuccess(make([]byte, 0, answerSize(got)), &got.Receipt, wait))
}

// answerSize returns the usual size of the JSON for some outcomes, in bytes.
func answerSize(outcomes ...api.Outcome) int {
	const withoutEvents = 208
	size := 0
	for i := range outcomes {
		size += withoutEvents + len(outcomes[i].Receipt.Events)
	}
	return size
}

// appendSuccess appends the answer for a transaction that is final, or accepted.
func (s *Server) appendSuccess(buf []byte, r *api.Receipt, wait api.Wait) []byte {
	if wait == api.WaitAccepted {
		return s.appendJSON(buf, api.Accepted{Hash: r.Hash})
	}
	return r.AppendJSON(buf)
}

func (s *Server) appendJSON(buf []byte, v any) []byte {
	return append(buf, bytes.TrimSuffix(s.router.encode(v).Bytes(), []byte("\n"))...)
}

// dryRun answers POST /v1/transactions?dry_run=1.
func (s *Server) dryRun(w http.ResponseWriter, r *http.Request, body []byte) error {
	if isList(body) {
		return api.Malformed("dry_run: takes one transaction, not a list")
	}
	tx, err := decodeRequest(body, true)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.QueryTimeout)
	defer cancel()
	result, err := s.backend.DryRun(ctx, tx)
	return s.router.reply(w, result, err)
}

// submitList answers a list of transactions.
func (s *Server) submitList(
	ctx context.Context, w http.ResponseWriter, r *http.Request, body []byte, wait api.Wait,
) error {
	leave, err := s.parsing.Enter(ctx, len(body))
	if err != nil {
		return api.Overloaded(0)
	}
	defer leave()
	list, err := decodeList(body)
	if err != nil {
		return err
	}
	if slots := s.admitList(requestOf(w), list); slots != nil {
		defer slots.Release()
	}
	txs := make([]*block.Tx, 0, len(list))
	for _, item := range list {
		if item.err == nil {
			txs = append(txs, item.tx)
		}
	}
	parsed := s.parse(requestOf(w).Client, txs)
	leave() // the client's next request is parsed while this one waits for its block
	outcomes := s.backend.SubmitParsed(ctx, parsed, wait)
	if requestOf(w).GaveWay() {
		return api.UnknownOutcome()
	}
	answer := append(make([]byte, 0, answerSize(outcomes...)), '[')
	for i, item := range list {
		if i > 0 {
			answer = append(answer, ',')
		}
		if item.err == nil {
			got := &outcomes[0]
			outcomes = outcomes[1:]
			if got.Err == nil {
				answer = s.appendSuccess(answer, &got.Receipt, wait)
				continue
			}
			item.err = s.submitError(r, item.tx, got.Err)
		}
		refusal, ok := errors.AsType[*api.Error](item.err)
		if !ok {
			return item.err // the client closed the connection
		}
		answer = s.appendJSON(answer, refusal.ListBody())
	}
	return s.writeOutcome(w, http.StatusOK, append(answer, ']'))
}

// admitList counts each element of a list as a request: for the rate limit, and among the open requests. The router has
// counted the first one. From the first element that exceeds a limit on, all get the error 429, so that the nonces of
// an account have no gap. The caller must release the slot, unless it is nil.
func (s *Server) admitList(r *fairshare.Request, list []listItem) *fairshare.Slot {
	var slots *fairshare.Slot
	var refusal *api.Error
	now := time.Now()
	take := func(n int) *api.Error {
		if wait, ok := s.rates.allow(now, r.Client); !ok {
			return tooManyRequests(wait)
		}
		if n == 1 {
			slots = r.Hold(s.submits, 1)
		}
		if slots == nil || !slots.Resize(int64(n)) {
			return api.Overloaded(0)
		}
		return nil
	}
	for i := 1; i < len(list); i++ {
		if refusal == nil {
			refusal = take(i)
		}
		if refusal != nil {
			list[i].err = refusal
		}
	}
	return slots
}

// writeOutcome sends the answer for transactions that the backend has received. Without memory for it the answer is
// 504, because 429 would promise that nothing was proposed.
func (s *Server) writeOutcome(w http.ResponseWriter, status int, answer []byte) error {
	if !s.router.tryWrite(w, status, bytes.NewBuffer(append(answer, '\n'))) {
		return api.UnknownOutcome()
	}
	return nil
}

// submitError maps an error of the backend to an answer. An unclassified error means that the outcome of the
// transaction is unknown.
func (s *Server) submitError(r *http.Request, tx *block.Tx, err error) error {
	if answer, ok := errors.AsType[*api.Error](err); ok {
		return answer
	}
	// The context is read once. The router would answer 429 to a request that gave way between two readings.
	if cause := context.Cause(r.Context()); errors.Is(cause, fairshare.ErrGaveWay) {
		return api.UnknownOutcome()
	} else if cause != nil {
		return err // the client closed the connection
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		s.log.Error().Err(err).Stringer("tx", tx.Hash()).Msg("outcome of a transaction is unknown")
	}
	return api.UnknownOutcome()
}

// readTxBody reads the body of a request within the bounds of size, memory and time. memory grows with the body.
func (s *Server) readTxBody(w http.ResponseWriter, r *http.Request, memory *fairshare.Slot) ([]byte, error) {
	limit := int64(s.cfg.BodyBytes)
	if r.ContentLength > limit {
		s.drain(w, r)
		return nil, api.TooLarge(limit)
	}
	// The deadline of the body is the server's read timeout, which started with the request.
	stop := context.AfterFunc(r.Context(), func() { s.router.readDeadline(w, time.Unix(1, 0)) })
	body, err := readBody(r.Body, limit, memory.Resize)
	stop()
	switch {
	case errors.Is(context.Cause(r.Context()), fairshare.ErrGaveWay):
		return nil, fairshare.ErrGaveWay
	case revoked(r):
		return nil, errRevoked
	case errors.Is(err, errNoMemory):
		w.Header().Set("Connection", "close")
		return nil, api.Overloaded(0)
	case errors.Is(err, os.ErrDeadlineExceeded):
		w.Header().Set("Connection", "close")
		return nil, &api.Error{
			Status: http.StatusRequestTimeout, Code: api.CodeSlowRequest,
			Message: "the request did not arrive within " + s.cfg.BodyTimeout.String(),
		}
	case err != nil:
		w.Header().Set("Connection", "close")
		return nil, api.Malformed("the request's body is incomplete")
	case int64(len(body)) > limit:
		s.drain(w, r)
		return nil, api.TooLarge(limit)
	}
	// The read deadline would end the request's context, but consensus may take longer.
	s.router.readDeadline(w, time.Time{})
	return body, nil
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
	hash, err := parseTxHash(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.QueryTimeout)
	defer cancel()
	receipt, found, err := s.findReceipt(ctx, hash)
	if err != nil {
		return err
	}
	if !found {
		return api.NotFound("no final transaction " + hash.String() + " is known here")
	}
	s.router.writeJSON(w, http.StatusOK, receipt)
	return nil
}

// findReceipt looks up a receipt. Before it reports one as missing, the node catches up with the leader, because the
// transaction may be in a final block that has not arrived yet.
func (s *Server) findReceipt(ctx context.Context, hash block.Hash) (api.Receipt, bool, error) {
	searched := s.backend.Latest(ctx)
	if receipt, found, err := s.backend.Receipt(ctx, hash); found || err != nil {
		return receipt, found, err
	}
	if latest, err := s.catchUpTo(ctx, searched+1); err != nil || latest == searched {
		return api.Receipt{}, false, err
	}
	return s.backend.Receipt(ctx, hash)
}

// parseTxHash parses the wildcard {hash} of the path.
func parseTxHash(r *http.Request) (block.Hash, error) {
	hash, err := block.ParseHash(r.PathValue("hash"))
	if err != nil {
		return block.Hash{}, api.Malformed("hash: must be 64 hex digits")
	}
	return hash, nil
}
