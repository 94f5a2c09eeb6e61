package ethwire

import (
	"encoding/hex"
	"errors"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/node/chain/ethsig"
)

// errBadHex is returned for a JSON string that does not consist of 0x followed by the expected number of hex digits.
var errBadHex = errors.New("malformed hex value")

// Quantity is an integer in Ethereum's JSON-RPC encoding, such as "0x1f".
type Quantity uint64

// MarshalText encodes the value as 0x-prefixed hex.
func (q Quantity) MarshalText() ([]byte, error) {
	return strconv.AppendUint([]byte("0x"), uint64(q), 16), nil
}

// UnmarshalText decodes a 0x-prefixed hex number. It accepts leading zeros, which some nodes send.
func (q *Quantity) UnmarshalText(text []byte) error {
	digits, ok := strings.CutPrefix(string(text), "0x")
	if !ok {
		return errBadHex
	}
	v, err := strconv.ParseUint(digits, 16, 64)
	if err != nil {
		return errBadHex
	}
	*q = Quantity(v)
	return nil
}

// Data is a byte string that JSON-RPC encodes as "0x" followed by two hex digits per byte.
type Data []byte

// MarshalText encodes the value as 0x-prefixed hex.
func (d Data) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte("0x"), d), nil }

// UnmarshalText decodes 0x-prefixed hex in upper or lower case.
func (d *Data) UnmarshalText(text []byte) error {
	digits, ok := strings.CutPrefix(string(text), "0x")
	if !ok {
		return errBadHex
	}
	b, err := hex.DecodeString(digits)
	if err != nil {
		return errBadHex
	}
	*d = b
	return nil
}

// String returns the hash as 0x followed by 64 hex digits.
func (h Hash) String() string { return "0x" + hex.EncodeToString(h[:]) }

// MarshalText encodes the hash as 0x followed by 64 hex digits.
func (h Hash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText decodes 0x followed by 64 hex digits in upper or lower case.
func (h *Hash) UnmarshalText(text []byte) error {
	var d Data
	if err := d.UnmarshalText(text); err != nil {
		return err
	}
	if len(d) != len(h) {
		return errBadHex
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
	Removed     bool           `json:"removed,omitempty"` // removed by a reorg

	TransactionHash Hash `json:"transactionHash"`
}
