package api

import (
	"fmt"
	"net/http"
	"time"
)

// Code is the kind of an error, for programs. The message is for operators and may change.
type Code string

// Error codes, with their HTTP status.
const (
	// CodeMalformed (400): the request or the transaction is malformed.
	CodeMalformed Code = "malformed"
	// CodeWrongChain (400): the transaction is signed for another chain.
	CodeWrongChain Code = "wrong_chain"
	// CodeBadSignature (401): the transaction's signature is invalid.
	CodeBadSignature Code = "bad_signature"
	// CodeBadToken (401): the node needs a bearer token, and the request has none that is valid.
	CodeBadToken Code = "bad_token"
	// CodeMissingScope (403): the token lacks the scope for this request.
	CodeMissingScope Code = "missing_scope"
	// CodeWrongOrigin (403): the origin of a web page is not in api.origins.
	CodeWrongOrigin Code = "wrong_origin"
	// CodeNotFound (404): the transaction, block or path does not exist, or not yet.
	CodeNotFound Code = "not_found"
	// CodeNoIndex (404): the request needs an index, and this node neither has nor knows one.
	CodeNoIndex Code = "no_index"
	// CodeGone (410): the block is pruned, or the node does not have the state of that height.
	CodeGone Code = "gone"
	// CodeReceiptGone (410): the nonce is used, and no node has the receipts that show by which transaction. This one
	// may have been executed: never sign its messages again with another nonce.
	CodeReceiptGone Code = "receipt_gone"
	// CodeChainReplaced (410): the block of a position is not on the chain, for example because a recovery lost it.
	CodeChainReplaced Code = "chain_replaced"
	// CodeMethodNotAllowed (405): the path does not support the method.
	CodeMethodNotAllowed Code = "method_not_allowed"
	// CodeSlowRequest (408): the client sent its request too slowly.
	CodeSlowRequest Code = "slow_request"
	// CodeBadNonce (409): the nonce is not the account's next one, which is in ExpectedNonce.
	CodeBadNonce Code = "bad_nonce"
	// CodeTooLarge (413): the body exceeds the limit.
	CodeTooLarge Code = "too_large"
	// CodeWrongHost (421): a loopback address serves only localhost and the names in api.hosts.
	CodeWrongHost Code = "wrong_host"
	// CodeRejected (422): the application rejects the transaction; the message has the reason.
	CodeRejected Code = "rejected"
	// CodeOverloaded (429): the node is overloaded and did nothing with the request.
	CodeOverloaded Code = "overloaded"
	// CodeInternal (500): an internal error.
	CodeInternal Code = "internal"
	// CodeNoLeader (503): no leader can be reached; the transaction was never proposed.
	CodeNoLeader Code = "no_leader"
	// CodeNotLeader (503, GET /leader): this node does not lead under a valid lease.
	CodeNotLeader Code = "not_leader"
	// CodeNotReady (503, GET /readyz): the node is not caught up or has no contact with a leader.
	CodeNotReady Code = "not_ready"
	// CodeUnavailable (503): the node cannot answer this request now.
	CodeUnavailable Code = "unavailable"
	// CodeUnknownOutcome (504): the transaction may still become final; send the same bytes again.
	CodeUnknownOutcome Code = "unknown_outcome"
	// CodeNoSpace (507): no node has disk space for new blocks; the transaction was never proposed.
	CodeNoSpace Code = "no_space"
)

// Error is an error answer of the API. The server writes it and the client returns it.
type Error struct {
	// Status is the HTTP status.
	Status int
	// Code is the kind of the error.
	Code Code
	// Message describes the problem and, where possible, how to fix it.
	Message string
	// ExpectedNonce is the account's next nonce. It is set only for [CodeBadNonce].
	ExpectedNonce *uint64
	// AppCode is the application's own code of a rejection, if it has one. Retryable marks a rejection after which the
	// same request may succeed later. Both are set only for [CodeRejected].
	AppCode   string
	Retryable bool
	// RetryAfter is how long the client should wait before it tries again, or 0. It is sent as the Retry-After header,
	// rounded up to seconds.
	RetryAfter time.Duration
}

// Error returns the message with its code and status.
func (e *Error) Error() string {
	if e.ExpectedNonce != nil {
		return fmt.Sprintf("%s (%s, status %d, expected nonce %d)", e.Message, e.Code, e.Status, *e.ExpectedNonce)
	}
	kind := string(e.Code)
	if e.AppCode != "" {
		kind += ": " + e.AppCode
	}
	if e.Retryable {
		kind += ", worth repeating later"
	}
	return fmt.Sprintf("%s (%s, status %d)", e.Message, kind, e.Status)
}

// Body returns the JSON form of e.
func (e *Error) Body() ErrorBody {
	return ErrorBody{Error: ErrorDetail{
		Code: e.Code, Message: e.Message, ExpectedNonce: e.ExpectedNonce, AppCode: e.AppCode, Retryable: e.Retryable,
	}}
}

// ListBody returns the JSON form of e as an element of a list, which has no status and no headers of its own.
func (e *Error) ListBody() ErrorBody {
	body := e.Body()
	body.Error.Status = e.Status
	body.Error.RetryAfter = e.RetrySeconds()
	return body
}

// AtOnce is the RetryAfter that is sent as 0 seconds: the client waits only as long as it would by itself.
const AtOnce = time.Nanosecond

// RetrySeconds returns RetryAfter, rounded up to seconds, and 0 for [AtOnce].
func (e *Error) RetrySeconds() int {
	if e.RetryAfter == AtOnce {
		return 0
	}
	return int((e.RetryAfter + time.Second - 1) / time.Second)
}

// ErrorBody is the body of an error answer.
type ErrorBody struct {
	Error ErrorDetail `json:"error"`
}

// ErrorDetail is the content of an [ErrorBody].
type ErrorDetail struct {
	Code          Code    `json:"code"`
	Message       string  `json:"message"`
	ExpectedNonce *uint64 `json:"expected_nonce,omitempty"`
	// AppCode is the application's own code of a rejection, if it has one.
	AppCode string `json:"app_code,omitempty"`
	// Retryable marks a rejection after which the same request may succeed later.
	Retryable bool `json:"retryable,omitempty"`
	// Status and RetryAfter (in seconds) are set only in a list. They stand for the HTTP status and the header.
	Status     int `json:"status,omitempty"`
	RetryAfter int `json:"retry_after,omitempty"`
}

// SetToken adds a bearer token to the header of a request, unless the token is empty.
func SetToken(h http.Header, token string) {
	if token != "" {
		h.Set("Authorization", "Bearer "+token)
	}
}
