package api

import (
	"errors"
	"net/http"
	"strconv"
	"time"
)

// retryAfter is the default of the Retry-After header.
const retryAfter = time.Second

// Malformed is the answer to a malformed request or transaction: 400.
func Malformed(reason string) *Error {
	return &Error{Status: http.StatusBadRequest, Code: CodeMalformed, Message: reason}
}

// GenesisMissing is the answer to a transaction that does not name block 0, on a node that requires it: 400.
func GenesisMissing() *Error {
	return Malformed(
		`the payload has no "genesis", the hash of block 0, which this node requires (api.require_genesis)`)
}

// BadSignature is the answer to a transaction whose signature is invalid: 401.
func BadSignature() *Error {
	return &Error{
		Status: http.StatusUnauthorized, Code: CodeBadSignature,
		Message: `the signature is not the public key's over "baton/tx/v1\n" and the payload`,
	}
}

// BadNonce is the answer to a transaction with another nonce than the account's next one: 409.
func BadNonce(expected uint64) *Error {
	return &Error{
		Status: http.StatusConflict, Code: CodeBadNonce, ExpectedNonce: &expected,
		Message: "the nonce is not the account's next one",
	}
}

// ReceiptGone is the answer to a transaction whose nonce is used, when no node has all receipts: 410.
func ReceiptGone() *Error {
	return &Error{
		Status: http.StatusGone, Code: CodeReceiptGone,
		Message: "the nonce is used, and old receipts are gone: this transaction may have been executed, so do not " +
			"sign it again with another nonce",
	}
}

// TooLarge is the answer to a body of more than limitBytes: 413.
func TooLarge(limitBytes int64) *Error {
	return &Error{
		Status: http.StatusRequestEntityTooLarge, Code: CodeTooLarge,
		Message: "the request is larger than " + strconv.FormatInt(limitBytes, 10) + " bytes",
	}
}

// Rejected is the answer to a transaction that the application rejects, and to another request that is refused: 422.
func Rejected(reason string) *Error {
	return &Error{Status: http.StatusUnprocessableEntity, Code: CodeRejected, Message: reason}
}

// Overloaded is the answer of an overloaded node: 429. For a transaction it means that the transaction was never
// proposed. After 0 means one second.
func Overloaded(after time.Duration) *Error {
	return &Error{
		Status: http.StatusTooManyRequests, Code: CodeOverloaded,
		Message: "the node is overloaded, try again later", RetryAfter: orDefault(after),
	}
}

// ChainLimit is the answer while the chain may not grow by a transaction of this size: 429. The transaction is in
// no block, and no node sends it to a leader any more. After 0 means one second.
func ChainLimit(after time.Duration) *Error {
	return &Error{
		Status: http.StatusTooManyRequests, Code: CodeOverloaded, RetryAfter: orDefault(after),
		Message: "the chain grows as fast as limits.chain_bytes allows, and large transactions are refused first: " +
			"try again later",
	}
}

// NoSpace is the answer while no possible leader has disk space for new blocks: 507. The transaction was never
// proposed. Reads continue. After 0 means one second.
func NoSpace(after time.Duration) *Error {
	return &Error{
		Status: http.StatusInsufficientStorage, Code: CodeNoSpace,
		Message:    "no node has room for new blocks: free disk space on the nodes; reads continue to work",
		RetryAfter: orDefault(after),
	}
}

// NoLeader is the answer when no leader can be reached: 503. For a transaction it means that the transaction was never
// proposed. After 0 means one second.
func NoLeader(after time.Duration) *Error {
	return &Error{
		Status: http.StatusServiceUnavailable, Code: CodeNoLeader,
		Message: "no leader can be reached, try again", RetryAfter: orDefault(after),
	}
}

// UnknownOutcome is the answer when a transaction may or may not become final: 504.
func UnknownOutcome() *Error {
	return &Error{
		Status: http.StatusGatewayTimeout, Code: CodeUnknownOutcome,
		Message: "the outcome of the transaction is not known yet: send the same transaction again",
	}
}

// NotFound is the answer when something does not exist, or not yet: 404.
func NotFound(what string) *Error {
	return &Error{Status: http.StatusNotFound, Code: CodeNotFound, Message: what}
}

// Gone is the answer for a block or a state that this node does not have any more: 410.
func Gone(what string) *Error {
	return &Error{Status: http.StatusGone, Code: CodeGone, Message: what}
}

// Unavailable is the answer when this node cannot answer now: 503.
func Unavailable(message string) *Error {
	return &Error{
		Status: http.StatusServiceUnavailable, Code: CodeUnavailable, Message: message, RetryAfter: retryAfter,
	}
}

func orDefault(after time.Duration) time.Duration {
	if after <= 0 {
		return retryAfter
	}
	return after
}

// ErrNotFound is returned by a node that has no such final block.
var ErrNotFound = errors.New("not found")
