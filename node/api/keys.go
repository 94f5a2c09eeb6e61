package api

import "github.com/baton-ha/baton/blockstore/block"

// Keys is the response to GET /v1/keys. It lists the processor keys that sign the chain's blocks, with the grants that
// authorize them. A client should take the first key and the root keys from its own genesis file, and verify the
// remaining keys with [block.Signers.Merge].
type Keys struct {
	// Genesis is the hash of block 0. All signatures cover it.
	Genesis block.Hash `json:"genesis"`
	Root    block.Root `json:"root"`
	// Keys lists the processor keys in order of the height at which they took effect. The first key comes from the
	// genesis file and has no signatures.
	Keys []Key `json:"keys"`
}

// Key is one processor key.
type Key struct {
	block.Rotation
	// GrantedBy tells what authorized the key: "genesis", "processor" or "root". It is derived from the serial
	// numbers, and is not covered by any signature.
	GrantedBy string `json:"granted_by"`
}

// NewKeys returns the JSON form of the processor keys in s.
func NewKeys(genesis block.Hash, s block.Signers) Keys {
	first := block.Rotation{Grant: block.Grant{PublicKey: s.First, Signatures: []block.KeySignature{}}, From: 1}
	k := Keys{Genesis: genesis, Root: s.Root, Keys: []Key{{first, "genesis"}}}
	for i, r := range s.Rotations {
		by := "processor"
		if r.Serial > k.Keys[i].Serial {
			by = "root"
		}
		k.Keys = append(k.Keys, Key{r, by})
	}
	return k
}

// Rotations returns the key rotations, which are all entries after the genesis key. It does not verify them.
func (k *Keys) Rotations() (list []block.Rotation) {
	for _, key := range k.Keys[min(1, len(k.Keys)):] {
		list = append(list, key.Rotation)
	}
	return list
}
