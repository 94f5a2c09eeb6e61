package block

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sort"
)

const (
	grantDomain  = "baton/grant/v1\n"
	acceptDomain = "baton/rotation/v1\n"

	rotationLayout = 1

	// MaxRootKeys bounds the root keys of a chain.
	MaxRootKeys = 16
	// MaxRotations bounds the rotations of a chain.
	MaxRotations = 4096
	// reservedRotations are the last ones, which only the root keys can grant: a thief must not use them up.
	reservedRotations = 256
	// maxSerialStep keeps one grant from using up the serials.
	maxSerialStep = 1 << 40
	// MaxRotationBytes bounds an encoded rotation.
	MaxRotationBytes = 1 + ed25519.PublicKeySize + 3*8 + 1 + MaxRootKeys*keySignatureBytes + SignatureBytes

	keySignatureBytes = ed25519.PublicKeySize + SignatureBytes
)

var (
	// ErrBadRotation is returned for a rotation that does not continue a list of keys.
	ErrBadRotation = errors.New("invalid rotation of the processor key")
	// ErrKeyConflict is returned for two valid lists of keys of which neither replaces the other.
	ErrKeyConflict = errors.New("the chain has two lists of processor keys: a key has leaked, or a recovery has " +
		"lost a rotation; a rotation by the root key decides")
)

// Key is a public key. Its text is 64 hex digits.
type Key [ed25519.PublicKeySize]byte

// KeyOf returns the public key of a private one.
func KeyOf(key ed25519.PrivateKey) Key { return Key(key[ed25519.SeedSize:]) }

// String returns the lower-case hex digits.
func (k Key) String() string { return hex.EncodeToString(k[:]) }

// MarshalText returns the lower-case hex digits.
func (k Key) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, k[:]), nil }

// UnmarshalText decodes 64 hex digits. It returns [ErrBadHex] for other texts.
func (k *Key) UnmarshalText(text []byte) error { return (*Hash)(k).UnmarshalText(text) }

// KeySignature is a signature with the key that has made it.
type KeySignature struct {
	PublicKey Key       `json:"public_key"`
	Signature Signature `json:"signature"`
}

func appendKeySignatures(buf []byte, list []KeySignature) []byte {
	buf = append(buf, byte(len(list)))
	for i := range list {
		buf = append(append(buf, list[i].PublicKey[:]...), list[i].Signature[:]...)
	}
	return buf
}

func (r *reader) keySignatures(limit int) (list []KeySignature) {
	n := int(r.u8())
	if r.err == nil && (n == 0 || n > limit) {
		r.err = fmt.Errorf("%d signatures: %w", n, ErrMalformed)
	}
	for range n {
		b := r.take(keySignatureBytes)
		if b == nil {
			return nil
		}
		list = append(list, KeySignature{Key(b), Signature(b[len(Key{}):])})
	}
	return list
}

// Grant permits a key to become the processor key. It names no height, so root keys can sign it offline.
type Grant struct {
	PublicKey Key `json:"public_key"`
	// Serial orders the grants of the root keys. A grant of the present processor key repeats the present serial, which
	// is 0 at first. A grant of the root keys has a greater one.
	Serial uint64 `json:"serial"`
	// Signatures are those of a quorum of the root keys, or the one of the present processor key.
	Signatures []KeySignature `json:"signatures"`
}

// SignedBytes returns the message that the grant's signatures cover, for the chain whose block 0 has the hash genesis.
func (g *Grant) SignedBytes(genesis Hash) []byte {
	return binary.BigEndian.AppendUint64(slices.Concat([]byte(grantDomain), genesis[:], g.PublicKey[:]), g.Serial)
}

// Sign adds the signature of a key, for the chain whose block 0 has the hash genesis.
func (g *Grant) Sign(genesis Hash, key ed25519.PrivateKey) {
	g.add(KeySignature{KeyOf(key), Signature(sign(key, g.SignedBytes(genesis)))})
}

// AddSignature adds a signature that was made elsewhere, and reports whether it is valid for key. An invalid signature
// is not added.
func (g *Grant) AddSignature(genesis Hash, key Key, signature []byte) bool {
	valid := verify(key[:], g.SignedBytes(genesis), signature)
	if valid {
		g.add(KeySignature{key, Signature(signature)})
	}
	return valid
}

