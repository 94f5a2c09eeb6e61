package ethsig

import (
	"bytes"
	"encoding/hex"
	"errors"

	"golang.org/x/crypto/sha3"
)

// AddressBytes is the length of an [Address] in bytes.
const AddressBytes = 20

// errBadAddress is returned for a string that is not a hex-encoded address, or whose EIP-55 checksum is wrong.
var errBadAddress = errors.New("not an address: want 0x and 40 hex digits, in a single case or EIP-55 mixed case")

// Address is the address of an Ethereum account or contract.
type Address [AddressBytes]byte

// ParseAddress parses "0x" followed by 40 hex digits. A mixed-case address must have a valid EIP-55 checksum, which
// catches most typos. It returns an error for anything else.
func ParseAddress(s string) (Address, error) {
	var a Address
	if len(s) != 2+hex.EncodedLen(len(a)) || s[:2] != "0x" {
		return Address{}, errBadAddress
	}
	if _, err := hex.Decode(a[:], []byte(s[2:])); err != nil {
		return Address{}, errBadAddress
	}
	digits := []byte(s[2:])
	oneCase := bytes.Equal(digits, bytes.ToLower(digits)) || bytes.Equal(digits, bytes.ToUpper(digits))
	if !oneCase && s != a.String() {
		return Address{}, errBadAddress
	}
	return a, nil
}

// String returns "0x" followed by 40 hex digits, with the EIP-55 mixed-case checksum.
func (a Address) String() string {
	text := append(make([]byte, 0, 2+hex.EncodedLen(len(a))), "0x"...)
	text = hex.AppendEncode(text, a[:])
	digits := text[2:]
	h := Keccak256(digits)
	for i, c := range digits {
		nibble := h[i/2] >> 4
		if i%2 == 1 {
			nibble = h[i/2] & 0xf
		}
		if c >= 'a' && nibble >= 8 {
			digits[i] = c - 'a' + 'A'
		}
	}
	return string(text)
}

// IsZero reports whether all bytes are zero. Bridges use the zero address to denote ether, which has no token
// contract.
func (a Address) IsZero() bool { return a == Address{} }

// Compare returns -1, 0 or +1 if a is less than, equal to or greater than b.
func (a Address) Compare(b Address) int { return bytes.Compare(a[:], b[:]) }

// MarshalText encodes the address in the same form as [Address.String].
func (a Address) MarshalText() ([]byte, error) { return []byte(a.String()), nil }

// UnmarshalText parses an address with [ParseAddress].
func (a *Address) UnmarshalText(text []byte) error {
	parsed, err := ParseAddress(string(text))
	if err != nil {
		return err
	}
	*a = parsed
	return nil
}

// Keccak256 returns the Keccak-256 hash of the concatenated parts. This is the hash function that Ethereum uses, and
// differs from standard SHA3-256.
func Keccak256(parts ...[]byte) (h [32]byte) {
	d := sha3.NewLegacyKeccak256()
	for _, p := range parts {
		_, _ = d.Write(p) // never fails
	}
	d.Sum(h[:0])
	return h
}
