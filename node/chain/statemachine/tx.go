package statemachine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

// maxPayloadValues limits the number of JSON values in a payload, which bounds the memory needed to parse it.
const maxPayloadValues = 16384

func payloadLimits() jsonscan.Limits {
	return jsonscan.Limits{Depth: appdef.MaxPayloadDepth, Values: maxPayloadValues}
}

// maxSaltBytes limits the length of the salt, which could otherwise be used to bypass the padding limit.
const maxSaltBytes = 128

// maxPaddingShare limits padding, such as whitespace, to 1/maxPaddingShare of a payload. See reference/formats.md.
const maxPaddingShare = 2

// txMessage is a decoded [chain.Message], together with what the executor needs to know about it.
type txMessage struct {
	Type  string
	Value any

	builtin builtinMessage // nil for an App's message
	// privileged is true if only the leader or an account with a role, such as an approver, may send the message. Such
	// a message must be alone in its transaction.
	privileged bool
}

func (m *txMessage) public() chain.Message { return chain.Message{Type: m.Type, Value: m.Value} }

// Tx is a transaction that [Executor.Parse] has accepted: it is well-formed, for this chain and has a valid signature.
// The exception is the Tx in a [ParseResult] with a Fault, which can only be rejected. A Tx is safe for concurrent use.
type Tx struct {
	raw            *block.Tx
	hash           block.Hash
	sender         chain.PublicKey   // the account
	signers        []chain.PublicKey // nil if the only signer is the account ID itself
	nonce          uint64
	maxHeight      block.Height
	idempotencyKey string     // empty if there is none
	digest         block.Hash // the [MessagesDigest]; zero without an idempotencyKey
	hasGenesisHash bool       // the payload includes the genesis hash
	code           *appCode   // the App that decoded the messages
	messages       []txMessage
	executed       atomic.Bool  // messages has been passed to an App, which may have modified it
	deferredTimers atomic.Int64 // messages that it scheduled when it was last deferred; see [Tx.WasDeferred]
	fault          *TxError     // if set, messages is a placeholder, and every execution fails with this error
}

// Raw returns the transaction as it was sent.
func (t *Tx) Raw() *block.Tx { return t.raw }

// Hash returns the transaction's hash.
func (t *Tx) Hash() block.Hash { return t.hash }

// Sender returns the ID of the sending account, regardless of which of its keys signed.
func (t *Tx) Sender() chain.PublicKey { return t.sender }

// Nonce returns the nonce that the transaction uses.
func (t *Tx) Nonce() uint64 { return t.nonce }

// MaxHeight returns the last height at which the transaction may be included, 0 for no limit.
func (t *Tx) MaxHeight() block.Height { return t.maxHeight }

// HasGenesisHash reports whether the payload contains the hash of the genesis block. Then no other chain can execute
// the transaction, not even one with the same chain id.
func (t *Tx) HasGenesisHash() bool { return t.hasGenesisHash }

// Messages iterates over the decoded messages and their positions. The caller must not modify the messages.
func (t *Tx) Messages() iter.Seq2[int, chain.Message] {
	return func(yield func(int, chain.Message) bool) {
		for i := range t.messages {
			if !yield(i, t.messages[i].public()) {
				return
			}
		}
	}
}

// Types returns the distinct message types as a sorted, comma-separated list, for display.
func (t *Tx) Types() string {
	if len(t.messages) == 1 {
		return t.messages[0].Type
	}
	types := make([]string, len(t.messages))
	for i, m := range t.messages {
		types[i] = m.Type
	}
	slices.Sort(types)
	return strings.Join(slices.Compact(types), ", ")
}

// Size returns the size of the transaction in an encoded block.
func (t *Tx) Size() int { return t.raw.Size() }

