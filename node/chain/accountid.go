package chain

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
)

// ParseAccount decodes the id of an account as people write it: 64 hex digits, or the 0x address of an external wallet.
// An address with letters of both cases must have a valid checksum. Signed payloads have only the first form.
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

// CheckOwner returns [ErrNoOwner] unless k is a usable Ed25519 key or the account of an external wallet. It finds about
// half of all typing errors in a key. A [ModuleAccount] has no owner either.
func (k PublicKey) CheckOwner() error {
	_, wallet := k.EVMAddress()
	switch padding := make([]byte, len(k)-ethsig.AddressBytes); {
	case !block.SafeKey(k):
		return fmt.Errorf("%w: anybody can sign for such a key", ErrNoOwner)
	case wallet:
		return nil
	case bytes.HasSuffix(k[:], padding):
		return fmt.Errorf("%w: an address has its 24 zeros in front, or 0x", ErrNoOwner)
	case !block.OnCurve(k):
		return fmt.Errorf("%w: it is no Ed25519 key", ErrNoOwner)
	}
	return nil
}

// EVMAccount returns the account of an Ethereum address on chains with a bridge: 12 zero bytes and the address.
func EVMAccount(a ethsig.Address) PublicKey {
	var k PublicKey
	copy(k[len(k)-len(a):], a[:])
	return k
}

// EVMAddress returns the address of an account made by [EVMAccount], and false for another account.
func (k PublicKey) EVMAddress() (ethsig.Address, bool) {
	a := ethsig.Address(k[len(k)-ethsig.AddressBytes:])
	return a, k == EVMAccount(a)
}
