package chain

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
)

// PublicKey is an Ed25519 public key. It identifies the account that it controls.
type PublicKey [ed25519.PublicKeySize]byte

// ParsePublicKey decodes 64 hex digits of either case. It returns [ErrBadPublicKey] for anything else.
func ParsePublicKey(s string) (PublicKey, error) { return parsePublicKey([]byte(s)) }

func parsePublicKey(s []byte) (PublicKey, error) {
	var k PublicKey
	if len(s) != hex.EncodedLen(len(k)) {
		return PublicKey{}, ErrBadPublicKey
	}
	if _, err := hex.Decode(k[:], s); err != nil {
		return PublicKey{}, ErrBadPublicKey
	}
	return k, nil
}

// Compare orders keys by their bytes. It returns -1, 0 or 1.
func (k PublicKey) Compare(other PublicKey) int { return bytes.Compare(k[:], other[:]) }

// String returns the 64 lower-case hex digits.
func (k PublicKey) String() string { return hex.EncodeToString(k[:]) }

// MarshalText returns the 64 lower-case hex digits.
func (k PublicKey) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, k[:]), nil }

// UnmarshalText reads what [ParsePublicKey] reads.
func (k *PublicKey) UnmarshalText(text []byte) error {
	parsed, err := parsePublicKey(text)
	if err != nil {
		return err
	}
	*k = parsed
	return nil
}
