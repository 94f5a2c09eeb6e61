package merkle

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
)

// Diff must find the same keys as a naive comparison of all entries.
func TestDiff(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		content := [2]map[string]string{{}, {}}
		for range rng.IntN(40) {
			key := fmt.Sprintf("%.*s", 1+rng.IntN(4), fmt.Sprintf("%04d", rng.IntN(3000)))
			value := string(randomValue(rng))
			content[0][key] = value
			switch rng.IntN(4) {
			case 0:
				content[1][key] = "other"
			case 1:
			default:
				content[1][key] = value
			}
		}
		var m [2]*Map
		for i := range m {
			var changes []Change
			for k, v := range content[i] {
				changes = append(changes, Change{Key: []byte(k), Value: []byte(v)})
			}
			var err error
			if m[i], err = Empty(nil).Update(changes); err != nil {
				t.Fatal(err)
			}
		}
		got := map[string]bool{}
		if err := Diff(m[0], m[1], func(key, a, b []byte) bool {
			for i, v := range [][]byte{a, b} {
				if want, ok := content[i][string(key)]; ok != (v != nil) || !bytes.Equal([]byte(want), v) {
					t.Errorf("seed %d: map %d has %q at %s, Diff returns %q", seed, i, want, key, v)
				}
			}
			got[string(key)] = true
			return true
		}); err != nil {
			t.Fatal(err)
		}
		want := map[string]bool{}
		for i := range content {
			for k, v := range content[i] {
				if other, ok := content[1-i][k]; !ok || other != v {
					want[k] = true
				}
			}
		}
		if !maps.Equal(got, want) {
			t.Fatalf("seed %d: %v, want %v", seed, got, want)
		}
	}
}
