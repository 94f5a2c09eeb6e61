package chain

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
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
