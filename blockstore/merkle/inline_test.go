package merkle

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
)

// referenceRoot computes a root hash as doc.go specifies, without this package's encoder.
func referenceRoot(entries map[string]string) Hash {
	if len(entries) == 0 {
		return EmptyRoot()
	}
	byDigits := map[string]string{}
	for key, value := range entries {
		byDigits[hex.EncodeToString([]byte(key))] = value
	}
	return HashNode(referenceTree(byDigits).encode())
}

// referenceTree returns the top node for entries whose keys have one hex digit per nibble.
func referenceTree(entries map[string]string) rawNode {
	keys := slices.Sorted(maps.Keys(entries))
	n := rawNode{path: keys[0], hashed: map[int]Hash{}, inline: map[int][]byte{}}
	for !strings.HasPrefix(keys[len(keys)-1], n.path) {
		n.path = n.path[:len(n.path)-1]
	}
	if value, ok := entries[n.path]; ok {
		n.value = append([]byte{}, value...)
	}
	for nibble, digit := range "0123456789abcdef" {
		below, prefix := map[string]string{}, n.path+string(digit)
		for _, key := range keys {
			if rest, ok := strings.CutPrefix(key, prefix); ok {
				below[rest] = entries[key]
			}
		}
		if len(below) == 0 {
			continue
		}
		child := referenceTree(below)
		if enc := child.encode(); len(enc) <= maxInlineBytes && len(child.hashed) == 0 {
			n.inline[nibble] = enc
		} else {
			n.hashed[nibble] = HashNode(enc)
		}
	}
	return n
}

// rawNode describes a node, which need not be valid.
type rawNode struct {
	path   string // one hex digit per nibble
	value  []byte // nil if there is none
	hashed map[int]Hash
	inline map[int][]byte
}

func (n rawNode) encode() []byte {
	path, _ := hex.DecodeString(n.path + strings.Repeat("0", len(n.path)%2))
	var flags byte
	var hashedBits, inlineBits uint16
	var value, hashes, lengths, children, inline []byte
	if n.value != nil {
		flags |= 1
		value = append(binary.AppendUvarint(nil, uint64(len(n.value))), n.value...)
	}
	for nibble := range 16 {
		if hash, ok := n.hashed[nibble]; ok {
			hashedBits |= 1 << nibble
			hashes = append(hashes, hash[:]...)
		}
		if enc, ok := n.inline[nibble]; ok {
			inlineBits |= 1 << nibble
			lengths = append(lengths, byte(len(enc)))
			children = append(children, enc...)
		}
	}
	if inlineBits != 0 {
		flags |= 2
		inline = slices.Concat(binary.BigEndian.AppendUint16(nil, inlineBits), lengths, children)
	}
	return slices.Concat(binary.AppendUvarint([]byte{2}, uint64(len(n.path))), path, []byte{flags}, value,
		binary.BigEndian.AppendUint16(nil, hashedBits), hashes, inline)
}

// leaf returns the encoding of a node without children.
func leaf(path, value string) []byte { return rawNode{path: path, value: []byte(value)}.encode() }

// rootWith returns a root that contains the key 0x10, and the given inline child for nibble 2.
func rootWith(child []byte) []byte {
	return rawNode{inline: map[int][]byte{1: leaf("0", "valid"), 2: child}}.encode()
}

func malformedChildren() map[string][]byte {
	valid := leaf("0", "v")
	return map[string][]byte{
		"empty":            {},
		"truncated":        valid[:len(valid)-1],
		"trailing byte":    append(slices.Clone(valid), 0),
		"old layout":       append([]byte{1}, valid[1:]...),
		"too large":        leaf("0", strings.Repeat("v", maxInlineBytes-len(leaf("0", ""))+1)),
		"half a byte":      leaf("00", "v"),
		"no entries":       rawNode{path: "0"}.encode(),
		"only child":       rawNode{inline: map[int][]byte{0: leaf("", "v")}}.encode(),
		"contains a hash":  rawNode{path: "0", value: []byte{}, hashed: map[int]Hash{0: {}}}.encode(),
		"malformed inside": rawNode{inline: map[int][]byte{0: leaf("", "v"), 1: leaf("0", "v")}}.encode(),
	}
}