// decode is like Parse, but does not verify signatures. If only the messages are invalid, it returns both the fault and
// a transaction that can only be rejected.
func (e *Executor) decode(raw *block.Tx) (*Tx, *TxError) {
	if len(raw.Payload) > block.MaxPayloadBytes {
		return nil, txErrorf(TooLarge, "the payload has %d bytes, the limit is %d", len(raw.Payload),
			block.MaxPayloadBytes)
	}
	env, invalid := readEnvelope(raw.Payload)
	if invalid != nil {
		var fault *TxError
		if env, fault = readEnvelope(withoutMessages(raw.Payload)); fault != nil {
			return nil, invalid
		}
	}
	if env.padding > len(raw.Payload)/maxPaddingShare {
		return nil, txErrorf(Malformed,
			"more than half of the payload (%d of %d bytes) is white space or unnecessary escapes: send compact JSON",
			env.padding, len(raw.Payload))
	}
	if env.chainID != e.genesis.ChainID {
		return nil, txErrorf(WrongChain, "wrong chain_id: this node serves chain %q", e.genesis.ChainID)
	}
	if env.genesis != nil {
		if zero, err := e.genesisHash(); err != nil {
			return nil, txErrorf(WrongChain, "this node cannot build the genesis block: %v", err)
		} else if *env.genesis != zero {
			return nil, txErrorf(WrongChain,
				"wrong genesis hash: chain %q has genesis hash %s; if you have recreated the chain, restart the client",
				e.genesis.ChainID, zero)
		}
	}
	if !block.IsSafeKey(env.key) {
		return nil, txErrorf(BadSignature, "public_key is %s, for which anybody can sign", chain.ErrUnsafeKey)
	}
	signers, fault := signersOf(raw, env.key, env.sender)
	if fault != nil {
		return nil, fault
	}
	tx := &Tx{
		raw: raw, hash: raw.Hash(), sender: env.sender, nonce: env.nonce, maxHeight: block.Height(env.maxHeight),
		signers: signers, hasGenesisHash: env.genesis != nil, idempotencyKey: env.idempotencyKey,
	}
	if tx.idempotencyKey != "" {
		tx.digest = digestOf(env.messages)
	}
	if invalid != nil {
		return tx.rejectedWith(invalid), invalid
	}
	for _, c := range e.apps {
		messages, fault := c.decode(&env)
		if fault == nil {
			tx.code, tx.messages = c, messages
			return tx, nil
		}
		invalid = cmp.Or(invalid, fault)
	}
	return tx.rejectedWith(invalid), invalid
}

// withoutMessages replaces the messages of a payload with one empty message, or returns nil. This makes the nonce
// readable if the messages break a rule for the whole payload, for example with an unpaired surrogate. A lenient parser
// is safe here, because such a payload is never executed.
func withoutMessages(payload []byte) []byte {
	var p struct {
		Messages json.RawMessage `json:"messages"`
	}
	if json.Unmarshal(payload, &p) != nil {
		return nil
	}
	return bytes.Replace(payload, p.Messages, []byte("[{}]"), 1)
}

// rejectedWith returns a copy of t without its messages. Executing the copy checks its nonce and its idempotency key,
// and then fails with fault.
func (t *Tx) rejectedWith(fault *TxError) *Tx {
	return &Tx{
		raw: t.raw, hash: t.hash, sender: t.sender, signers: t.signers, nonce: t.nonce,
		idempotencyKey: t.idempotencyKey, digest: t.digest,
		hasGenesisHash: t.hasGenesisHash, messages: []txMessage{{Type: "(invalid)"}}, fault: fault,
	}
}

// messagesFor returns the transaction's messages as decoded by c, for use in a single execution. An App may modify a
// decoded message, for example a slice in it, so every execution after the first gets a freshly decoded copy, just as
// it would on another node. [chain.Ledger] messages are immutable and are always reused.
func (t *Tx) messagesFor(c *appCode) ([]txMessage, *TxError) {
	if t.fault != nil {
		return nil, t.fault
	}
	if t.code == c && (c.isLedger || !t.executed.Swap(true)) {
		return t.messages, nil
	}
	env, fault := readEnvelope(t.raw.Payload)
	if fault != nil {
		return nil, fault
	}
	return c.decode(&env)
}

// envelope is a payload whose messages are not decoded yet.
type envelope struct {
	chainID   string
	key       chain.PublicKey
	sender    chain.PublicKey // the "account" field, which defaults to key
	nonce     uint64
	maxHeight uint64
	genesis   *block.Hash // nil if absent
	messages  []jsonscan.Field
	padding   int

	idempotencyKey string // empty if absent
}

