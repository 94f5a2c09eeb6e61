package block

import (
	"bytes"
	"crypto/ed25519"

	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

// verifyOptions selects the acceptance rule ZIP-215, see doc.go. The rule is part of the consensus: a node with another
// rule would refuse blocks that the others accept. So it must never change.
var verifyOptions = &voi.Options{Verify: voi.VerifyOptionsZIP_215}

// verify reports whether a signature is valid. It returns false for a key or a signature of the wrong length.
func verify(pub ed25519.PublicKey, message, sig []byte) bool {
	return len(pub) == ed25519.PublicKeySize && voi.VerifyWithOptions(voi.PublicKey(pub), message, sig, verifyOptions)
}

// sign returns the result of ed25519.Sign in half the time. The signature is the same one, because Ed25519 is
// deterministic.
func sign(key ed25519.PrivateKey, message []byte) []byte {
	return voi.Sign(voi.PrivateKey(key), message)
}

// smallOrderY holds the little-endian y coordinates of the eight points of small order.
var smallOrderY = [...][32]byte{
	{0: 0}, // order 4
	{0: 1}, // order 1: the neutral element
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

// SafeKey reports whether an account may belong to a public key. The rule is part of the consensus.
//
// It returns false for keys of small order, because anybody can create signatures for them without a private key. It
// also returns false for keys that are not in canonical form (y is 2^255-19 or more), which no key generator returns.
// It does not check that the key is a point of the curve, because nobody can sign for other keys.
func SafeKey(pub [ed25519.PublicKeySize]byte) bool {
	pub[31] &= 0x7f // clear the sign of x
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

// OnCurve reports whether a key is a point of the curve. Nobody can sign for other keys.
func OnCurve(pub [ed25519.PublicKeySize]byte) bool {
	_, err := voi.NewExpandedPublicKey(pub[:])
	return err == nil
}
