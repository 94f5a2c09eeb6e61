package statemachine

import (
	"errors"

	"github.com/baton-ha/baton/node/chain"
)

// The values of app_code for built-in rejections. Clients depend on them, and node/docs/STATE.md lists them. They are
// never stored in blocks or in the state.
const (
	codeInsufficientFunds = "insufficient_funds"
	codeUnknownAsset      = "unknown_asset"
	codeBalanceOverflow   = "balance_overflow"
	codeTooManyAssets     = "too_many_assets"
	codeBadAccount        = "bad_account"
	codeEmptyAccount      = "empty_account"
	codeBadKeyChange      = "bad_key_change"
	codeKeysChanged       = "keys_changed"
	codeExpired           = "expired"
	codeMessageDisabled   = "message_disabled"
	codeLeaderOnly        = "leader_only"
	codeOracleFailed      = "oracle_failed"
	codeMapMoving         = "map_moving"
	codeMapChanged        = "map_changed"
	codeBadSpan           = "bad_span"
	codeBadEntrySize      = "bad_entry_size"
	codeBadEvent          = "bad_event"
	codeBadSchedule       = "bad_schedule"
	codeBadName           = "bad_name"
	codeAccessLimit       = "access_limit"
	codeAppFailed         = "app_failed"
)

// sentinelCodes assigns codes to the errors that an App receives and passes on. The first match wins. These errors must
// not become final Rejections, because a scheduled message that fails with one would be dropped instead of retried.
var sentinelCodes = []struct {
	err  error
	code string
}{
	{chain.ErrLoad, codeOracleFailed},
	{chain.ErrMapChanged, codeMapChanged},
	{chain.ErrMoving, codeMapMoving},
	{chain.ErrInsufficientFunds, codeInsufficientFunds},
	{chain.ErrUnknownAsset, codeUnknownAsset},
	{chain.ErrOverflow, codeBalanceOverflow},
	{chain.ErrTooManyAssets, codeTooManyAssets},
	{chain.ErrUnsafeKey, codeBadAccount},
	{chain.ErrNoOwner, codeBadAccount},
	{errNoFunds, codeEmptyAccount},
	{errNewAccount, codeEmptyAccount},
	{chain.ErrBadSpan, codeBadSpan},
	{chain.ErrEntrySize, codeBadEntrySize},
	{chain.ErrBadEvent, codeBadEvent},
	{chain.ErrBadSchedule, codeBadSchedule},
	{chain.ErrBadName, codeBadName},
}

// builtinCode returns the code for the built-in error that err wraps, or "" if there is none.
func builtinCode(err error) string {
	if _, panicked := errors.AsType[*panicError](err); panicked {
		return codeAppFailed
	}
	for _, s := range sentinelCodes {
		if errors.Is(err, s.err) {
			return s.code
		}
	}
	return ""
}

// isRetryableCode reports whether a built-in rejection is caused by the application's version, an operator's setting or
// the sender's setup. Such a rejection is not a verdict on the messages, so it must not cancel their idempotency key.
func isRetryableCode(code string) bool {
	switch code {
	case codeKeysChanged, codeMessageDisabled, codeOracleFailed, codeMapChanged, codeAccessLimit, codeAppFailed,
		codeUnknownAsset, codeBadSpan, codeBadEntrySize, codeBadEvent, codeBadSchedule, codeBadName:
		return true
	}
	return false
}

// rejectf returns a [Rejected] error with the given app_code.
func rejectf(code, format string, args ...any) *TxError {
	fault := txErrorf(Rejected, format, args...)
	fault.AppCode, fault.Retryable = code, isRetryableCode(code)
	return fault
}

// leaderOnlyError returns the rejection for a client that submits a transaction for which [Tx.LeaderOnly] is true.
func (t *Tx) leaderOnlyError() *TxError {
	return rejectf(codeLeaderOnly, "only the leader can send messages of type %s", t.Types())
}
