package chain

import (
	"encoding/json"
	"reflect"
	"testing"
)

func TestTypeCompatibility(t *testing.T) {
	type tree struct{ Children []*tree }
	type otherTree struct {
		Children []otherTree `json:"children"`
		Name     string
	}
	type status string
	type quoted struct {
		N int `json:"n,string"`
	}
	type inner struct{ N int }
	type outer struct{ *inner }
	for _, c := range []struct {
		before, next any
		reads        bool
	}{
		{uint32(0), uint64(0), true},
		{uint32(0), int64(0), true},
		{uint64(0), uint32(0), false},
		{uint64(0), int64(0), false},
		{int8(0), uint64(0), false},
		{uint64(0), Amount{}, false},
		{"", PublicKey{}, false},
		{Amount{}, PublicKey{}, false},
		{PublicKey{}, "", true},
		{"", status(""), true},
		{"", []byte{}, false},
		{true, 0, false},
		{[2]int{}, []int{}, true},
		{[]int{}, [2]int{}, false},
		{[3]int{}, [2]int{}, false},
		{[]int{}, []string{}, false},
		{map[string]int{}, map[int]int{}, false},
		{map[string]int8{}, map[status]int{}, true},
		{tree{}, otherTree{}, true},
		{otherTree{}, tree{}, false},
		{inner{}, outer{}, true},
		{inner{}, quoted{}, false},
		{inner{}, json.RawMessage{}, true},
		{json.RawMessage{}, inner{}, false},
		{inner{}, json.Number(""), false},
	} {
		err := typePairs{}.checkCompatible("the value", reflect.TypeOf(c.before), reflect.TypeOf(c.next))
		if (err == nil) != c.reads {
			t.Errorf("%T as %T: %v", c.before, c.next, err)
		}
	}
}

func TestKeyFieldsKeepTheirPositions(t *testing.T) {
	before := NewMap[struct{ Asset, Owner string }, int]("a").key
	must(t, NewMap[struct{ Token, Owner string }, int]("a").key.checkCompatible(before))
	if NewMap[struct{ Owner, Asset string }, int]("a").key.checkCompatible(before) == nil {
		t.Error("two fields have swapped their positions")
	}
}
