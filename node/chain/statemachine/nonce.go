package statemachine

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// AccountNonce identifies one nonce of one account. Accounts are never deleted and their nonces never decrease, so at
// most one transaction in a chain consumes it.
type AccountNonce struct {
	Account chain.PublicKey
	Nonce   uint64
}

// AccountNonce returns the transaction's sender and nonce.
func (t *Tx) AccountNonce() AccountNonce { return AccountNonce{t.sender, t.nonce} }

// consumesNonce reports whether a transaction consumes its nonce when it is included in a block. first is its first
// message if that is a built-in message, and nil otherwise.
func consumesNonce(first builtinMessage) bool {
	_, answers := first.(*oracleMessage)
	return !answers
}

// ConsumedNonce returns the nonce that tx consumes when it is included in a block. It returns false for a
// [OracleResponses] transaction, which consumes none, and for an unreadable payload. It neither checks signatures nor
// decodes application messages, so it works for transactions of any application version.
func ConsumedNonce(tx *block.Tx) (AccountNonce, bool) {
	env, fault := readEnvelope(tx.Payload)
	if fault != nil {
		return AccountNonce{}, false
	}
	first, _ := (&appCode{builtins: []builtinType{OracleResponses}}).decodeMessage(env.messages[0].Value, true)
	return AccountNonce{env.sender, env.nonce}, consumesNonce(first.builtin)
}
