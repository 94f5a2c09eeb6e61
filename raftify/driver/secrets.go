package driver

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"slices"

	"filippo.io/edwards25519"
	"github.com/hashicorp/memberlist"

	"github.com/baton-ha/baton/raftify/core"
)

// errNoSecret is returned when this node has no key of another node, or no longer accepts it.
var errNoSecret = errors.New("the node has no valid key")

const (
	secretBytes = 32
	secretInfo  = "baton raftify secret v1\n"
)

// secret is what two nodes share for one direction. Keys for encryption are derived from it, each for one purpose.
type secret []byte

// cipher returns AES-256-GCM with a key for one purpose. random has random bytes of the sender, so that no key uses a
// nonce twice, unless a snapshot of the memory is resumed.
func (s secret) cipher(purpose string, random ...[]byte) (cipher.AEAD, error) {
	info := append([]byte(purpose), bytes.Join(random, nil)...)
	key, err := hkdf.Expand(sha256.New, s, string(info), secretBytes)
	if err != nil {
		return nil, fmt.Errorf("derive key: %w", err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("cipher: %w", err)
	}
	a, err := cipher.NewGCM(block)
	if err != nil {
		return nil, fmt.Errorf("cipher: %w", err)
	}
	return a, nil
}

// authority derives the secrets that this node shares with others. With node keys they come from a Diffie-Hellman
// exchange, so only the two nodes can compute them. Without node keys they come from the gossip keys, which all nodes
// have.
type authority struct {
	id     core.NodeID
	own    *ecdh.PrivateKey // nil: the gossip keys authenticate
	public ed25519.PublicKey
	peer   func(core.NodeID) ed25519.PublicKey
	ring   *memberlist.Keyring
}

func newAuthority(id core.NodeID, ring *memberlist.Keyring, own ed25519.PrivateKey,
	peer func(core.NodeID) ed25519.PublicKey,
) (*authority, error) {
	a := &authority{id: id, ring: ring}
	if own == nil {
		return a, nil
	}
	// An Ed25519 key has a scalar (RFC 8032, 5.1.5) that can be used for X25519 as well.
	h := sha512.Sum512(own.Seed())
	var err error
	if a.own, err = ecdh.X25519().NewPrivateKey(h[:32]); err != nil {
		return nil, fmt.Errorf("node key: %w", err)
	}
	a.public, a.peer = own.Public().(ed25519.PublicKey), peer
	return a, nil
}

func (a *authority) hasNodeKey() bool { return a.own != nil }

// current reports whether the roots for a node are still the same. See roots.
func (a *authority) current(id core.NodeID, roots [][]byte) bool {
	if a.hasNodeKey() {
		return len(roots) == 1 && bytes.Equal(roots[0], a.peer(id))
	}
	return slices.EqualFunc(roots, a.ring.GetKeys(), bytes.Equal)
}

// roots returns the values from which the secrets with a node are derived: the node's public key, or the gossip keys.
// The first one encrypts. If there is none, the node must not exchange messages with this one.
func (a *authority) roots(id core.NodeID) [][]byte {
	var out [][]byte
	if !a.hasNodeKey() {
		for _, k := range a.ring.GetKeys() {
			out = append(out, bytes.Clone(k))
		}
	} else if k := a.peer(id); len(k) == ed25519.PublicKeySize {
		out = append(out, bytes.Clone(k))
	}
	return out
}

// secrets returns the secrets for messages to a node and from it.
func (a *authority) secrets(id core.NodeID, root []byte) (to, from secret, err error) {
	shared := root
	var own, peer []byte
	if a.hasNodeKey() {
		own, peer = a.public, root
		if shared, err = a.exchange(root); err != nil {
			return nil, nil, fmt.Errorf("key of %s: %w", id, err)
		}
	}
	common, err := hkdf.Extract(sha256.New, shared, nil)
	if err != nil {
		return nil, nil, fmt.Errorf("derive secret: %w", err)
	}
	direction := func(from, to core.NodeID, keys ...[]byte) (secret, error) {
		info := fmt.Appendf([]byte(secretInfo), "%d %s %d %s\n", len(from), from, len(to), to)
		return hkdf.Expand(sha256.New, common, string(append(info, bytes.Join(keys, nil)...)), secretBytes)
	}
	to, err1 := direction(a.id, id, own, peer)
	from, err2 := direction(id, a.id, peer, own)
	if err := errors.Join(err1, err2); err != nil {
		return nil, nil, fmt.Errorf("derive secret: %w", err)
	}
	return to, from, nil
}

// exchange computes X25519 of this node's key and a public Ed25519 key. It refuses keys of small order.
func (a *authority) exchange(key []byte) ([]byte, error) {
	point, err := new(edwards25519.Point).SetBytes(key)
	if err != nil {
		return nil, err
	}
	public, err := ecdh.X25519().NewPublicKey(point.BytesMontgomery())
	if err != nil {
		return nil, err
	}
	return a.own.ECDH(public)
}
