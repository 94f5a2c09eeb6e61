package chain

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
)

// ParseAccount parses an account ID entered by a user: either 64 hex digits, or the 0x-prefixed address of an Ethereum
// wallet. A mixed-case address must have a valid checksum. Signed payloads accept only the 64-digit form.
func ParseAccount(text string) (PublicKey, error) {
	if !strings.HasPrefix(text, "0x") {
		return ParsePublicKey(text)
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
