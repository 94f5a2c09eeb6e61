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

// errNoSecret is returned when this node does not know a peer's key, or no longer accepts it.
var errNoSecret = errors.New("no valid key is known for the node")

const (
	secretBytes = 32
	secretInfo  = "baton raftify secret v1\n"
)

// secret is the secret that two nodes share for one direction of traffic. A separate encryption key is derived from it
// for each purpose.
type secret []byte

// deriveCipher derives a key for the given purpose and returns an AES-256-GCM cipher for it. random must include random
// bytes chosen by the sender. That makes each key unique, so a key and nonce are never reused, unless a process is
// resumed from a memory snapshot.
func (s secret) deriveCipher(purpose string, random ...[]byte) (cipher.AEAD, error) {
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

// keyDeriver derives the secrets that this node shares with its peers. With node keys, the secrets come from a
// Diffie-Hellman exchange, so only the two nodes involved can compute them. Without node keys, they are derived from
// the gossip keys, which every node knows.
type keyDeriver struct {
	id     core.NodeID
	own    *ecdh.PrivateKey // nil if messages are authenticated with the gossip keys instead
	public ed25519.PublicKey
	peer   func(core.NodeID) ed25519.PublicKey
	ring   *memberlist.Keyring
}

func newKeyDeriver(id core.NodeID, ring *memberlist.Keyring, own ed25519.PrivateKey,
	peer func(core.NodeID) ed25519.PublicKey,
) (*keyDeriver, error) {
	a := &keyDeriver{id: id, ring: ring}
	if own == nil {
		return a, nil
	}
	// Convert the Ed25519 key to an X25519 key by reusing its secret scalar (RFC 8032, section 5.1.5).
	h := sha512.Sum512(own.Seed())
	var err error
	if a.own, err = ecdh.X25519().NewPrivateKey(h[:32]); err != nil {
		return nil, fmt.Errorf("node key: %w", err)
	}
	a.public, a.peer = own.Public().(ed25519.PublicKey), peer
	return a, nil
}

func (d *keyDeriver) hasNodeKey() bool { return d.own != nil }

// isKeyCurrent reports whether roots is still the key material for peer id, that is, whether the keys are unchanged.
func (d *keyDeriver) isKeyCurrent(id core.NodeID, roots [][]byte) bool {
	if d.hasNodeKey() {
		return len(roots) == 1 && bytes.Equal(roots[0], d.peer(id))
	}
	return slices.EqualFunc(roots, d.ring.GetKeys(), bytes.Equal)
}

// keyMaterial returns the key material from which the secrets shared with peer id are derived: the peer's public key if
// node keys are in use, and otherwise the gossip keys. The first entry is used for encryption. An empty result means
// that we must not communicate with the peer.
func (d *keyDeriver) keyMaterial(id core.NodeID) [][]byte {
	var out [][]byte
	if !d.hasNodeKey() {
		for _, k := range d.ring.GetKeys() {
			out = append(out, bytes.Clone(k))
		}
	} else if k := d.peer(id); len(k) == ed25519.PublicKeySize {
		out = append(out, bytes.Clone(k))
	}
	return out
}

// deriveSecrets derives from root the secrets for messages to and from peer id.
func (d *keyDeriver) deriveSecrets(id core.NodeID, root []byte) (to, from secret, err error) {
	shared := root
	var own, peer []byte
	if d.hasNodeKey() {
		own, peer = d.public, root
		if shared, err = d.sharedSecret(root); err != nil {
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
	to, err1 := direction(d.id, id, own, peer)
	from, err2 := direction(id, d.id, peer, own)
	if err := errors.Join(err1, err2); err != nil {
		return nil, nil, fmt.Errorf("derive secret: %w", err)
	}
	return to, from, nil
}

// sharedSecret performs an X25519 key exchange between this node's private key and a peer's Ed25519 public key. It
// rejects small-order points.
func (d *keyDeriver) sharedSecret(key []byte) ([]byte, error) {
	point, err := new(edwards25519.Point).SetBytes(key)
	if err != nil {
		return nil, err
	}
	public, err := ecdh.X25519().NewPublicKey(point.BytesMontgomery())
	if err != nil {
		return nil, err
	}
	return d.own.ECDH(public)
}
