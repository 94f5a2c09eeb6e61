package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/raftify/core"
)

// Signer records that a node signed a range of heights in one term. Ranges overlap if a leader was killed before its
// signatures reached the other nodes.
type Signer struct {
	Node string       `json:"node"`
	Term uint64       `json:"term"`
	From block.Height `json:"from"`
	To   block.Height `json:"to"`
	// Elected is true if the node had won the election of that term.
	Elected bool `json:"elected"`
}

func traceFile(n *localnet.Node) string { return filepath.Join(n.Dir, "trace") }

// signers reads the nodes' trace files to find out which node signed which blocks. The nodes must be stopped. The
// result is sorted by height.
func (c *cluster) signers() (all []Signer, err error) {
	for _, n := range c.Nodes {
		f, err := os.Open(traceFile(n))
		if err != nil {
			return nil, err
		}
		events, err := trace.Read(f)
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, fmt.Errorf("trace of %s: %w", n.ID, err)
		}
		all = append(all, signedRanges(events)...)
	}
	slices.SortFunc(all, func(a, b Signer) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Term, b.Term))
	})
	return all, nil
}

// signedRanges returns the ranges of signed heights in one node's trace.
func signedRanges(events []trace.Event) (all []Signer) {
	var term, won core.Term
	for _, e := range events {
		switch e.Kind {
		case trace.KindStart:
			term, won = e.Term, 0
		case trace.KindHardState:
			term = e.Term
		case trace.KindElected:
			won = e.Term
		case trace.KindSigned:
			h := e.Ref.Height
			s := Signer{Node: string(e.Node), Term: uint64(term), From: h, To: h, Elected: won == term}
			if n := len(all); n > 0 && all[n-1].Term == s.Term && all[n-1].Elected == s.Elected {
				all[n-1].From, all[n-1].To = min(all[n-1].From, h), max(all[n-1].To, h)
			} else {
				all = append(all, s)
			}
		default:
		}
	}
	return all
}
