package merkle

import "testing"

// A tally detects every flipped bit, including those in child ids, which no hash covers.
func TestTallyDetectsEveryFlippedBit(t *testing.T) {
	var changes []Change
	for _, key := range []string{"a", "ab", "ac", "b", "c", "z"} {
		changes = append(changes, Change{Key: []byte(key), Value: []byte("same")})
	}
	for _, key := range []string{"ad", "d", "e"} { // too large to be inline
		changes = append(changes, Change{Key: []byte(key), Value: make([]byte, maxInlineBytes)})
	}
	m, err := Empty(nil).Update(changes)
	if err != nil {
		t.Fatal(err)
	}
	nodes := map[NodeID][]byte{}
	saved, err := m.Save(1, func(id NodeID, rec []byte) error {
		nodes[id] = rec
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	balanced := func() bool {
		tally := NewTally(m.Root(), saved.Root)
		for id, rec := range nodes {
			if tally.Add(id, rec) != nil {
				return false
			}
		}
		return tally.Balanced()
	}
	if !balanced() {
		t.Fatal("the intact map is unbalanced")
	}
	for id, rec := range nodes {
		for bit := range 8 * len(rec) {
			rec[bit/8] ^= 1 << (bit % 8)
			if balanced() {
				t.Errorf("bit %d of node %d is not checked", bit, id)
			}
			rec[bit/8] ^= 1 << (bit % 8)
		}
	}
}
