package block

import (
	"bytes"
	"crypto/ed25519"

	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

// verifyOptions selects the ZIP-215 signature validation rules; see doc.go. This is consensus-critical and must never
// change: a node with different rules would reject blocks that the others accept.
var verifyOptions = &voi.Options{Verify: voi.VerifyOptionsZIP_215}

// verify reports whether a signature is valid. It returns false for a key or a signature of the wrong length.
func verify(pub ed25519.PublicKey, message, sig []byte) bool {
	return len(pub) == ed25519.PublicKeySize && voi.VerifyWithOptions(voi.PublicKey(pub), message, sig, verifyOptions)
}

// sign is a drop-in replacement for ed25519.Sign that takes half the time. Ed25519 is deterministic, so the signatures
// are identical.
func sign(key ed25519.PrivateKey, message []byte) []byte {
	return voi.Sign(voi.PrivateKey(key), message)
}

// smallOrderY holds the little-endian y coordinates of the eight points of small order.
var smallOrderY = [...][32]byte{
	{0: 0}, // order 4
	{0: 1}, // order 1: the identity element
	{ // order 2: -1
		0xec, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
		0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f,
	},
	{ // order 8
		0x26, 0xe8, 0x95, 0x8f, 0xc2, 0xb2, 0x27, 0xb0, 0x45, 0xc3, 0xf4, 0x89, 0xf2, 0xef, 0x98, 0xf0,
		0xd5, 0xdf, 0xac, 0x05, 0xd3, 0xc6, 0x33, 0x39, 0xb1, 0x38, 0x02, 0x88, 0x6d, 0x53, 0xfc, 0x05,
	},
	{ // order 8
		0xc7, 0x17, 0x6a, 0x70, 0x3d, 0x4d, 0xd8, 0x4f, 0xba, 0x3c, 0x0b, 0x76, 0x0d, 0x10, 0x67, 0x0f,
		0x2a, 0x20, 0x53, 0xfa, 0x2c, 0x39, 0xcc, 0xc6, 0x4e, 0xc7, 0xfd, 0x77, 0x92, 0xac, 0x03, 0x7a,
	},
}

// IsSafeKey reports whether a public key is allowed to own an account. This rule is consensus-critical.
//
// It returns false for small-order keys, for which anyone can forge signatures without a private key. It also returns
// false for non-canonical encodings (y >= 2^255-19), which no key generator produces. It does not check that the key
// is a point on the curve, because no signature is valid for a key that is not.
func IsSafeKey(pub [ed25519.PublicKeySize]byte) bool {
	pub[31] &= 0x7f // clear the sign bit of x
	if pub[31] == 0x7f && pub[0] >= 0xed && bytes.Count(pub[1:31], []byte{0xff}) == 30 {
		return false
	}
	for i := range smallOrderY {
		if pub == smallOrderY[i] {
			return false
		}
	}
	return true
}

// IsOnCurve reports whether pub encodes a point on the curve. No signature is valid for a key that does not.
func IsOnCurve(pub [ed25519.PublicKeySize]byte) bool {
	_, err := voi.NewExpandedPublicKey(pub[:])
	return err == nil
}
