package ethwire

import (
	"encoding/hex"
	"errors"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

// ErrBadHex is returned for a JSON string that is not 0x and the expected number of hex digits.
var ErrBadHex = errors.New("malformed hex value")

// Quantity is a number as Ethereum's JSON has it: "0x1f".
type Quantity uint64

// MarshalText returns 0x and the digits.
func (q Quantity) MarshalText() ([]byte, error) {
	return strconv.AppendUint([]byte("0x"), uint64(q), 16), nil
}

// UnmarshalText accepts leading zeros, which some nodes send.
func (q *Quantity) UnmarshalText(text []byte) error {
	digits, ok := strings.CutPrefix(string(text), "0x")
	if !ok {
		return ErrBadHex
	}
	v, err := strconv.ParseUint(digits, 16, 64)
	if err != nil {
		return ErrBadHex
	}
	*q = Quantity(v)
	return nil
}

// Data is a byte string: "0x" and two digits for each byte.
type Data []byte

// MarshalText returns 0x and the digits.
func (d Data) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte("0x"), d), nil }

// UnmarshalText accepts digits of either case.
func (d *Data) UnmarshalText(text []byte) error {
	digits, ok := strings.CutPrefix(string(text), "0x")
	if !ok {
		return ErrBadHex
	}
	b, err := hex.DecodeString(digits)
	if err != nil {
		return ErrBadHex
	}
	*d = b
	return nil
}

// String returns 0x and 64 digits.
func (h Hash) String() string { return "0x" + hex.EncodeToString(h[:]) }

// MarshalText returns 0x and 64 digits.
func (h Hash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText accepts 0x and 64 digits of either case.
func (h *Hash) UnmarshalText(text []byte) error {
	var d Data
	if err := d.UnmarshalText(text); err != nil {
		return err
	}
	if len(d) != len(h) {
		return ErrBadHex
	}
	*h = Hash(d)
	return nil
}

// Log is an event of a contract, as eth_getLogs returns it.
type Log struct {
	Address     ethsig.Address `json:"address"`
	Topics      []Hash         `json:"topics"`
	Data        Data           `json:"data"`
	BlockNumber Quantity       `json:"blockNumber"`
	Removed     bool           `json:"removed,omitempty"` // a reorganisation removed it

	TransactionHash Hash `json:"transactionHash"`
}
