package client

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// maxBatchBytes is the maximum size of a batch's request body. Nodes do not accept larger bodies.
const maxBatchBytes = block.MaxPayloadBytes

// Submit sends tx, with retries and failover, until it is final or rejected. It returns the receipt, or an [*APIError]
// with the code malformed, wrong_chain, bad_signature, bad_nonce, key_used, too_large or rejected. [ErrEarlierAttempt]
// may be joined to a rejection. If the payload is not valid UTF-8, the error is [ErrBadMessage].
//
// If ctx ends first, Submit returns [ErrUnavailable] or [ErrUnknownOutcome]. It also returns ErrUnknownOutcome if one
// node did not respond and another refuses the request, for example with bad_token. Check for these two errors before
// you check for an APIError: they wrap the last response, which in this case is not a rejection of the transaction.
//
// You can resubmit the same transaction at any time, and it always yields the same receipt. Once the nodes have pruned
// that receipt, the error code is receipt_gone. This is not a rejection: the transaction may have been executed.
//
// Concurrent calls may be combined into one request. See "Batching" in the package documentation.
func (c *Client) Submit(ctx context.Context, tx *block.Tx) (Receipt, error) {
	return c.submit(ctx, tx, api.WaitFinal)
}

// SubmitAsync sends tx to the first node that has a leader and accepts it, and returns the transaction hash without
// waiting for a block. An accepted transaction is not yet durable, and can still be lost. Use [Client.Receipt] to find
// out when it is final. SubmitAsync returns the same errors as [Client.Submit].
func (c *Client) SubmitAsync(ctx context.Context, tx *block.Tx) (block.Hash, error) {
	r, err := c.submit(ctx, tx, api.WaitAccepted)
	return r.Hash, err
}

func (c *Client) submit(ctx context.Context, tx *block.Tx, wait api.Wait) (Receipt, error) {
	req, err := newTxRequest(tx)
	if err != nil {
		return Receipt{}, fmt.Errorf("submit %s: %w", tx.Hash(), err)
	}
	r, err := callAnyNode(ctx, c, write, func(ctx context.Context, base string) (Receipt, error) {
		got := c.batchers[submitURL(base, wait)].send(ctx, req)
		return got.Receipt, got.Err
	})
	if err != nil {
		return Receipt{}, fmt.Errorf("submit %s: %w", tx.Hash(), err)
	}
	return r, nil
}

// SubmitAll sends any number of transactions in order, split into batches, and returns their outcomes in the same
// order. Each outcome is what [Client.Submit] would return or, with [api.WaitAccepted], what [Client.SubmitAsync] would
// return. The transactions succeed or fail independently, except that an account's nonces must be consecutive. Only
// transactions without a final response are resent.
func (c *Client) SubmitAll(ctx context.Context, txs []*block.Tx, wait api.Wait) []Outcome {
	all := make([]*submission, len(txs))
	for i, tx := range txs {
		req, err := newTxRequest(tx)
		all[i] = &submission{request: req, final: err != nil, outcome: Outcome{Err: err}}
	}
	out := make([]Outcome, 0, len(txs))
	for rest := all; len(rest) > 0; {
		n, size := 0, 0
		for n < len(rest) && fitsBatch(n, size, rest[n].request) {
			size += len(rest[n].request.body)
			n++
		}
		l := &batchCall{client: c, wait: wait, list: rest[:n]}
		out = append(out, l.run(ctx)...)
		rest = rest[n:]
	}
	for i, got := range out {
		if got.Err != nil {
			out[i].Err = fmt.Errorf("submit %s: %w", txs[i].Hash(), got.Err)
		}
	}
	return out
}

// submission tracks one transaction of a SubmitAll call.
type submission struct {
	request       txRequest
	outcome       Outcome // from the last attempt
	final         bool    // outcome is a receipt or a refusal, so do not resend
	attempts      int     // number of attempts in flight
	maybeProposed bool
}

// batchCall sends one batch to one node after another. Its attempts may run concurrently.
type batchCall struct {
	client *Client
	wait   api.Wait

	mu   sync.Mutex
	list []*submission
}

