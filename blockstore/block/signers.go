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

	// MaxRootKeys is the maximum number of root keys that a chain can have.
	MaxRootKeys = 16
	// MaxRotations is the maximum number of processor key rotations over the life of a chain.
	MaxRotations = 4096
	// reservedRotations is how many of the [MaxRotations] are reserved for grants signed by the root keys, so that an
	// attacker with a stolen processor key cannot use up all rotations.
	reservedRotations = 256
	// maxSerialStep limits how far one grant can advance the serial, so that a single grant cannot exhaust the serial
	// numbers.
	maxSerialStep = 1 << 40
	// MaxRotationBytes is the maximum size of an encoded rotation.
	MaxRotationBytes = 1 + ed25519.PublicKeySize + 3*8 + 1 + MaxRootKeys*keySignatureBytes + SignatureBytes

	keySignatureBytes = ed25519.PublicKeySize + SignatureBytes
)

var (
	// ErrBadRotation is returned for a rotation that is not a valid next entry in the chain's list of processor keys.
	ErrBadRotation = errors.New("invalid rotation of the processor key")
	// ErrKeyConflict is returned when two valid lists of processor keys diverge, and neither takes precedence over the
	// other.
	ErrKeyConflict = errors.New("the chain has two conflicting lists of processor keys, because a key leaked or a " +
		"recovery lost a rotation; rotate the processor key with the root key")
)

// Key is an Ed25519 public key. Its text form is 64 hex digits.
type Key [ed25519.PublicKeySize]byte

// KeyOf returns the public key that corresponds to a private key.
func KeyOf(key ed25519.PrivateKey) Key { return Key(key[ed25519.SeedSize:]) }

// String returns the key as 64 lower-case hex digits.
func (k Key) String() string { return hex.EncodeToString(k[:]) }

// MarshalText encodes the key as 64 lower-case hex digits.
func (k Key) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, k[:]), nil }

// UnmarshalText decodes 64 hex digits. It returns [ErrBadHex] for anything else.
func (k *Key) UnmarshalText(text []byte) error { return (*Hash)(k).UnmarshalText(text) }

// KeySignature is a signature together with the signer's public key.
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

// Grant authorizes a key to become the processor key. It does not specify a height, so it can be signed offline with
// the root keys.
type Grant struct {
	PublicKey Key `json:"public_key"`
	// Serial orders the grants signed by the root keys: each must have a higher serial than the previous grant. A
	// grant signed by the current processor key repeats the current serial, which is initially 0.
	Serial uint64 `json:"serial"`
	// Signatures contains the signatures of a quorum of the root keys, or a single signature by the current processor
	// key.
	Signatures []KeySignature `json:"signatures"`
}

// SignedBytes returns the message that the grant's signatures cover. genesis is the hash of the chain's block 0.
func (g *Grant) SignedBytes(genesis Hash) []byte {
	return binary.BigEndian.AppendUint64(slices.Concat([]byte(grantDomain), genesis[:], g.PublicKey[:]), g.Serial)
}

// Sign signs the grant with key and adds the signature. genesis is the hash of the chain's block 0.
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

// add adds a signature, replacing any earlier signature by the same key, because a grant may list each key only once.
func (g *Grant) add(s KeySignature) {
	sameKey := func(x KeySignature) bool { return x.PublicKey == s.PublicKey }
	g.Signatures = append(slices.DeleteFunc(slices.Clone(g.Signatures), sameKey), s)
}

// Rotation records a change of the processor key: a grant for the new key, and the height at which it takes effect.
type Rotation struct {
	Grant
	// From is the height of the block that contains the rotation. The new key signs that block and all later blocks.
	From Height `json:"from"`
	// FoundedTerm identifies the cluster that made the rotation, by the term in which disaster recovery formed that
	// cluster. It is 0 for the chain's original cluster.
	FoundedTerm uint64 `json:"founded"`
	// Acceptance is the new key's signature over all other fields and the previous rotation. It prevents the holder of
	// an older key from changing the height or rewriting earlier rotations.
	Acceptance Signature `json:"acceptance"`
}

