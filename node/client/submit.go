package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// maxListBytes is the largest body of a list. It is also the largest body that nodes accept.
const maxListBytes = block.MaxPayloadBytes

// Submit sends tx until it is final or rejected. It returns the receipt or an [*APIError]: malformed, wrong_chain,
// bad_signature, bad_nonce, too_large or rejected. [ErrEarlierAttempt] may be joined to a rejection. If ctx ends first,
// Submit returns [ErrUnavailable] or [ErrUnknownOutcome]. The latter also comes when one node has not answered and
// another one refuses the request, as with bad_token. Test for these two first: they wrap the last answer, which is no
// rejection then. Submit returns [ErrBadMessage] for a payload that is not UTF-8.
//
// The same transaction may be submitted again at any time, and always has the same receipt. When the nodes have
// removed that receipt the code is receipt_gone. It is no rejection: the transaction may have been executed.
//
// Many concurrent calls share requests, see the package's documentation.
func (c *Client) Submit(ctx context.Context, tx *block.Tx) (Receipt, error) {
	return c.submit(ctx, tx, api.WaitFinal)
}

// SubmitAsync sends tx to the first node that has a leader and accepts it, and returns the hash. It promises nothing
// durable; [Client.Receipt] shows when the transaction is final. The errors are those of [Client.Submit].
func (c *Client) SubmitAsync(ctx context.Context, tx *block.Tx) (block.Hash, error) {
	r, err := c.submit(ctx, tx, api.WaitAccepted)
	return r.Hash, err
}

func (c *Client) submit(ctx context.Context, tx *block.Tx, wait api.Wait) (Receipt, error) {
	req, err := newTxRequest(tx)
	if err != nil {
		return Receipt{}, fmt.Errorf("submit %s: %w", tx.Hash(), err)
	}
	r, err := anyNode(ctx, c, write, func(ctx context.Context, base string) (Receipt, error) {
		got := c.gatherers[submitURL(base, wait)].send(ctx, req)
		return got.Receipt, got.Err
	})
	if err != nil {
		return Receipt{}, fmt.Errorf("submit %s: %w", tx.Hash(), err)
	}
	return r, nil
}

