package merkle

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

// A witness repeats the reads that made it, and needs each of its nodes for that.
func TestWitness(t *testing.T) {
	var changes []Change
	for i := range 2000 {
		changes = append(changes, Change{Key: fmt.Appendf(nil, "key %04d", i), Value: fmt.Append(nil, i)})
	}
	whole, err := Empty(nil).Update(changes)
	if err != nil {
		t.Fatal(err)
	}
	read := func(w *Witness) (text string, err error) {
		m, err := Load(w, whole.Root(), WitnessRoot)
		if err != nil {
			return "", err
		}
		for _, key := range []string{"key 0007", "key 1999 and more"} {
			value, ok, err := m.Get([]byte(key))
			if err != nil {
				return "", err
			}
			text += fmt.Sprintf("%s %t, ", value, ok)
		}
		err = m.Range([]byte("key 0498"), []byte("key 0502"), func(_, value []byte) bool {
			text += string(value) + " "
			return true
		})
		return text, err
	}
	const want = "7 true,  false, 498 499 500 501 "
	recorded := Record(whole, 1<<20)
	if got, err := read(recorded); got != want || err != nil {
		t.Fatalf("%q, %v", got, err)
	}
	nodes := recorded.Nodes()
	if got, err := read(NewWitness(whole.Root(), nodes)); got != want || err != nil || len(nodes) > 50 {
		t.Fatalf("%q from %d nodes, %v", got, len(nodes), err)
	}
	for i := range nodes {
		forged := slices.Clone(nodes)
		forged[i] = append(slices.Clone(nodes[i]), 1)
		if _, err := read(NewWitness(whole.Root(), forged)); !errors.Is(err, ErrNotInWitness) {
			t.Errorf("with another node %d: %v", i, err)
		}
	}
	if _, err := read(Record(whole, 100)); !errors.Is(err, ErrWitnessSize) {
		t.Errorf("above the limit: %v", err)
	}
}
