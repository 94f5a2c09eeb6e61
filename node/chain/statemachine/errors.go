package statemachine

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

var (
	// errInvalidBlock is returned by [Executor.Apply] if a block's header does not follow its parent, or if the block
	// contains an invalid transaction. A wrong state root is reported as errRootMismatch instead.
	errInvalidBlock = errors.New("invalid block")
	// errRootMismatch is returned by [Executor.Apply] if the computed state root differs from the root in the block
	// header.
	errRootMismatch = errors.New("state root mismatch")
	// ErrNondeterministic is returned by [Executor.Diagnose] for an accepted block that this node cannot reproduce.
	ErrNondeterministic = errors.New("the cause is nondeterminism in the application or a mismatched binary, " +
		"not a storage fault")
	// ErrNoCode is returned when the executor has no [chain.App] for the chain's code version.
	ErrNoCode = errors.New("this binary lacks the required application version")
	// ErrBadApp is returned by [New] for an invalid App, for example one with an invalid name, an invalid or duplicate
	// code version, or missing, duplicate or empty message types.
	ErrBadApp = errors.New("invalid application")
	// ErrBadState is returned when a stored state entry cannot be decoded.
	ErrBadState = errors.New("malformed state")
)

// IsInvalidBlock reports whether an error from [Executor.Apply] means that the block was found invalid, as opposed to a
// local problem such as a storage failure.
func IsInvalidBlock(err error) bool {
	return errors.Is(err, errRootMismatch) || errors.Is(err, errInvalidBlock)
}

// rootMismatchError is the error behind errRootMismatch.
type rootMismatchError struct {
	Height block.Height
	// Header is the state root in the block header, and Computed is the root that this node computed.
	Header, Computed block.Hash
}

// Error describes the mismatch.
func (e *rootMismatchError) Error() string {
	return fmt.Sprintf("block %d: %v: the header declares %s, but execution produced %s",
		e.Height, errRootMismatch, e.Header, e.Computed)
}

// Unwrap returns errRootMismatch.
func (e *rootMismatchError) Unwrap() error { return errRootMismatch }

// ErrorKind classifies why a transaction was not included in a block. Its string form is the error code in HTTP
// responses.
type ErrorKind uint8

// The kinds of a [TxError]. Zero is invalid.
const (
	// Malformed means that the payload violates the format. It is invalid on any state.
	Malformed ErrorKind = iota + 1
	// WrongChain means that the payload specifies a different chain ID or genesis hash.
	WrongChain
	// BadSignature means that a signature is invalid, that the signers may not act for the account, or that a signing
	// key is unsafe.
	BadSignature
	// BadNonce means that the transaction does not use the account's next nonce.
	BadNonce
	// Rejected means that the App rejected the transaction, or that its max_height has passed.
	Rejected
	// TooLarge means that the payload exceeds the size limit.
	TooLarge
	// GrowthLimit means that the leader is temporarily refusing transactions of this size to limit the chain's growth.
	// This is the leader's policy and not a validity rule (see [BuildSpec.Growth]).
	GrowthLimit
	// Displaced means that the transaction was evicted from the leader's full mempool to make room for a client that
	// was using less of it. The Executor never returns this kind.
	Displaced
	// KeyUsed means that another transaction of the account has used the idempotency key.
	KeyUsed
)

// String returns the error code used in HTTP responses.
func (k ErrorKind) String() string {
	switch k {
	case Malformed:
		return "malformed"
	case WrongChain:
		return "wrong_chain"
	case BadSignature:
		return "bad_signature"
	case BadNonce:
		return "bad_nonce"
	case KeyUsed:
		return "key_used"
	case Rejected:
		return "rejected"
	case TooLarge:
		return "too_large"
	case GrowthLimit, Displaced:
		return "overloaded"
	}
	return fmt.Sprintf("ErrorKind(%d)", uint8(k))
}

// TxError describes why a transaction was not included in a block. The transaction's nonce remains unused.
type TxError struct {
	Kind ErrorKind
	// Message is a human-readable explanation for the sender, at most 4 KiB long.
	Message string
	// ExpectedNonce is the account's next nonce. Only [BadNonce] sets it.
	ExpectedNonce uint64
	// Record identifies the transaction that has used the idempotency key. Only [KeyUsed] sets it.
	Record *api.KeyRecord
	// AppCode and Retryable come from the App's [chain.Rejection] or from a built-in error. Only [Rejected] sets them.
	AppCode   string
	Retryable bool
	// Stack is the stack trace at which the App panicked or exceeded the state access limit, for debugging. It differs
	// between nodes, and is nil for other errors.
	Stack []byte
}

// Error returns the code and the message.
func (e *TxError) Error() string { return e.Kind.String() + ": " + e.Message }

// RejectionOf returns the code and the retryable flag of the [*chain.Rejection] that err wraps. If no Rejection
// provides a code, it returns the code of a wrapped built-in error, such as "insufficient_funds", or "" if there is
// none.
func RejectionOf(err error) (code string, retryable bool) {
	r, _ := errors.AsType[*chain.Rejection](err)
	if r != nil && codec.ValidName(r.Code) {
		return r.Code, r.Retryable
	}
	code = builtinCode(err)
	return code, isRetryableCode(code) || r != nil && r.Retryable
}

// isPermanent reports whether an App's error is a deliberate, permanent rejection that should not be retried. For
// joined errors, all of them must be final, because the rejection may merely be a consequence of another failure.
func isPermanent(err error) bool {
	switch e := err.(type) { //nolint:errorlint // errors.As would stop at the first of several
	case *chain.Rejection:
		return e != nil && !e.Retryable
	case interface{ Unwrap() error }:
		return isPermanent(e.Unwrap())
	case interface{ Unwrap() []error }:
		return len(e.Unwrap()) > 0 &&
			!slices.ContainsFunc(e.Unwrap(), func(err error) bool { return !isPermanent(err) })
	}
	return false
}

// maxErrorBytes limits the length of TxError.Message, because an App might quote an entire transaction in its error.
const maxErrorBytes = 4096

func txErrorf(kind ErrorKind, format string, args ...any) *TxError {
	text := fmt.Sprintf(format, args...)
	if len(text) > maxErrorBytes {
		text = strings.Clone(strings.ToValidUTF8(text[:maxErrorBytes], ""))
	}
	return &TxError{Kind: kind, Message: text}
}

// invariant panics if ok is false. Use it to detect bugs in baton, never to validate input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic("statemachine: invariant broken: " + fmt.Sprintf(format, args...))
	}
}