// Every decoder must reject a malformed inline child, even if the hash matches and the child is not on the key's path.
func TestMalformedInlineChildren(t *testing.T) {
	valid := rootWith(leaf("0", "v"))
	roots := map[string][]byte{
		"valid":             valid,
		"hashed and inline": rawNode{hashed: map[int]Hash{1: {}, 2: {}}, inline: map[int][]byte{1: leaf("0", "v")}}.encode(),
		"empty bitmap":      {layoutVersion, 2, 0x10, flagValue | flagInline, 0, 0, 0, 0, 0},
		"key too long": rawNode{
			path: strings.Repeat("0", maxNibbles-2), value: []byte{}, inline: map[int][]byte{0: leaf("000", "v")},
		}.encode(),
	}
	for name, child := range malformedChildren() {
		roots[name] = rootWith(child)
	}
	for size := range valid {
		roots["truncated to "+hex.EncodeToString(valid[:size])] = valid[:size]
	}
	for name, enc := range roots {
		want := errMalformedNode
		if name == "valid" {
			want = nil
		}
		store := newMemStore()
		store.nodes[1] = enc
		_, errLoad := Load(store, HashNode(enc), 1)
		_, errSync := ReadNode(enc, 0)
		_, _, errProof := VerifyProof(HashNode(enc), []byte{0x10}, [][]byte{enc})
		if !errors.Is(errLoad, want) || !errors.Is(errSync, want) || !errors.Is(errProof, want) {
			t.Errorf("%s: Load: %v; ReadNode: %v; VerifyProof: %v", name, errLoad, errSync, errProof)
		}
	}
}

func TestSmallNodeMustBeInline(t *testing.T) {
	small := leaf("0", "v")
	root := rawNode{hashed: map[int]Hash{1: HashNode(small), 2: HashNode(small)}}.encode()
	if _, _, err := VerifyProof(HashNode(root), []byte{0x10}, [][]byte{root, small}); !errors.Is(err, ErrBadProof) {
		t.Errorf("VerifyProof: %v", err)
	}
	if _, err := ReadNode(small, 1); !errors.Is(err, errMalformedNode) {
		t.Errorf("ReadNode: %v", err)
	}
}

// If a node with an arbitrary inline child is accepted, it must be the only encoding of its entries.
func FuzzInlineChild(f *testing.F) {
	f.Add(leaf("0", "v"))
	f.Add(referenceTree(map[string]string{"0": "", "012": "a", "013": "b", "f": "c"}).encode())
	for _, child := range malformedChildren() {
		f.Add(child)
	}
	f.Fuzz(func(t *testing.T, child []byte) {
		enc, store := rootWith(child), newMemStore()
		store.nodes[1] = enc
		m, err := Load(store, HashNode(enc), 1)
		if err != nil {
			if !errors.Is(err, errMalformedNode) {
				t.Fatalf("unnamed error %v", err)
			}
			return
		}
		entries := map[string]string{}
		err = m.Range(nil, nil, func(key, value []byte) bool {
			entries[string(key)] = string(value)
			if proven, ok, err := VerifyProof(m.Root(), key, [][]byte{enc}); !ok || !bytes.Equal(proven, value) {
				t.Errorf("key %x has the value %x, but its proof gives %x, %v", key, value, proven, err)
			}
			return true
		})
		if err != nil || referenceRoot(entries) != m.Root() {
			t.Fatalf("accepted a second encoding of %q: %v", entries, err)
		}
	})
}

// Peers reject a node above MaxNodeBytes, so the largest possible node must fit.
func TestLargestNode(t *testing.T) {
	key := make([]byte, MaxKeyBytes-1)
	changes := []Change{{Key: key, Value: make([]byte, MaxValueBytes)}}
	for nibble := range byte(16) {
		changes = append(changes, Change{
			Key: append(slices.Clone(key), nibble<<4), Value: make([]byte, maxInlineBytes-len(leaf("0", ""))),
		})
	}
	enc, err := mustUpdate(t, Empty(nil), changes...).NodeAt(nil)
	if want := MaxNodeBytes - 1; err != nil || len(enc) != want { // the children need the last byte of the key
		t.Fatalf("the node has %d bytes, want %d: %v", len(enc), want, err)
	}
}
