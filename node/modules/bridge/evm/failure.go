package evm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// failureKind says what a failed request proves. Only a revert and a rejection prove anything.
type failureKind int

const (
	unrecognized failureKind = iota // the provider has reported an error that we do not know
	rateLimited                     // the provider wants us to wait
	temporary                       // the connection or the server has failed, perhaps after it executed the request
	reverted                        // the contract has refused the call
	rejected                        // the provider has refused this request, and would refuse it again
)

var (
	errTooLarge = fmt.Errorf("response exceeds %d bytes", maxResponseBytes)
	// errNull is returned when the provider responds with null, because it does not know the block or receipt.
	errNull = errors.New("JSON-RPC result is null")

	errAlreadyKnown = errors.New("the provider already has the transaction")
	errUnderpriced  = errors.New("the fee is too low to replace a transaction")
	errRangeTooLong = errors.New("the block range is too long")
)

// RevertError is returned when the contract reverts a call.
type RevertError struct {
	// Reason is the name of the contract's custom error or, if that is unknown, the provider's error message.
	Reason string
}

func (e *RevertError) Error() string { return "refused by the contract: " + e.Reason }

// IsRevert reports whether err is a [RevertError] caused by the named contract error, such as "Paused".
func IsRevert(err error, reason string) bool {
	refused, ok := errors.AsType[*RevertError](err)
	return ok && refused.Reason == reason
}

// rpcError is an error that the provider returned, either in JSON-RPC or only as an HTTP status.
type rpcError struct {
	Code    int             `json:"code"`
	Message string          `json:"message"`
	Data    json.RawMessage `json:"data"`

	kind       failureKind
	cause      error         // one of our sentinel errors, or nil
	retryAfter time.Duration // from the Retry-After header
}

func (e *rpcError) Error() string {
	const most = 200 // the provider controls the message, so truncate it
	message := e.Message
	if len(message) > most {
		message = message[:most] + "…"
	}
	return fmt.Sprintf("%q (%d)", message, e.Code)
}

func (e *rpcError) Unwrap() error { return e.cause }

// knownMessages lists the errors of go-ethereum, Erigon, Nethermind, Besu and the large providers, which share no error
// codes. The patterns apply to the message in lower case, and the first match counts.
var knownMessages = []struct {
	pattern *regexp.Regexp
	kind    failureKind
	cause   error
}{
	{regexp.MustCompile(`already ?(known|imported|exists)|\bknown transaction|same hash`), rejected, errAlreadyKnown},
	{regexp.MustCompile(`nonce too low|old ?nonce`), rejected, ErrNonceUsed},
	{
		regexp.MustCompile(`underpriced|replacement ?not ?allowed|could not replace|(fee|gas price) ?too ?low`),
		rejected, errUnderpriced,
	},
	{
		regexp.MustCompile(`insufficient ?(funds|sender balance|maxfee)|intrinsic ?gas|exceeds block gas limit|` +
			`less than block base fee|exceeds the configured cap|invalid sender`),
		rejected, nil,
	},
	{regexp.MustCompile(`block range|\d range|more than \d+ results|response size`), rejected, errRangeTooLong},
	{regexp.MustCompile(`rate.?limit|too many requests|request (limit|count)|compute units|credits`), rateLimited, nil},
}

// rateLimitCodes lists the JSON-RPC error codes for a rate limit at Alchemy and QuickNode.
var rateLimitCodes = []int{http.StatusTooManyRequests, -32007, -32012}

const (
	codeReverted       = 3
	codeMethodNotFound = -32601
)

// classify decides what the error proves, given the response's HTTP status. It returns either e or a [RevertError].
func (e *rpcError) classify(status int) error {
	if status == http.StatusTooManyRequests || slices.Contains(rateLimitCodes, e.Code) {
		e.kind = rateLimited
		return e
	}
	var returned ethwire.Data
	if json.Unmarshal(e.Data, &returned) == nil {
		if reason := contract.RevertReason(returned); reason != "" {
			return &RevertError{Reason: reason}
		}
	}
	message := strings.ToLower(e.Message)
	if e.Code == codeReverted || strings.Contains(message, "execution reverted") {
		return &RevertError{Reason: e.Error()}
	}
	for _, known := range knownMessages {
		if known.pattern.MatchString(message) {
			e.kind, e.cause = known.kind, known.cause
			return e
		}
	}
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden, e.Code == codeMethodNotFound:
		e.kind = rejected
	case status >= http.StatusInternalServerError:
		e.kind = temporary
	}
	return e
}

// kindOf returns what the error from a single request proves.
func kindOf(err error) failureKind {
	if _, ok := errors.AsType[*RevertError](err); ok {
		return reverted
	}
	if e, ok := errors.AsType[*rpcError](err); ok {
		return e.kind
	}
	return temporary
}

// mayHaveExecuted reports whether the provider may have acted on a request that failed with err. That includes a rate
// limit, because a gateway can report the limit of one of several servers to which it has passed the request.
func mayHaveExecuted(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return false
	}
	return kindOf(err) != reverted && kindOf(err) != rejected
}

const (
	// maxAttempts bounds the attempts of a request that fails temporarily or for an unknown reason. It is low, because
	// another provider may be healthy.
	maxAttempts = 4
	retryPause  = 50 * time.Millisecond

	// maxLimitedAttempts bounds the attempts of a request that meets a rate limit, which add up to about 12 s. A limit
	// that lasts longer is a used-up quota.
	maxLimitedAttempts = 9
	limitPause         = 250 * time.Millisecond
	maxLimitPause      = 2 * time.Second
	maxRetryAfter      = 10 * time.Second
)

// retryBudget counts the failed attempts of one request.
type retryBudget struct{ limited, failed int }

// next records that an attempt has failed with err, and returns how long to wait before the next one. It returns false
// if the request should not be repeated.
func (b *retryBudget) next(err error) (time.Duration, bool) {
	switch kindOf(err) {
	case rateLimited:
		e, _ := errors.AsType[*rpcError](err)
		b.limited++
		pause := max(min(limitPause<<(b.limited-1), maxLimitPause), e.retryAfter)
		return pause, b.limited < maxLimitedAttempts && pause <= maxRetryAfter
	case temporary, unrecognized:
		b.failed++
		pointless := errors.Is(err, errNull) || errors.Is(err, errTooLarge) || errors.Is(err, context.DeadlineExceeded)
		return retryPause << (b.failed - 1), b.failed < maxAttempts && !pointless
	default:
		return 0, false
	}
}