// Encode returns the binary encoding of the rotation, as described in the package documentation.
func (r *Rotation) Encode() []byte {
	buf := append([]byte{rotationLayout}, r.PublicKey[:]...)
	for _, n := range []uint64{r.Serial, uint64(r.From), r.FoundedTerm} {
		buf = binary.BigEndian.AppendUint64(buf, n)
	}
	return append(appendKeySignatures(buf, r.Signatures), r.Acceptance[:]...)
}

// DecodeRotations decodes a sequence of encoded rotations, without verifying their signatures. It returns
// [ErrMalformed] or [ErrTooLarge] for invalid input.
func DecodeRotations(data []byte) (list []Rotation, err error) {
	for r := (reader{buf: data}); len(r.buf) > 0; {
		if len(list) == MaxRotations {
			return nil, fmt.Errorf("decode rotations: %w", ErrTooLarge)
		}
		if v := r.u8(); v != rotationLayout {
			return nil, fmt.Errorf("decode rotation: unsupported version %d: %w", v, ErrMalformed)
		}
		var x Rotation
		x.PublicKey = Key(r.hash())
		x.Serial = r.u64()
		x.From = Height(r.u64())
		x.FoundedTerm = r.u64()
		x.Signatures = r.keySignatures(MaxRootKeys)
		copy(x.Acceptance[:], r.take(SignatureBytes))
		if r.err != nil {
			return nil, fmt.Errorf("decode rotation: %w", r.err)
		}
		list = append(list, x)
	}
	return list, nil
}

// Root is a chain's set of root keys. A grant by the root keys requires Quorum of their signatures. The set may be
// empty.
type Root struct {
	Quorum     int   `json:"quorum"`
	PublicKeys []Key `json:"public_keys"`
}

// Signers is the history of the processor keys that sign a chain's blocks (internals/keys.md K1). First and Root come
// from the genesis file. [Signers.Rotations] must only be added through [Signers.Append] and [Signers.Merge], which
// verify them. A Signers value is immutable.
type Signers struct {
	First     Key
	Root      Root
	Rotations []Rotation
}

// At returns the processor key that signs the block at height h.
func (s Signers) At(h Height) Key {
	s.Rotations = s.Rotations[:sort.Search(len(s.Rotations), func(i int) bool { return s.Rotations[i].From > h })]
	return s.Latest().PublicKey
}

// Verify reports whether sig is a valid signature of the block hash by the processor key for height h.
func (s Signers) Verify(h Height, hash Hash, sig Signature) bool {
	key := s.At(h)
	return IsSafeKey(key) && VerifySignature(key[:], hash, sig)
}

// Latest returns the latest rotation. If the key has never been rotated, it returns a Rotation in which only PublicKey
// is set, to s.First.
func (s Signers) Latest() Rotation {
	if n := len(s.Rotations); n > 0 {
		return s.Rotations[n-1]
	}
	return Rotation{Grant: Grant{PublicKey: s.First}}
}

// Find returns the rotation that introduced key, or false if key has never been a processor key. For s.First it
// returns a Rotation in which only PublicKey is set.
func (s Signers) Find(key Key) (Rotation, bool) {
	if i := slices.IndexFunc(s.Rotations, func(r Rotation) bool { return r.PublicKey == key }); i >= 0 {
		return s.Rotations[i], true
	}
	return Rotation{Grant: Grant{PublicKey: key}}, key == s.First
}