// run returns the outcome of each submission.
func (b *batchCall) run(ctx context.Context) []Outcome {
	// If every transaction in the batch is invalid, there is nothing to send.
	if slices.ContainsFunc(b.list, func(s *submission) bool { return !s.final }) {
		k := batchWrite
		if len(b.list) == 1 { // for example, a replica that forwards a single payment
			k = write
		}
		_, _ = callAnyNode(ctx, b.client, k, b.attempt) // each submission has its own result
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make([]Outcome, len(b.list))
	for i, s := range b.list {
		switch {
		case !s.final:
			out[i].Err = timeoutError(ctx.Err(), s.maybeProposed, s.outcome.Err)
		case s.outcome.Err != nil:
			out[i].Err = markEarlierAttempt(s.outcome.Err, s.maybeProposed || s.attempts > 0)
		default:
			out[i] = s.outcome
		}
	}
	return out
}

// attempt sends the undecided submissions to one node. If any submission is still undecided afterwards, attempt returns
// its error. If all are final and some were refused, it returns one of the refusals, so that callAnyNode waits for the
// other attempts, which may still succeed.
func (b *batchCall) attempt(ctx context.Context, base string) (struct{}, error) {
	b.mu.Lock()
	open := slices.DeleteFunc(slices.Clone(b.list), func(s *submission) bool { return s.final })
	requests := make([]txRequest, len(open))
	for i, s := range open {
		s.attempts++
		requests[i] = s.request
	}
	b.mu.Unlock()
	outcomes := b.client.post(ctx, submitURL(base, b.wait), requests)

	b.mu.Lock()
	defer b.mu.Unlock()
	failed := len(open) > 0
	for i, s := range open {
		s.attempts--
		s.record(outcomes[i])
		failed = failed && classifyError(outcomes[i].Err) != final
	}
	if failed {
		return struct{}{}, outcomes[0].Err // this node failed, regardless of what the others returned
	}
	var refusal error
	for _, s := range b.list {
		if !s.final {
			return struct{}{}, s.outcome.Err
		}
		// One missing nonce delays the whole batch. Prefer to return bad_nonce, so that [call.finish] does not record
		// that latency.
		if refusal == nil || IsCode(s.outcome.Err, api.CodeBadNonce) {
			refusal = s.outcome.Err
		}
	}
	return struct{}{}, refusal
}

// record stores the outcome of one attempt. A final outcome is replaced in only two cases: a receipt replaces another
// node's refusal, and any final response replaces a refusal that was not about the transaction.
func (s *submission) record(got Outcome) {
	class := classifyError(got.Err)
	if class == unknown {
		s.maybeProposed = true
	}
	if !s.final || got.Err == nil || (class == final && isRequestRefusal(s.outcome.Err)) {
		s.outcome = got
		s.final = class == final
	}
}

// txRequest is an encoded api.TxRequest.
type txRequest struct {
	hash block.Hash
	body []byte
}

func newTxRequest(tx *block.Tx) (txRequest, error) {
	if !utf8.Valid(tx.Payload) {
		return txRequest{}, fmt.Errorf("the payload is not UTF-8: %w", ErrBadMessage)
	}
	body, err := encode(api.NewTxRequest(tx))
	return txRequest{hash: tx.Hash(), body: body}, err
}

// fitsBatch reports whether next fits into a batch that already contains n requests with a total of size bytes.
func fitsBatch(n, size int, next txRequest) bool {
	return n == 0 || n < api.MaxBatchSize && size+len(next.body)+n+len("[]") <= maxBatchBytes
}

func submitURL(base string, wait api.Wait) string {
	if wait == api.WaitAccepted {
		return base + "/v1/transactions?wait=accepted"
	}
	return base + "/v1/transactions"
}

// post sends transactions to one node and returns an outcome for each.
func (c *Client) post(ctx context.Context, url string, requests []txRequest) []Outcome {
	out := make([]Outcome, len(requests))
	switch len(requests) {
	case 0:
	case 1:
		out[0].Err = c.do(ctx, http.MethodPost, url, requests[0].body, maxReceiptResponse, &out[0].Receipt)
	default:
		err := c.postBatch(ctx, url, requests, out)
		if err != nil && classifyError(err) == final && !IsAuthError(err) {
			// The node refused the batch as a whole, most likely because it is too large. That says nothing about the
			// individual transactions, so retry with smaller batches.
			return c.postSplitBatch(ctx, url, requests)
		}
		if err != nil {
			return slices.Repeat([]Outcome{{Err: err}}, len(requests))
		}
	}
	for i, got := range out {
		if got.Err == nil && got.Receipt.Hash != requests[i].hash {
			out[i] = Outcome{Err: fmt.Errorf("the node returned the receipt of a different transaction, %s",
				got.Receipt.Hash)}
		}
	}
	return out
}

// postSplitBatch is like post, but splits the batch into two requests. It sends the second half only if the whole first
// half got final responses, because a node rejects transactions that follow a nonce gap.
func (c *Client) postSplitBatch(ctx context.Context, url string, requests []txRequest) []Outcome {
	half := len(requests) / 2
	out := c.post(ctx, url, requests[:half])
	for _, got := range out {
		if classifyError(got.Err) != final {
			notSent := Outcome{Err: fmt.Errorf("%w, because an earlier transaction in the batch failed: %w",
				errNotSent, got.Err)}
			return append(out, slices.Repeat([]Outcome{notSent}, len(requests)-half)...)
		}
	}
	return append(out, c.post(ctx, url, requests[half:])...)
}

// postBatch sends a batch and writes each transaction's outcome to out. It returns an error if the request as a whole
// fails.
func (c *Client) postBatch(ctx context.Context, url string, requests []txRequest, out []Outcome) error {
	bodies := make([][]byte, len(requests))
	for i, r := range requests {
		bodies[i] = r.body
	}
	body := slices.Concat([]byte("["), bytes.Join(bodies, []byte(",")), []byte("]"))
	var responses []struct {
		Receipt
		Error *api.ErrorDetail `json:"error"`
	}
	if err := c.do(ctx, http.MethodPost, url, body, int64(len(requests))*maxReceiptResponse, &responses); err != nil {
		return err
	}
	if len(responses) != len(requests) {
		return fmt.Errorf("the node returned %d results for a batch of %d transactions", len(responses), len(requests))
	}
	for i, a := range responses {
		if a.Error != nil {
			out[i].Err = newAPIError(a.Error.Status, a.Error)
		} else {
			out[i].Receipt = a.Receipt
		}
	}
	return nil
}
