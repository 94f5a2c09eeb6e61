package statemachine

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// OracleResponse is an oracle request together with its response.
type OracleResponse struct {
	Request string `json:"request"`
	Data    []byte `json:"response"`
	// Failed is set if the fetch failed. A failed response is never stored in a block.
	Failed bool `json:"-"`
}

// Load implements [chain.Context.Load].
func (c *callContext) Load(request string) ([]byte, error) {
	l := c.loads
	if l == nil || c.tx == nil {
		return nil, fmt.Errorf("%w outside a client transaction", chain.ErrLoad)
	}
	c.overlay.chargeAccess()
	if l.err != nil {
		return nil, l.err
	}
	// Set the error in advance, so that the transaction still fails if CheckResponse panics and the App recovers.
	l.err = fmt.Errorf("%w %s: CheckResponse did not return", chain.ErrLoad, codec.Quote([]byte(request)))
	response, err := l.load(c.reader(), c.txIndex, request)
	if l.err = nil; err != nil {
		l.err = fmt.Errorf("%w %s: %w", chain.ErrLoad, codec.Quote([]byte(request)), err)
	}
	c.overlay.chargeRead(len(response))
	c.overlay.abortIfExhausted()
	return response, l.err
}

// oracleState tracks the oracle requests and responses of one transaction.
type oracleState struct {
	block   *block.Block     // the block being applied; nil while building or rehearsing
	fetched []OracleResponse // the responses available to the transaction

	tx      block.Hash
	loader  chain.Loader
	used    []OracleResponse
	missing string // the request for which no response was available
	err     error  // the error from the first Load that failed
}

// resetOracle resets the oracle state for tx and returns it. It returns nil if tx is not a client transaction, because
// only those may call Load.
func (ex *execution) resetOracle(tx *Tx) *oracleState {
	l := &ex.loads
	*l = oracleState{block: l.block, fetched: l.fetched, tx: tx.hash, loader: ex.code.app.Loader}
	if tx.LeaderOnly() {
		return nil
	}
	return l
}

// load looks up and validates the response to an oracle request. index is the transaction's position in the block.
func (s *oracleState) load(r chain.Reader, index uint32, request string) ([]byte, error) {
	switch {
	case s.loader == nil:
		return nil, errors.New("the application has no Loader")
	case !isValidOracleRequest(request):
		return nil, fmt.Errorf("an oracle request must be 1 to %d bytes of UTF-8", chain.MaxRequestBytes)
	case s.block != nil && len(s.used) == 0:
		s.fetched = recordedResponses(s.block, int(index))
	}
	matches := func(a OracleResponse) bool { return a.Request == request }
	i := slices.IndexFunc(s.fetched, matches)
	if i < 0 {
		s.missing = request
		return nil, errors.New("the block contains no oracle response for this request")
	}
	a := s.fetched[i]
	if a.Failed {
		return nil, &chain.Rejection{
			Message: "the leader failed to fetch the oracle response, see its log", Retryable: true,
		}
	}
	if err := s.loader.CheckResponse(r, request, bytes.Clone(a.Data)); err != nil {
		return nil, fmt.Errorf("the oracle response was rejected: %w", err)
	}
	if !slices.ContainsFunc(s.used, matches) {
		s.used = append(s.used, a)
	}
	return bytes.Clone(a.Data), nil
}

func isValidOracleRequest(request string) bool {
	return request != "" && len(request) <= chain.MaxRequestBytes && utf8.ValidString(request)
}

// recordedResponses returns the oracle responses for transaction i of b, which are stored in the transaction that
// follows it. executeOracleMessage validates that transaction when execution reaches it.
func recordedResponses(b *block.Block, i int) []OracleResponse {
	if i+1 >= len(b.Txs) {
		return nil
	}
	if m, ok := builtinType(OracleResponses).firstMessage(b.Txs[i+1]).(*oracleMessage); ok {
		return m.Responses
	}
	return nil
}

// oracleMessage is the content of [OracleResponses].
type oracleMessage struct {
	Type      string           `json:"type"`
	Tx        block.Hash       `json:"tx"`
	Responses []OracleResponse `json:"responses"`
}

func decodeOracleMessage(f *chain.Fields) (*oracleMessage, error) {
	m := &oracleMessage{Type: OracleResponses}
	f.Text("tx", &m.Tx)
	for _, o := range f.Objects("responses") {
		request := o.String("request")
		data, err := base64.StdEncoding.AppendDecode([]byte{}, []byte(o.String("response")))
		if err = errors.Join(o.Err(), err); err != nil {
			return nil, err
		}
		if !isValidOracleRequest(request) || len(data) > chain.MaxResponseBytes {
			return nil, fmt.Errorf("an oracle request (%d bytes) or its response (%d bytes) has an invalid size",
				len(request), len(data))
		}
		m.Responses = append(m.Responses, OracleResponse{Request: request, Data: data})
	}
	if n := len(m.Responses); f.Err() == nil && (n == 0 || n > chain.MaxLoads) {
		return nil, fmt.Errorf("the message contains %d oracle responses, expected 1 to %d", n, chain.MaxLoads)
	}
	return m, f.Err()
}