// add replaces any earlier signature of the same key, because a grant may list each key only once.
func (g *Grant) add(s KeySignature) {
	sameKey := func(x KeySignature) bool { return x.PublicKey == s.PublicKey }
	g.Signatures = append(slices.DeleteFunc(slices.Clone(g.Signatures), sameKey), s)
}

// Rotation replaces the processor key.
type Rotation struct {
	Grant
	// From is the height of the block with the rotation. The new key signs that block and the later ones.
	From Height `json:"from"`
	// Formed is the term in which a recovery has formed the cluster that made the rotation, 0 for the first cluster.
	Formed uint64 `json:"founded"`
	// Acceptance is the new key's signature of all other fields and of the previous rotation. So the holder of an older
	// key can change neither the height nor the earlier list.
	Acceptance Signature `json:"acceptance"`
}

// Encode returns the bytes of a rotation, see doc.go.
func (r *Rotation) Encode() []byte {
	buf := append([]byte{rotationLayout}, r.PublicKey[:]...)
	for _, n := range []uint64{r.Serial, uint64(r.From), r.Formed} {
		buf = binary.BigEndian.AppendUint64(buf, n)
	}
	return append(appendKeySignatures(buf, r.Signatures), r.Acceptance[:]...)
}

// DecodeRotations decodes a sequence of encoded rotations. It verifies no signature. It returns [ErrMalformed] or
// [ErrTooLarge].
func DecodeRotations(data []byte) (list []Rotation, err error) {
	for r := (reader{buf: data}); len(r.buf) > 0; {
		if len(list) == MaxRotations {
			return nil, fmt.Errorf("decode rotations: %w", ErrTooLarge)
		}
		if v := r.u8(); v != rotationLayout {
			return nil, fmt.Errorf("decode rotation: version %d: %w", v, ErrMalformed)
		}
		var x Rotation
		x.PublicKey = Key(r.hash())
		x.Serial = r.u64()
		x.From = Height(r.u64())
		x.Formed = r.u64()
		x.Signatures = r.keySignatures(MaxRootKeys)
		copy(x.Acceptance[:], r.take(SignatureBytes))
		if r.err != nil {
			return nil, fmt.Errorf("decode rotation: %w", r.err)
		}
		list = append(list, x)
	}
	return list, nil
}

// Root is the set of root keys, of which Quorum must sign a grant. A chain may have none.
type Root struct {
	Quorum     int   `json:"quorum"`
	PublicKeys []Key `json:"public_keys"`
}

// Signers is the list of the keys that sign the blocks of a chain (PROTOCOL K1). First and Root come from the genesis
// file. Rotations are verified: only Append and Merge add them. A Signers is immutable.
type Signers struct {
	First     Key
	Root      Root
	Rotations []Rotation
}

// At returns the key that signs a height.
func (s Signers) At(h Height) Key {
	s.Rotations = s.Rotations[:sort.Search(len(s.Rotations), func(i int) bool { return s.Rotations[i].From > h })]
	return s.Newest().PublicKey
}

// Verify reports whether sig is the signature of a block by the key of its height.
func (s Signers) Verify(h Height, hash Hash, sig Signature) bool {
	key := s.At(h)
	return SafeKey(key) && VerifySignature(key[:], hash, sig)
}

// Newest returns the last rotation. Without any, the result has only the first key.
func (s Signers) Newest() Rotation {
	if n := len(s.Rotations); n > 0 {
		return s.Rotations[n-1]
	}
	return Rotation{Grant: Grant{PublicKey: s.First}}
}

// Find returns the rotation that has named a key, as Newest does, and false if the key is not in the list.
func (s Signers) Find(key Key) (Rotation, bool) {
	if i := slices.IndexFunc(s.Rotations, func(r Rotation) bool { return r.PublicKey == key }); i >= 0 {
		return s.Rotations[i], true
	}
	return Rotation{Grant: Grant{PublicKey: key}}, key == s.First
}

