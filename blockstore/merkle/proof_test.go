package merkle

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

// proofMap returns a map whose keys are prefixes of one another. Half of the map is stored, and the rest is in memory.
func proofMap(tb testing.TB, n int) (*Map, *rand.Rand) {
	tb.Helper()
	rng := rand.New(rand.NewPCG(5, 5))
	store := newMemStore()
	m := Empty(store, WithCacheBytes(0))
	for i := range n {
		m = mustUpdate(tb, m, Change{Key: randomKey(rng), Value: randomValue(rng)})
		if i == n/2 {
			m = store.checkpoint(tb, m)
		}
	}
	return m, rng
}

func TestProof(t *testing.T) {
	m, rng := proofMap(t, 100)
	present := 0
	for range 500 {
		key := randomKey(rng)
		want, wantOK, err := m.Get(key)
		if err != nil {
			t.Fatal(err)
		}
		proof, err := m.Prove(key)
		if err != nil {
			t.Fatal(err)
		}
		got, ok, err := VerifyProof(m.Root(), key, proof)
		if err != nil || ok != wantOK || !bytes.Equal(got, want) {
			t.Fatalf("proof for %x says %x %v %v, want %x %v", key, got, ok, err, want, wantOK)
		}
		if ok {
			present++
		}
		if n := len(proof); n > 2*len(key)+1 {
			t.Fatalf("%d nodes for a key of %d bytes", n, len(key))
		}
		other := Hash{1}
		for name, bad := range map[string]struct {
			root  Hash
			proof [][]byte
		}{
			"another root":    {other, proof},
			"the last is cut": {m.Root(), proof[:len(proof)-1]},
			"one is repeated": {m.Root(), append(slices.Clone(proof), proof[len(proof)-1])},
			"the first is in": {m.Root(), append(slices.Clone(proof), proof[0])},
			"empty state":     {EmptyRoot(), proof},
			"longer than any": {m.Root(), slices.Repeat(proof, maxProofNodes)},
		} {
			if v, ok, err := VerifyProof(bad.root, key, bad.proof); !errors.Is(err, ErrBadProof) {
				t.Fatalf("%s: %x %v %v", name, v, ok, err)
			}
		}
	}
	if present < 50 || present > 450 {
		t.Errorf("%d of 500 keys were there", present)
	}
}

func TestProofOfEmptyMap(t *testing.T) {
	m := Empty(nil)
	proof, err := m.Prove([]byte("k"))
	if err != nil || len(proof) != 0 {
		t.Fatal(proof, err)
	}
	if _, ok, err := VerifyProof(m.Root(), []byte("k"), proof); ok || err != nil {
		t.Fatal(ok, err)
	}
	if _, _, err := VerifyProof(Hash{}, []byte("k"), nil); !errors.Is(err, ErrBadProof) {
		t.Fatal(err)
	}
	for _, key := range [][]byte{nil, make([]byte, MaxKeyBytes+1)} {
		if _, err := m.Prove(key); !errors.Is(err, errKeySize) {
			t.Error(err)
		}
		if _, _, err := VerifyProof(m.Root(), key, nil); !errors.Is(err, errKeySize) {
			t.Error(err)
		}
	}
}

// A proof with a value at an impossible position must be rejected, even if an attacker chose the root.
func TestProofOfMisplacedNode(t *testing.T) {
	enc := encoded(&nodeBuilder{path: pathOf(1), hasValue: true})
	if _, _, err := VerifyProof(HashNode(enc), []byte{0x12}, [][]byte{enc}); !errors.Is(err, ErrBadProof) {
		t.Fatal(err)
	}
}

// Whatever its input, VerifyProof must never accept a false claim about a key.
func FuzzVerifyProof(f *testing.F) {
	m, rng := proofMap(f, 60)
	for range 20 {
		key := randomKey(rng)
		proof, err := m.Prove(key)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(key, bytes.Join(proof, nil), len(proof[0]), len(proof))
		f.Add(randomKey(rng), bytes.Join(proof, nil), len(proof[0]), len(proof))
	}
	f.Fuzz(func(t *testing.T, key, all []byte, first, count int) {
		if count < 0 || count > 50 {
			return
		}
		// The input is one node, then as many nodes as the rest decodes to.
		var proof [][]byte
		for range count {
			var rec encodedNode
			if rec.parse(all) != nil {
				if first >= 0 && first <= len(all) {
					proof = append(proof, all[:first])
				}
				break
			}
			proof = append(proof, all[:rec.idsOffset()])
			all = all[rec.idsOffset():]
		}
		value, ok, err := VerifyProof(m.Root(), key, proof)
		if err != nil {
			if !errors.Is(err, ErrBadProof) && !errors.Is(err, errKeySize) {
				t.Fatalf("unnamed error %v", err)
			}
			return
		}
		if want, wantOK, err := m.Get(key); err != nil || ok != wantOK || !bytes.Equal(value, want) {
			t.Fatalf("proved %x = %x %v, it is %x %v, %v", key, value, ok, want, wantOK, err)
		}
	})
}

// encoded returns the encoding of the node that d describes.
func encoded(d *nodeBuilder) []byte {
	buf, size := d.encode(nil)
	return buf[:size]
}

// reencode encodes a decoded node again from its fields.
func reencode(r encodedNode) []byte {
	var d nodeBuilder
	d.initFrom(&node{encodedNode: r})
	return encoded(&d)
}

func FuzzDecodeNode(f *testing.F) {
	m, _ := proofMap(f, 40)
	if _, err := m.Freeze().Save(m.tree.store.(*memStore).next, func(id NodeID, rec []byte) error {
		f.Add(rec, uint64(id))
		return nil
	}); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{layoutVersion, 0xff, 0xff, 0xff, 0xff, 0x0f}, uint64(1))
	f.Add([]byte{layoutVersion, 0x80, 0, 1, 0, 0, 0}, uint64(1))
	f.Fuzz(func(t *testing.T, rec []byte, id uint64) {
		if r, err := decodeNode(rec); err == nil {
			if !bytes.Equal(reencode(r), rec) {
				t.Fatal("accepted bytes have a second form")
			}
		} else if !errors.Is(err, errMalformedNode) {
			t.Fatalf("unnamed error %v", err)
		}
		r, hashed, err := decodeStored(rec, NodeID(id))
		if err != nil {
			if !errors.Is(err, errMalformedNode) {
				t.Fatalf("unnamed error %v", err)
			}
			return
		}
		n := node{encodedNode: r}
		if !bytes.Equal(n.appendStored(nil, NodeID(id)), rec) || !bytes.Equal(reencode(r), rec[:hashed]) {
			t.Fatal("accepted bytes have a second form")
		}
	})
}

func TestSharedPrefix(t *testing.T) {
	m, rng := proofMap(t, 30)
	for range 500 {
		key, want := randomKey(rng), 0
		rangeErr := m.Range(nil, nil, func(stored, _ []byte) bool {
			for want < len(key) && bytes.HasPrefix(stored, key[:want+1]) {
				want++
			}
			return true
		})
		proof, err := m.Prove(key)
		if got := SharedPrefix(key, proof); got != want || err != nil || rangeErr != nil {
			t.Fatalf("key %x: got %d, want %d (%v, %v)", key, got, want, err, rangeErr)
		}
	}
}