// oracleResponses returns the transaction's [OracleResponses] message, or nil if it is a different kind of transaction.
func (t *Tx) oracleResponses() *oracleMessage {
	m, _ := t.messages[0].builtin.(*oracleMessage)
	return m
}

// execute checks that the processor key signed the message, and that the preceding transaction used exactly these
// oracle responses (internals/execution.md L2).
func (m *oracleMessage) execute(r *execution, ctx *callContext) error {
	now, err := r.params()
	switch {
	case err != nil:
		return err
	case ctx.tx.sender != now.processor || ctx.tx.signers != nil:
		return errors.New("the oracle responses are not signed by the processor key")
	case m.Tx != r.loads.tx || len(m.Responses) != len(r.loads.used):
		return errors.New("the preceding transaction did not use these oracle responses")
	}
	r.loads.used = nil
	return nil
}

// executeOracleMessage executes a [OracleResponses] transaction. It does not modify the state, and in particular does
// not consume the processor account's nonce, which operators need for their own transactions.
func (ex *execution) executeOracleMessage(tx *Tx) (*TxError, error) {
	fault := toTxError(tx.oracleResponses().execute(ex, &callContext{tx: tx}))
	if fault == nil {
		ex.included++
	}
	return fault, ex.overlay.err
}

// oracleWaitResult returns the result for a candidate that made an oracle request whose response has not been fetched
// yet.
func (b *blockBuilder) oracleWaitResult() TxResult {
	l := &b.execution.loads
	reason := ""
	switch {
	case b.spec.Key == nil:
		reason = "only the leader can fetch oracle responses"
	case len(l.fetched) >= chain.MaxLoads: // also stops a transaction that makes a new request on every execution
		reason = fmt.Sprintf("the transaction has made more than %d different oracle requests", chain.MaxLoads)
	default:
		return TxResult{Outcome: OutcomeLoading, Request: l.missing, Group: b.execution.group.current}
	}
	fault := rejectf(codeOracleFailed, "%v %s: %s", chain.ErrLoad, codec.Quote([]byte(l.missing)), reason)
	return TxResult{Outcome: OutcomeRejected, Err: fault}
}

// appendWithResponses adds an executed transaction to the block, followed by the OracleResponses transaction that holds
// its oracle responses. If the pair does not fit, it rolls the transaction back.
func (b *blockBuilder) appendWithResponses(tx *Tx) (TxResult, error) {
	ex := b.execution
	payload, err := codec.CompactJSON(map[string]any{
		"chain_id": ex.parent.params.chainID, "genesis": ex.genesis, "public_key": block.KeyOf(b.spec.Key), "nonce": 0,
		"messages": []oracleMessage{{OracleResponses, tx.hash, ex.loads.used}},
	})
	if err != nil {
		return TxResult{}, fmt.Errorf("encode oracle responses: %w", err)
	}
	answers := block.SignTx(b.spec.Key, payload)
	if tx.Size()+answers.Size() > b.budget.bytes || b.budget.txs < 2 {
		ex.rollbackTx()
		return b.blockFullResult(), nil
	}
	ex.included++
	result := b.append(tx.raw)
	b.append(answers)
	return result, nil
}

// Fetch calls [chain.Loader.Fetch] on the App of the given code version, and returns the response for use in
// BuildSpec.Responses. If the App returns an error or panics, the returned response has Failed set. The caller must
// enforce [chain.FetchTimeout] through ctx.
func (e *Executor) Fetch(
	ctx context.Context, version string, section json.RawMessage, request string,
) (OracleResponse, error) {
	var loader chain.Loader
	if code := e.codeFor(version); code != nil {
		loader = code.app.Loader
	}
	failed := OracleResponse{Request: request, Failed: true}
	if loader == nil {
		return failed, fmt.Errorf("%w: version %q does not implement Fetch", ErrNoCode, version)
	}
	var data []byte
	err := recoverPanic(nil, func() (err error) {
		data, err = loader.Fetch(ctx, section, request)
		return err
	})
	if err != nil {
		return failed, err
	}
	if len(data) > chain.MaxResponseBytes {
		return failed, fmt.Errorf("the oracle response has %d bytes, the limit is %d",
			len(data), chain.MaxResponseBytes)
	}
	return OracleResponse{Request: request, Data: append([]byte{}, data...)}, nil
}
