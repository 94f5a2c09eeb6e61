package adminapi

import "github.com/baton-ha/baton/blockstore/block"

// PrepareRequest is the body of POST /keys/prepare on the admin socket. The response is a [RotationRequest].
type PrepareRequest struct {
	// Root requests an unsigned grant, which the root keys will sign instead of the current processor key.
	Root bool `json:"root"`
}

// RotationRequest is the body of POST /keys/rotate on the admin socket, whose response is a [api.Keys]. It is also the
// format of the file that offline root keys sign. It contains no secrets.
type RotationRequest struct {
	ChainID string     `json:"chain_id"`
	Genesis block.Hash `json:"genesis"`
	// Roots lists the chain's root keys, so that an attempt to sign with the wrong key can be detected.
	Roots []block.Key `json:"root_keys,omitempty"`
	Grant block.Grant `json:"grant"`
	// Force lets the rotation proceed when only a majority of the voters is ready, instead of all voters.
	Force bool `json:"force,omitempty"`
}
