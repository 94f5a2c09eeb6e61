package block

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// numbered returns test key n. Key 1 is the first processor key, and keys 101 to 103 are the root keys.
func numbered(n byte) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, 32)) }

var (
	someGenesis  = Hash{7}
	firstSigners = Signers{
		First: KeyOf(numbered(1)),
		Root:  Root{2, []Key{KeyOf(numbered(101)), KeyOf(numbered(102)), KeyOf(numbered(103))}},
	}
)

// rotation returns the next rotation of s, with a grant signed by the keys numbered in by.
func rotation(s Signers, to byte, from Height, serial uint64, by ...byte) Rotation {
	r := Rotation{Grant: Grant{PublicKey: KeyOf(numbered(to)), Serial: serial}, From: from}
	for _, n := range by {
		r.Sign(someGenesis, numbered(n))
	}
	return s.Accept(someGenesis, r, numbered(to))
}

func rotated(tb testing.TB, s Signers, to byte, from Height, serial uint64, by ...byte) Signers {
	tb.Helper()
	s, err := s.Append(someGenesis, rotation(s, to, from, serial, by...))
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

func TestKeyOfEachHeight(t *testing.T) {
	s := rotated(t, rotated(t, firstSigners, 2, 10, 0, 1), 3, 11, 5, 101, 103)
	for h, want := range map[Height]byte{1: 1, 9: 1, 10: 2, 11: 3, 1 << 60: 3} {
		for n := range byte(4) {
			if got := s.Verify(h, Hash{1}, Sign(numbered(n), Hash{1})); got != (n == want) {
				t.Errorf("height %d, key %d: %t", h, n, got)
			}
		}
	}
	if (Signers{}).Verify(1, Hash{1}, Signature{1}) { // this signature is valid for an all-zero key
		t.Error("an empty list verifies a signature")
	}
}

func TestBadRotations(t *testing.T) {
	s := rotated(t, firstSigners, 2, 10, 5, 101, 102)
	good := rotation(s, 3, 20, 5, 2)
	changed := func(edit func(r *Rotation)) Rotation {
		r := good
		edit(&r)
		return r
	}
	twice := rotation(s, 3, 20, 6, 101)
	twice.Signatures = append(twice.Signatures, twice.Signatures[0])
	for name, r := range map[string]Rotation{
		"by a replaced key":          rotation(s, 3, 20, 5, 1),
		"by nobody":                  rotation(s, 3, 20, 5),
		"by too few root keys":       rotation(s, 3, 20, 6, 101),
		"by one root key twice":      s.Accept(someGenesis, twice, numbered(3)),
		"a serial by the processor":  rotation(s, 3, 20, 6, 2),
		"an old grant of the root":   rotation(s, 3, 20, 4, 101, 102),
		"the last serial":            rotation(s, 3, 20, math.MaxUint64, 101, 102),
		"back to an earlier key":     rotation(s, 1, 20, 5, 2),
		"to a root key":              rotation(s, 101, 20, 5, 2),
		"at the same height":         rotation(s, 3, 10, 5, 2),
		"moved to another height":    changed(func(r *Rotation) { r.From++ }),
		"of another cluster":         changed(func(r *Rotation) { r.FoundedTerm++ }),
		"accepted after another one": rotation(rotated(t, firstSigners, 2, 9, 5, 101, 102), 3, 20, 5, 2),
	} {
		if got, err := s.Append(someGenesis, r); !errors.Is(err, ErrBadRotation) || len(got.Rotations) != 1 {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := s.Append(Hash{8}, good); !errors.Is(err, ErrBadRotation) {
		t.Errorf("of another chain: %v", err)
	}
	if _, err := (Signers{First: s.First}).Append(someGenesis, rotation(firstSigners, 2, 1, 1)); err == nil {
		t.Error("a chain without root keys takes a grant of nobody")
	}
	if _, err := s.Append(someGenesis, good); err != nil {
		t.Error(err)
	}
}

func TestAttackerCannotExhaustRotations(t *testing.T) {
	s := rotated(t, firstSigners, 66, 1, 0, 1)
	s.Rotations = slices.Repeat(s.Rotations, MaxRotations-reservedRotations)
	if _, err := s.Append(someGenesis, rotation(s, 67, 2, 0, 66)); !errors.Is(err, ErrBadRotation) {
		t.Errorf("by the thief: %v", err)
	}
	rotated(t, s, 2, 2, 1, 101, 102)
}

func TestMergeKeepsTheNewerList(t *testing.T) {
	planned := rotated(t, firstSigners, 2, 10, 0, 1)
	stolen := rotated(t, rotated(t, planned, 66, 11, 0, 2), 67, 500, 0, 66)
	longer := rotated(t, planned, 3, 20, 0, 2)
	byRoot := rotated(t, planned, 4, 30, 9, 101, 102)
	// The attacker has seen the root-key grant, which is public, and tries to insert its own key before it.
	spliced := stolen
	spliced.Rotations = []Rotation{stolen.Rotations[0], stolen.Rotations[1], byRoot.Latest()}
	for _, c := range []struct {
		name            string
		own, seen, want Signers
		err             error
	}{
		{"first rotation", firstSigners, planned, planned, nil},
		{"longer", planned, longer, longer, nil},
		{"shorter", longer, planned, longer, nil},
		{"the root after the thief", stolen, byRoot, byRoot, nil},
		{"the thief after the root", byRoot, stolen, byRoot, nil},
		{"two heirs", longer, stolen, longer, ErrKeyConflict},
		{"spliced", firstSigners, spliced, firstSigners, ErrBadRotation},
	} {
		got, err := c.own.Merge(someGenesis, c.seen.Rotations)
		if !errors.Is(err, c.err) || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: ends with %s, %v", c.name, got.Latest().PublicKey, err)
		}
	}
}

func TestGoldenKeys(t *testing.T) {
	r := rotated(t, rotated(t, firstSigners, 2, 10, 0, 1), 3, 11, 5, 101, 103).Latest()
	tx := SignTx(numbered(1), []byte("{}"))
	tx.Signatures = r.Signatures
	b := New(Header{ChainID: "test"}, []*Tx{tx, SignTx(numbered(2), []byte("[]"))})
	if got := fmt.Sprintf("%x %x", sha256.Sum256(r.Encode()), sha256.Sum256(b.Encode())); got != goldenKeys {
		t.Errorf("the bytes have changed: %s", got)
	}
	back, err := Decode(b.Encode())
	if err != nil || back.Hash() != b.Hash() || !reflect.DeepEqual(back.Txs[0].Signatures, tx.Signatures) {
		t.Errorf("decoded %+v, %v", back, err)
	}
	if fewer := (&Tx{Payload: tx.Payload, Signature: tx.Signature, Signatures: r.Signatures[:1]}); fewer.Hash() !=
		tx.Hash() || TxRoot([]*Tx{fewer}) == TxRoot([]*Tx{tx}) {
		t.Error("the list of signatures must change the root, and not the hash")
	}
}

const goldenKeys = "65f8a61b0ee4af6c90c08d8ee89258c9060d56a23c5304080162e2e5b925b5ec " +
	"23ecec84375776e584ccffe82027bc6ea7f73e0a9c59c77f50acba8a59cb133a"

func FuzzDecodeRotations(f *testing.F) {
	r := rotation(firstSigners, 2, 10, 3, 101, 102)
	f.Add(r.Encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		list, err := DecodeRotations(data)
		if err != nil {
			return
		}
		var again []byte
		for _, r := range list {
			again = append(again, r.Encode()...)
		}
		if !bytes.Equal(again, data) {
			t.Errorf("encoded again: %x", again)
		}
		_, _ = firstSigners.Merge(someGenesis, list) // must not panic
	})
}

func TestCheckGrant(t *testing.T) {
	s := rotated(t, firstSigners, 2, 10, 5, 101, 102)
	unsafe := Grant{Serial: 5}
	unsafe.Sign(someGenesis, numbered(2))
	forged := rotation(s, 3, 20, 5, 2).Grant
	if err := s.CheckGrant(someGenesis, &forged); err != nil {
		t.Fatal(err)
	}
	forged.PublicKey = KeyOf(numbered(66))
	for name, c := range map[string]struct {
		grant Grant
		want  string
	}{
		"unsafe key":             {unsafe, "unsafe"},
		"signed for another key": {forged, "invalid for this grant"},
		"current key":            {rotation(s, 2, 20, 5, 2).Grant, "already used"},
		"lower serial":           {rotation(s, 3, 20, 4, 101, 102).Grant, "outdated"},
		"same serial":            {rotation(s, 3, 20, 5, 101, 102).Grant, "outdated"},
	} {
		if err := s.CheckGrant(someGenesis, &c.grant); !errors.Is(err, ErrBadRotation) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

func TestAddSignature(t *testing.T) {
	g, root := Grant{PublicKey: KeyOf(numbered(2)), Serial: 1}, numbered(101)
	signature := ed25519.Sign(root, g.SignedBytes(someGenesis))
	if g.AddSignature(Hash{8}, KeyOf(root), signature) || len(g.Signatures) != 0 {
		t.Error("a signature for another chain was added")
	}
	for range 2 {
		if !g.AddSignature(someGenesis, KeyOf(root), signature) || len(g.Signatures) != 1 {
			t.Errorf("the grant has %d signatures after a valid signature was added, want 1", len(g.Signatures))
		}
	}
}