func readEnvelope(payload []byte) (envelope, *TxError) {
	v, padding, err := jsonscan.ScanWithPadding(payload, payloadLimits())
	if err != nil {
		return envelope{}, txErrorf(Malformed, "%v", err)
	}
	f, err := internals.NewFields(v, "the payload")
	if err != nil {
		return envelope{}, txErrorf(Malformed, "%v", err)
	}
	env := envelope{
		chainID: f.String("chain_id"), key: readAnyKey(f, "public_key"), nonce: f.Uint64("nonce"),
		padding: padding,
	}
	env.sender = env.key
	if f.Has("account") {
		env.sender = f.PublicKey("account")
	}
	if f.Has("max_height") {
		env.maxHeight = f.Uint64("max_height")
	}
	if f.Has("genesis") {
		env.genesis = readHash(f, "genesis")
	}
	if f.Has("salt") {
		if salt, _ := internals.Take(f, "salt", jsonscan.KindString); len(salt.Text) > maxSaltBytes {
			f.Fail("salt", fmt.Sprintf("is longer than %d bytes", maxSaltBytes))
		}
	}
	if f.Has("idempotency_key") {
		key, _ := internals.Take(f, "idempotency_key", jsonscan.KindString)
		env.idempotencyKey = string(key.Text)
		if CheckIdempotencyKey(env.idempotencyKey) != nil {
			f.Fail("idempotency_key", fmt.Sprintf("must be 1 to %d bytes long", MaxIdempotencyKeyBytes))
		}
	}
	messages, _ := internals.Take(f, "messages", jsonscan.KindArray)
	if err := f.Err(); err != nil {
		return envelope{}, txErrorf(Malformed, "%v", err)
	}
	if n := len(messages.List); n < 1 || n > chain.MaxMessages {
		return envelope{}, txErrorf(Malformed, "transaction has %d messages, expected 1 to %d", n, chain.MaxMessages)
	}
	if env.nonce == maxNonce {
		return envelope{}, txErrorf(Malformed, "nonce must be below %d", uint64(maxNonce))
	}
	env.messages = messages.List
	return env, nil
}

// readHash returns a string field of 64 hex digits.
func readHash(f *chain.Fields, name string) *block.Hash {
	v, _ := internals.Take(f, name, jsonscan.KindString)
	h, err := block.ParseHash(string(v.Text))
	if err != nil {
		f.Fail(name, "is not a hash of 64 hex digits")
	}
	return &h
}

// readAnyKey is like [chain.Fields.PublicKey], but also accepts an unsafe key.
func readAnyKey(f *chain.Fields, name string) (k chain.PublicKey) {
	v, _ := internals.Take(f, name, jsonscan.KindString)
	if err := k.UnmarshalText(v.Text); err != nil {
		f.Fail(name, "is "+err.Error())
	}
	return k
}

// maxNonce is rejected as a nonce, so that incrementing a nonce never overflows.
const maxNonce = 1<<64 - 1

// decode decodes the messages of a payload.
func (c *appCode) decode(env *envelope) ([]txMessage, *TxError) {
	list := env.messages
	messages := make([]txMessage, len(list))
	for i := range list {
		m, err := c.decodeMessage(list[i].Value, len(list) == 1)
		if err != nil {
			return nil, txErrorf(Malformed, "message %d: %v", i, err)
		}
		messages[i] = m
	}
	// Privileged messages bypass admission, so nothing could charge for their records (internals/transactions.md T8).
	if env.idempotencyKey != "" && messages[0].privileged {
		return nil, txErrorf(Malformed, "a message of type %s cannot have an idempotency key", messages[0].Type)
	}
	return messages, nil
}

func (c *appCode) decodeMessage(v jsonscan.Value, alone bool) (txMessage, error) {
	f, err := internals.NewFields(v, "the message")
	if err != nil {
		return txMessage{}, err
	}
	typ, ok := internals.Take(f, "type", jsonscan.KindString)
	if !ok {
		return txMessage{}, f.Err()
	}
	for _, known := range c.types {
		if string(typ.Text) != known {
			continue
		}
		decoded, err := c.callDecode(known, f)
		if err == nil {
			err = f.Err()
		}
		if err != nil {
			return txMessage{}, err
		}
		return txMessage{Type: known, Value: decoded}, nil
	}
	for i := range c.modules {
		if t := &c.modules[i]; string(typ.Text) == t.Name {
			return t.decode(f, alone)
		}
	}
	own := builtinType(typ.Text)
	switch {
	case !slices.Contains(c.builtins, own):
		return txMessage{}, fmt.Errorf("unknown type %s", codec.Quote(typ.Text))
	case own.privileged() && !alone:
		return txMessage{}, soleMessageError(string(own))
	}
	m, err := own.decode(f)
	if err == nil {
		err = f.Err()
	}
	if err != nil {
		return txMessage{}, err
	}
	decoded := txMessage{Type: string(own), Value: m, builtin: m, privileged: own.privileged()}
	if keys, ok := m.(*accountKeyMessage); ok {
		decoded.Value = (*chain.KeyMessage)(keys) // an admission check cannot name the private type
	}
	return decoded, nil
}
