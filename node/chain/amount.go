package chain

import (
	"math/big"

	"github.com/holiman/uint256"
)

// AmountBytes is the maximum size in bytes of a binary-encoded [Amount].
const AmountBytes = 32

// Amount is an unsigned 256-bit quantity of an asset, in the asset's smallest unit. It is a plain comparable value. The
// zero value is zero.
type Amount struct{ n uint256.Int }

// NewAmount returns v as an Amount.
func NewAmount(v uint64) Amount { return Amount{n: *uint256.NewInt(v)} }

// ParseAmount parses a decimal integer without a sign or leading zeros. It returns an error for any other input.
func ParseAmount(s string) (a Amount, err error) {
	if len(s) > 1 && (s[0] == '0' || s[0] == '+') { // SetFromDecimal would accept a leading zero or plus sign
		return Amount{}, errBadAmount
	}
	if a.n.SetFromDecimal(s) != nil {
		return Amount{}, errBadAmount
	}
	return a, nil
}

// String returns the decimal form without leading zeros.
func (a Amount) String() string { return a.n.Dec() }

// MarshalText returns the decimal form.
func (a Amount) MarshalText() ([]byte, error) { return []byte(a.n.Dec()), nil }

// UnmarshalText parses a decimal amount, as [ParseAmount] does.
func (a *Amount) UnmarshalText(text []byte) error {
	parsed, err := ParseAmount(string(text))
	if err != nil {
		return err
	}
	*a = parsed
	return nil
}

// IsZero reports whether the amount is zero.
func (a Amount) IsZero() bool { return a.n.IsZero() }

// Cmp returns -1 if a < b, 0 if a == b, and +1 if a > b.
func (a Amount) Cmp(b Amount) int { return a.n.Cmp(&b.n) }

// Add returns a+b. ok is false if the sum overflows 256 bits.
func (a Amount) Add(b Amount) (sum Amount, ok bool) {
	_, overflow := sum.n.AddOverflow(&a.n, &b.n)
	return sum, !overflow
}

// Sub returns a-b. ok is false if b is greater than a.
func (a Amount) Sub(b Amount) (difference Amount, ok bool) {
	_, overflow := difference.n.SubOverflow(&a.n, &b.n)
	return difference, !overflow
}

// MulDiv returns a*by/over, rounded down. The intermediate product may exceed 256 bits. ok is false if the result
// overflows 256 bits, or if over is 0.
func (a Amount) MulDiv(by, over uint64) (result Amount, ok bool) {
	if over == 0 {
		return Amount{}, false
	}
	_, overflow := result.n.MulDivOverflow(&a.n, uint256.NewInt(by), uint256.NewInt(over))
	if overflow {
		return Amount{}, false
	}
	return result, true
}

// Bytes32 returns the amount as 32 big-endian bytes.
func (a Amount) Bytes32() [AmountBytes]byte { return a.n.Bytes32() }

// Big returns the amount as a new [big.Int].
func (a Amount) Big() *big.Int { return a.n.ToBig() }

// AmountFromBytes32 returns the amount that [Amount.Bytes32] encodes.
func AmountFromBytes32(b [AmountBytes]byte) (a Amount) {
	a.n.SetBytes32(b[:])
	return a
}

// AppendShort appends the compact encoding of the amount to dst: a length byte, followed by the big-endian value
// without leading zeros.
func (a Amount) AppendShort(dst []byte) []byte {
	all, size := a.n.Bytes32(), a.n.ByteLen()
	return append(append(dst, byte(size)), all[AmountBytes-size:]...)
}

// AmountFromBytes decodes a big-endian amount. It returns false if b has leading zeros or is longer than
// [AmountBytes].
func AmountFromBytes(b []byte) (a Amount, ok bool) {
	if len(b) > AmountBytes || (len(b) > 0 && b[0] == 0) {
		return Amount{}, false
	}
	a.n.SetBytes(b)
	return a, true
}