// CheckGrant returns [ErrBadRotation] with the reason if a grant cannot be that of the next rotation (PROTOCOL K2).
func (s Signers) CheckGrant(genesis Hash, g *Grant) error {
	newest := s.Newest()
	by, who := s.Root, "root key"
	if g.Serial == newest.Serial {
		by, who = Root{1, []Key{newest.PublicKey}}, "present processor key"
	}
	_, used := s.Find(g.PublicKey)
	byRoot := len(g.Signatures) > 0 && slices.Contains(s.Root.PublicKeys, g.Signatures[0].PublicKey)
	switch {
	case len(s.Rotations) >= MaxRotations:
		return badRotation("the chain has had %d rotations, and can have no more", MaxRotations)
	case len(s.Rotations) >= MaxRotations-reservedRotations && g.Serial == newest.Serial:
		return badRotation("after %d rotations only the root key can grant more", MaxRotations-reservedRotations)
	case used || !SafeKey(g.PublicKey) || slices.Contains(s.Root.PublicKeys, g.PublicKey):
		return badRotation("key %s is not a new one", g.PublicKey)
	case g.Serial < newest.Serial || g.Serial == newest.Serial && g.Serial > 0 && byRoot:
		return badRotation("the root key has granted another key since")
	case g.Serial-newest.Serial > maxSerialStep:
		return badRotation("the serial %d is more than 2^40 above the present one", g.Serial)
	case by.Quorum == 0:
		return badRotation("the genesis file has no root key")
	}
	var seen []Key
	for _, x := range g.Signatures {
		if !slices.Contains(by.PublicKeys, x.PublicKey) {
			return badRotation("%s is no %s of this chain", x.PublicKey, who)
		}
		if slices.Contains(seen, x.PublicKey) || !verify(x.PublicKey[:], g.SignedBytes(genesis), x.Signature[:]) {
			return badRotation("the signature of %s is repeated, or not one of this grant on this chain", x.PublicKey)
		}
		seen = append(seen, x.PublicKey)
	}
	if len(seen) < by.Quorum {
		return badRotation("it has %d of %d signatures by a %s", len(seen), by.Quorum, who)
	}
	return nil
}

func badRotation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrBadRotation, fmt.Sprintf(format, args...))
}

// acceptedBytes returns what the new key of the next rotation signs.
func (s Signers) acceptedBytes(genesis Hash, r Rotation) []byte {
	newest := s.Newest()
	previous := sha256.Sum256(newest.Encode())
	own := r.Encode()
	return slices.Concat([]byte(acceptDomain), genesis[:], previous[:], own[:len(own)-SignatureBytes])
}

// Accept returns r with the acceptance of its new key, as the next rotation of the list.
func (s Signers) Accept(genesis Hash, r Rotation, key ed25519.PrivateKey) Rotation {
	r.Acceptance = Signature(sign(key, s.acceptedBytes(genesis, r)))
	return r
}

// Append verifies a rotation and returns the list that ends with it. After [ErrBadRotation] it returns s.
func (s Signers) Append(genesis Hash, r Rotation) (Signers, error) {
	if err := s.CheckGrant(genesis, &r.Grant); err != nil {
		return s, err
	}
	if newest := s.Newest(); r.From <= newest.From {
		return s, badRotation("its height %d is not above %d", r.From, newest.From)
	}
	if !verify(r.PublicKey[:], s.acceptedBytes(genesis, r), r.Acceptance[:]) {
		return s, badRotation("key %s has not accepted this height and this list", r.PublicKey)
	}
	s.Rotations = append(slices.Clip(s.Rotations), r)
	return s, nil
}

// Merge verifies the rotations of an untrusted source, and returns the newer of the two lists (PROTOCOL K3): the one
// that continues the other, or else the one with the later grant of the root keys. After [ErrBadRotation] or
// [ErrKeyConflict] it returns s.
func (s Signers) Merge(genesis Hash, rotations []Rotation) (_ Signers, err error) {
	common := 0
	for common < min(len(s.Rotations), len(rotations)) &&
		s.Rotations[common].Acceptance == rotations[common].Acceptance {
		common++
	}
	if common == len(rotations) {
		return s, nil
	}
	other := s
	other.Rotations = s.Rotations[:common]
	for _, r := range rotations[common:] {
		if other, err = other.Append(genesis, r); err != nil {
			return s, err
		}
	}
	switch own, theirs := s.Newest().Serial, other.Newest().Serial; {
	case common == len(s.Rotations) || theirs > own:
		return other, nil
	case theirs < own:
		return s, nil
	}
	return s, fmt.Errorf("%w (%s and %s)", ErrKeyConflict, s.Rotations[common].PublicKey, rotations[common].PublicKey)
}
