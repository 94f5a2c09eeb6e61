package chain

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/maphash"
	"strings"
	"sync/atomic"

	"filippo.io/edwards25519"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// PublicKey is an Ed25519 public key. It also serves as the ID of an account.
type PublicKey [ed25519.PublicKeySize]byte

// ParsePublicKey decodes 64 hex digits of either case. It returns an error for anything else.
func ParsePublicKey(s string) (PublicKey, error) { return parsePublicKey([]byte(s)) }

func parsePublicKey(s []byte) (PublicKey, error) {
	var k PublicKey
	if len(s) != hex.EncodedLen(len(k)) {
		return PublicKey{}, errBadPublicKey
	}
	if _, err := hex.Decode(k[:], s); err != nil {
		return PublicKey{}, errBadPublicKey
	}
	return k, nil
}

// Compare orders keys by their bytes. It returns -1, 0 or 1.
func (k PublicKey) Compare(other PublicKey) int { return bytes.Compare(k[:], other[:]) }

// String returns the key as 64 lowercase hex digits.
func (k PublicKey) String() string { return hex.EncodeToString(k[:]) }

// MarshalText encodes the key as 64 lowercase hex digits.
func (k PublicKey) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, k[:]), nil }

// UnmarshalText parses a hex-encoded key, as [ParsePublicKey] does.
func (k *PublicKey) UnmarshalText(text []byte) error {
	parsed, err := parsePublicKey(text)
	if err != nil {
		return err
	}
	*k = parsed
	return nil
}

// ParseAccount parses an account ID entered by a user: either 64 hex digits, or the 0x-prefixed address of an Ethereum
// wallet. A mixed-case address must have a valid checksum. Signed payloads accept only the 64-digit form.
func ParseAccount(text string) (PublicKey, error) {
	if !strings.HasPrefix(text, "0x") {
		return ParsePublicKey(text)
	}
	if _, err := ParsePublicKey(text[len("0x"):]); err == nil { // it could also be a hash, or a wallet's private key
		return PublicKey{}, errors.New("write an account of 64 hex digits without 0x, which marks an Ethereum address")
	}
	address, err := ethsig.ParseAddress(text)
	if err != nil {
		return PublicKey{}, err
	}
	return EVMAccount(address), nil
}

// CheckOwner returns [ErrNoOwner] unless k is a usable Ed25519 key or the account of an Ethereum wallet. Use it to
// validate a recipient: it catches about half of all mistyped keys. It also fails for a [ModuleAccount], which has no
// owner.
func (k PublicKey) CheckOwner() error {
	_, wallet := k.EVMAddress()
	switch padding := make([]byte, len(k)-ethsig.AddressBytes); {
	case !block.IsSafeKey(k):
		return fmt.Errorf("%w: anybody can sign for this key", ErrNoOwner)
	case wallet:
		return nil
	case bytes.HasSuffix(k[:], padding):
		return fmt.Errorf("%w: an Ethereum address must start with 0x, or be padded with 24 zeros in front", ErrNoOwner)
	case !block.IsOnCurve(k):
		return fmt.Errorf("%w: the account ID is not a valid Ed25519 key", ErrNoOwner)
	}
	return nil
}

// EVMAccount returns the account that an Ethereum address controls on a chain with a bridge. The account ID is 12 zero
// bytes followed by the address.
func EVMAccount(a ethsig.Address) PublicKey {
	var k PublicKey
	copy(k[len(k)-len(a):], a[:])
	return k
}

// EVMAddress is the inverse of [EVMAccount]. It returns false if k is not the account of an Ethereum address.
func (k PublicKey) EVMAddress() (ethsig.Address, bool) {
	a := ethsig.Address(k[len(k)-ethsig.AddressBytes:])
	return a, k == EVMAccount(a)
}

// ModuleAccount derives an account that is controlled by the App, for use as an escrow, a fee account or a treasury.
// Anyone can pay into it, but only the App can spend from it: its key is not a point on the Ed25519 curve, so nobody
// can sign for it. The same app and name always yield the same account, and different names yield different accounts.
// Recent results are cached, so a handler can call ModuleAccount every time it runs. It is safe for concurrent use.
func ModuleAccount(app, name string) PublicKey {
	hash := maphash.Comparable(derivedAccountSeed, [2]string{app, name})
	slot := &derivedAccounts[hash%uint64(len(derivedAccounts))]
	if c := slot.Load(); c != nil && c.app == app && c.name == name {
		return c.key
	}
	key := deriveAccount(app, name)
	if len(app)+len(name) <= maxCachedNameBytes {
		// Copy the names, which may be substrings of much larger strings.
		slot.Store(&derivedAccount{strings.Clone(app), strings.Clone(name), key})
	}
	return key
}

// derivedAccounts caches the results of [ModuleAccount], because testing whether a key is on the curve takes longer
// than a transfer. Each name hashes to one slot and evicts the previous entry, so the cache stays below 400 KiB.
var (
	derivedAccounts    [1024]atomic.Pointer[derivedAccount]
	derivedAccountSeed = maphash.MakeSeed()
)

// maxCachedNameBytes limits the total length of the two names in a derivedAccount.
const maxCachedNameBytes = 256

// derivedAccount is an immutable entry of derivedAccounts.
type derivedAccount struct {
	app, name string
	key       PublicKey
}

func deriveAccount(app, name string) PublicKey {
	const domain = "baton/purse/v1\n"
	text := append([]byte(domain), app...)
	text = append(text, 0) // an unambiguous separator, since App names contain no zero byte
	k := PublicKey(sha256.Sum256(append(text, name...)))
	for !isKeyless(k) { // about half of all hashes are valid curve points
		k = sha256.Sum256(k[:])
	}
	return k
}

// isKeyless reports whether k can receive assets but can never produce a valid signature.
func isKeyless(k PublicKey) bool {
	_, err := new(edwards25519.Point).SetBytes(k[:])
	return err != nil && block.IsSafeKey(k)
}

// Built-in message types that change the keys of the sender's account. An App cannot use these type names.
const (
	// AddKey adds a key to the account, and optionally sets the signature threshold.
	AddKey = "add_key"
	// RemoveKey removes a key from the account, and optionally sets the signature threshold.
	RemoveKey = "remove_key"
	// SetThreshold sets how many keys must sign a transaction.
	SetThreshold = "set_threshold"
)

// MaxAccountKeys is the maximum number of keys per account.
const MaxAccountKeys = block.MaxTxSignatures

// KeyMessage is the content of a message that changes the keys of an account.
type KeyMessage struct {
	Type      string    `json:"type"`
	PublicKey PublicKey `json:"public_key,omitzero"`
	// Threshold is the number of keys that must sign future transactions. Zero leaves the threshold unchanged.
	Threshold int `json:"threshold,omitempty"`
}

// Noop is the type of a message without fields that does nothing. A sender uses it to consume a nonce, which cancels
// every other transaction with that nonce and unblocks the transactions with higher nonces. It goes through
// [OnAdmit] like any other message, so it pays the application's fee.
const Noop = "noop"
