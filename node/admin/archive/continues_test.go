package archive

import (
	"bytes"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestContinues(t *testing.T) {
	src := source(t, 30)
	all, first := export(t, src, Range{}), export(t, src, Range{To: 15})
	state := export(t, src, Range{From: 20, State: true})

	// changed returns an archive of block 1 after a change.
	changed := func(change func(*Header, *block.Block)) []byte {
		r, err := NewReader(bytes.NewReader(export(t, src, Range{To: 1})))
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		e, errNext := r.Next()
		enc, errEnc := newEncoder()
		if errNext != nil || errEnc != nil {
			t.Fatal(errNext, errEnc)
		}
		head := r.Header()
		change(&head, e.Block)
		var out bytes.Buffer
		w := &writer{w: &out, enc: enc}
		if w.begin(head) != nil || w.block(e.Block, e.Signature) != nil || w.end() != nil {
			t.Fatal("cannot write the archive")
		}
		return out.Bytes()
	}
	otherBlock := changed(func(_ *Header, b *block.Block) { b.Header.Term++ })
	otherChain := changed(func(h *Header, _ *block.Block) {
		h.Genesis[0]++
		h.Zero = nil
	})

	for name, c := range map[string]struct {
		newer, older []byte
		problem      string
	}{
		"equal":               {all, all, ""},
		"longer":              {all, first, ""},
		"all blocks":          {all, state, "has a state"},
		"earlier state":       {export(t, src, Range{From: 10, State: true}), state, ""},
		"shorter":             {first, all, "only 1 to 15"},
		"without old blocks":  {state, all, "only 20 to 28"},
		"without the state":   {export(t, src, Range{From: 20}), state, "has a state"},
		"another history":     {all, otherBlock, "another block 1"},
		"another chain":       {all, otherChain, "another chain"},
		"old file is damaged": {all, first[:len(first)/2], "the old file: not a complete archive"},
		"no archive":          {all, []byte("my notes on this cluster"), "the old file: not a complete archive"},
	} {
		err := Continues(bytes.NewReader(c.newer), bytes.NewReader(c.older))
		if (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%s: %v, want %q", name, err, c.problem)
		}
	}
}
