package evm

import (
	"errors"
	"testing"
)

func TestClassify(t *testing.T) {
	for _, c := range []struct {
		status, code int
		message      string
		kind         failureKind
		cause        error
	}{
		{429, 429, "Your app has exceeded its compute units per second capacity", rateLimited, nil},
		{429, 3, "execution reverted", rateLimited, nil},
		{200, -32012, "", rateLimited, nil},
		{200, -32005, "daily request count exceeded, request rate limited", rateLimited, nil},
		{200, -32005, "query returned more than 10000 results", rejected, errRangeTooLong},
		{413, -32615, "eth_getLogs is limited to a 5 range", rejected, errRangeTooLong},
		{200, -32000, "execution reverted", reverted, nil},
		{200, -32010, "AlreadyKnown", rejected, errAlreadyKnown},
		{200, -32000, "Known transaction", rejected, errAlreadyKnown},
		{200, -32000, "unknown transaction type", unrecognized, nil},
		{200, -32010, "OldNonce, Current nonce: 3", rejected, ErrNonceUsed},
		{200, -32010, "FeeTooLowToCompete", rejected, errUnderpriced},
		{200, -32000, "INTERNAL_ERROR: could not replace existing tx", rejected, errUnderpriced},
		{401, -32600, "must be authenticated", rejected, nil},
		{503, -32001, "unable to complete the request", temporary, nil},
		{200, -32603, "internal error", unrecognized, nil},
	} {
		err := (&rpcError{Code: c.code, Message: c.message}).classify(c.status)
		if kindOf(err) != c.kind || !errors.Is(errors.Unwrap(err), c.cause) {
			t.Errorf("%+v: got kind %d and cause %v", c, kindOf(err), errors.Unwrap(err))
		}
	}
}
