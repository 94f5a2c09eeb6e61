package api

import "github.com/baton-ha/baton/blockstore/block"

// Keys is the answer to GET /v1/keys: the keys that sign the blocks of a chain, with their proofs. A client takes the
// first key and the root keys from its own genesis file, and verifies the rest with [block.Signers.Merge].
type Keys struct {
	// Genesis is the hash of block 0. All signatures cover it.
	Genesis block.Hash `json:"genesis"`
	Root    block.Root `json:"root"`
	// Keys are in the order of their heights. The first one is that of the genesis file, and has no signatures.
	Keys []Key `json:"keys"`
}

// Key is one processor key.
type Key struct {
	block.Rotation
	// GrantedBy is "genesis", "processor" or "root". It follows from the serials, and no signature covers it.
	GrantedBy string `json:"granted_by"`
}

// NewKeys returns the JSON form of a list.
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

// Rotations returns the unverified rotations.
func (k *Keys) Rotations() (list []block.Rotation) {
	for _, key := range k.Keys[min(1, len(k.Keys)):] {
		list = append(list, key.Rotation)
	}
	return list
}

// PrepareRequest is the body of POST /keys/prepare on the admin socket. The answer is a [RotationRequest].
type PrepareRequest struct {
	// Root leaves the grant for the root keys to sign.
	Root bool `json:"root"`
}

// RotationRequest is the body of POST /keys/rotate on the admin socket, and the file that offline root keys sign. It
// has no secret. The answer is a [Keys].
type RotationRequest struct {
	ChainID string     `json:"chain_id"`
	Genesis block.Hash `json:"genesis"`
	// Roots are the root keys of the chain, so that a mistaken key is noticed before it signs.
	Roots []block.Key `json:"root_keys,omitempty"`
	Grant block.Grant `json:"grant"`
	// Force is content with a majority of the voters.
	Force bool `json:"force,omitempty"`
}