// SubmitAll sends any number of transactions in their order, as lists, and returns the outcome of each in the same
// order. An outcome is what [Client.Submit] returns, or with [api.WaitAccepted] what [Client.SubmitAsync] returns. The
// transactions do not depend on each other, except through the nonces of an account. Only those without a final answer
// are sent again.
func (c *Client) SubmitAll(ctx context.Context, txs []*block.Tx, wait api.Wait) []Outcome {
	all := make([]*submission, len(txs))
	for i, tx := range txs {
		req, err := newTxRequest(tx)
		all[i] = &submission{request: req, final: err != nil, outcome: Outcome{Err: err}}
	}
	out := make([]Outcome, 0, len(txs))
	for rest := all; len(rest) > 0; {
		n, size := 0, 0
		for n < len(rest) && fitsList(n, size, rest[n].request) {
			size += len(rest[n].request.body)
			n++
		}
		l := &listCall{client: c, wait: wait, list: rest[:n]}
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

// submission is the state of one transaction of SubmitAll.
type submission struct {
	request       txRequest
	outcome       Outcome // of the last attempt
	final         bool    // outcome is a receipt or a refusal: the transaction is not sent again
	attempts      int     // that are running
	maybeProposed bool
}

// listCall sends one list to one node after the other. Its attempts may run concurrently.
type listCall struct {
	client *Client
	wait   api.Wait

	mu   sync.Mutex
	list []*submission
}

// run returns the outcome of each submission.
func (l *listCall) run(ctx context.Context) []Outcome {
	// A list without a valid transaction has nothing to send.
	if slices.ContainsFunc(l.list, func(s *submission) bool { return !s.final }) {
		_, _ = anyNode(ctx, l.client, listWrite, l.attempt) // each submission has its own result
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]Outcome, len(l.list))
	for i, s := range l.list {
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

// attempt sends the submissions that are not final to one node. It returns the error of one that is still not final. If
// all are final, it returns a refusal among them, so that anyNode waits for the other attempts, which may overturn it.
func (l *listCall) attempt(ctx context.Context, base string) (struct{}, error) {
	l.mu.Lock()
	open := slices.DeleteFunc(slices.Clone(l.list), func(s *submission) bool { return s.final })
	requests := make([]txRequest, len(open))
	for i, s := range open {
		s.attempts++
		requests[i] = s.request
	}
	l.mu.Unlock()
	outcomes := l.client.post(ctx, submitURL(base, l.wait), requests)

	l.mu.Lock()
	defer l.mu.Unlock()
	failed := len(open) > 0
	for i, s := range open {
		s.attempts--
		s.record(outcomes[i])
		failed = failed && classify(outcomes[i].Err) != final
	}
	if failed {
		return struct{}{}, outcomes[0].Err // this node has failed, whatever the others have answered
	}
	var refusal error
	for _, s := range l.list {
		if !s.final {
			return struct{}{}, s.outcome.Err
		}
		// One missing nonce delays the whole list. So bad_nonce is preferred: conclude then ignores the latency.
		if refusal == nil || IsCode(s.outcome.Err, api.CodeBadNonce) {
			refusal = s.outcome.Err
		}
	}
	return struct{}{}, refusal
}

// record records the outcome of one attempt. A receipt replaces the refusal of another node, and any final answer
// replaces a refusal that was not about the transaction. Nothing else replaces a final outcome.
func (s *submission) record(got Outcome) {
	class := classify(got.Err)
	if class == unknown {
		s.maybeProposed = true
	}
	if !s.final || got.Err == nil || (class == final && refusesRequest(s.outcome.Err)) {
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

// fitsList reports whether a list of n requests, whose bodies have size bytes, has room for another one.
func fitsList(n, size int, next txRequest) bool {
	return n == 0 || n < api.MaxList && size+len(next.body)+n+len("[]") <= maxListBytes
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
		out[0].Err = c.do(ctx, http.MethodPost, url, requests[0].body, receiptAnswerBytes, &out[0].Receipt)
	default:
		err := c.postList(ctx, url, requests, out)
		if err != nil && classify(err) == final && !RefusesToken(err) {
			// The node refuses the list as a whole, most likely for its size. That says nothing about a transaction.
			return c.postHalves(ctx, url, requests)
		}
		if err != nil {
			return slices.Repeat([]Outcome{{Err: err}}, len(requests))
		}
	}
	for i, got := range out {
		if got.Err == nil && got.Receipt.Hash != requests[i].hash {
			out[i] = Outcome{Err: fmt.Errorf("the answer is for transaction %s", got.Receipt.Hash)}
		}
	}
	return out
}

// postHalves is post with two requests. The second half is sent only if the first one has final answers, because a node
// rejects the transactions behind a gap in the nonces.
func (c *Client) postHalves(ctx context.Context, url string, requests []txRequest) []Outcome {
	half := len(requests) / 2
	out := c.post(ctx, url, requests[:half])
	for _, got := range out {
		if classify(got.Err) != final {
			notSent := Outcome{Err: fmt.Errorf("%w after an earlier transaction: %w", errNotSent, got.Err)}
			return append(out, slices.Repeat([]Outcome{notSent}, len(requests)-half)...)
		}
	}
	return append(out, c.post(ctx, url, requests[half:])...)
}

// postList sends a list and writes the outcomes to out. The error is that of the whole request.
func (c *Client) postList(ctx context.Context, url string, requests []txRequest, out []Outcome) error {
	bodies := make([][]byte, len(requests))
	for i, r := range requests {
		bodies[i] = r.body
	}
	body := slices.Concat([]byte("["), bytes.Join(bodies, []byte(",")), []byte("]"))
	var answers []struct {
		Receipt
		Error *api.ErrorDetail `json:"error"`
	}
	if err := c.do(ctx, http.MethodPost, url, body, int64(len(requests))*receiptAnswerBytes, &answers); err != nil {
		return err
	}
	if len(answers) != len(requests) {
		return errors.New("the answer has another length than the list")
	}
	for i, a := range answers {
		if a.Error != nil {
			out[i].Err = errorOf(a.Error.Status, a.Error)
		} else {
			out[i].Receipt = a.Receipt
		}
	}
	return nil
}