// CheckGrant checks that g is a valid grant for the next rotation (internals/keys.md K2). If it is not, the error wraps
// [ErrBadRotation] and gives the reason.
func (s Signers) CheckGrant(genesis Hash, g *Grant) error {
	latest := s.Latest()
	by, who := s.Root, "root key"
	if g.Serial == latest.Serial {
		by, who = Root{1, []Key{latest.PublicKey}}, "current processor key"
	}
	_, used := s.Find(g.PublicKey)
	byRoot := len(g.Signatures) > 0 && slices.Contains(s.Root.PublicKeys, g.Signatures[0].PublicKey)
	switch {
	case len(s.Rotations) >= MaxRotations:
		return badRotation("the chain has reached the limit of %d rotations", MaxRotations)
	case len(s.Rotations) >= MaxRotations-reservedRotations && g.Serial == latest.Serial:
		return badRotation("after %d rotations, only the root key can grant another rotation",
			MaxRotations-reservedRotations)
	case used || !IsSafeKey(g.PublicKey) || slices.Contains(s.Root.PublicKeys, g.PublicKey):
		return badRotation("key %s is already used or is unsafe", g.PublicKey)
	case g.Serial < latest.Serial || g.Serial == latest.Serial && g.Serial > 0 && byRoot:
		return badRotation("the grant is outdated: the root key has since granted another key")
	case g.Serial-latest.Serial > maxSerialStep:
		return badRotation("serial %d is more than 2^40 above the current serial", g.Serial)
	case by.Quorum == 0:
		return badRotation("the genesis file has no root key")
	}
	var seen []Key
	for _, x := range g.Signatures {
		if !slices.Contains(by.PublicKeys, x.PublicKey) {
			return badRotation("%s is not a %s of this chain", x.PublicKey, who)
		}
		if slices.Contains(seen, x.PublicKey) || !verify(x.PublicKey[:], g.SignedBytes(genesis), x.Signature[:]) {
			return badRotation("signature by %s is a duplicate, or is invalid for this grant and chain", x.PublicKey)
		}
		seen = append(seen, x.PublicKey)
	}
	if len(seen) < by.Quorum {
		return badRotation("the grant has %d of %d required signatures by a %s", len(seen), by.Quorum, who)
	}
	return nil
}

func badRotation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrBadRotation, fmt.Sprintf(format, args...))
}

// acceptanceBytes returns the message that the new key must sign to accept r as the next rotation.
func (s Signers) acceptanceBytes(genesis Hash, r Rotation) []byte {
	latest := s.Latest()
	previous := sha256.Sum256(latest.Encode())
	own := r.Encode()
	return slices.Concat([]byte(acceptDomain), genesis[:], previous[:], own[:len(own)-SignatureBytes])
}

// Accept returns r with its [Rotation.Acceptance] signed by key, the new processor key, so that r can be appended to s.
func (s Signers) Accept(genesis Hash, r Rotation, key ed25519.PrivateKey) Rotation {
	r.Acceptance = Signature(sign(key, s.acceptanceBytes(genesis, r)))
	return r
}

// Append verifies r and returns a copy of s with r appended. If r is invalid, it returns s and [ErrBadRotation].
func (s Signers) Append(genesis Hash, r Rotation) (Signers, error) {
	if err := s.CheckGrant(genesis, &r.Grant); err != nil {
		return s, err
	}
	if latest := s.Latest(); r.From <= latest.From {
		return s, badRotation("rotation height %d is not above the previous rotation's height %d", r.From, latest.From)
	}
	if !verify(r.PublicKey[:], s.acceptanceBytes(genesis, r), r.Acceptance[:]) {
		return s, badRotation("the acceptance signature of new key %s is invalid for this height and key list",
			r.PublicKey)
	}
	s.Rotations = append(slices.Clip(s.Rotations), r)
	return s, nil
}

// Merge verifies a list of rotations from an untrusted source, and returns whichever is newer, that list or s
// (internals/keys.md K3). If one list extends the other, the longer list wins. If they diverge, the list with the later
// root-key grant wins. On [ErrBadRotation] or [ErrKeyConflict], Merge returns s.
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
	switch own, theirs := s.Latest().Serial, other.Latest().Serial; {
	case common == len(s.Rotations) || theirs > own:
		return other, nil
	case theirs < own:
		return s, nil
	}
	return s, fmt.Errorf("%w (%s and %s)", ErrKeyConflict, s.Rotations[common].PublicKey, rotations[common].PublicKey)
}
