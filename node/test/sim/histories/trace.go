// Package histories contains the two checks that are kept out of package localnet/checker so that they are not linked
// into the baton binary: the trace check, which depends on the simulator, and the linearizability check, which depends
// on porcupine.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package histories

import (
	"fmt"
	"os"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/test/sim/protocol"
	"github.com/baton-ha/baton/raftify/core"
)

// traceInvariants lists the invariants that can be checked from traces. needs lists the kinds of trace lines that a
// check depends on. If one of those kinds is absent, the check fails, because it would otherwise pass without testing
// anything.
var traceInvariants = []struct {
	name, text string
	needs      []trace.Kind
}{
	{"I1", "each term has at most one leader", []trace.Kind{trace.KindElected}},
	{
		"I2", "the term of a node never decreases, and a node votes once in a term",
		[]trace.Kind{trace.KindHardState, trace.KindSend},
	},
	{"I3", "a node acknowledges nothing in a term after it answered in a greater term", []trace.Kind{trace.KindAck}},
	{
		"I4", "a vote reports at least the position that the node has acknowledged",
		[]trace.Kind{trace.KindAck, trace.KindSend},
	},
	{"I5", "a takeover adopts the greatest position that a majority reported", []trace.Kind{trace.KindTakeover}},
	{"I6", "a leader proposes one block for each height of its term", []trace.Kind{trace.KindProp}},
	{
		"I7", "the first acknowledgement in a term includes the takeover",
		[]trace.Kind{trace.KindAck, trace.KindTakeover},
	},
	{"I8", "each height has at most one committed block", []trace.Kind{trace.KindCommitted}},
	{
		"I9", "a takeover includes all blocks that were committed before",
		[]trace.Kind{trace.KindTakeover, trace.KindCommitted},
	},
	{
		"I10", "a signed block is committed, and a committed block is durable on a majority",
		[]trace.Kind{trace.KindSigned, trace.KindCommitted, trace.KindDurable},
	},
	{
		"I11", "each version of the configuration has one set of members, and no node returns to an older version",
		[]trace.Kind{trace.KindHardState},
	},
	{"I12", "the committed height never decreases", []trace.Kind{trace.KindCommit}},
	{"I15", "two leases are never valid at the same time", []trace.Kind{trace.KindLease}},
	{"I16", "a transaction is committed at most once", []trace.Kind{trace.KindBlock, trace.KindCommitted}},
	{"I17", "all nodes return the committed blocks", []trace.Kind{trace.KindCommitted}},
}

// CheckTraces runs the simulator's invariant checker over the traces of every cluster that has run the chain. All
// invariants must hold within each cluster. Across recoveries, every committed or signed block must be in chain c,
// unless it was reported as possibly lost. c may be nil if the chain is unknown. apps are as in [checker.CheckChains].
func CheckTraces(g *chain.Genesis, all []*checker.Era, c *checker.Chain, apps ...chain.App,
) ([]*checker.Verdict, error) {
	genesis, err := checker.GenesisBlock(g, apps...)
	if err != nil {
		return nil, err
	}
	var violations []string
	total := protocol.Coverage{}
	invariants := protocol.NewChecker(genesis)
	for _, h := range all {
		if len(h.Initial) > 0 {
			for _, b := range h.Initial {
				invariants.Block(b)
			}
			// As after a recovery, the cluster starts with blocks that it did not commit itself.
			tip := h.Initial[len(h.Initial)-1]
			final := replication.Ref{Height: tip.Header.Height, Hash: tip.Hash()}
			invariants = invariants.Recovered(core.Term(tip.Header.Term), final)
		}
		if f := h.Formation; f != nil {
			invariants = invariants.Recovered(f.Term, replication.Ref(f.Final))
		}
		invariants.Valid = func(b *block.Block) bool { return h.Kept(c, b.Header.Height, b.Hash()) }
		events := trace.Merge(h.Traces...)
		count, err := protocol.Replay(invariants, events)
		if err != nil {
			return nil, fmt.Errorf("replay the traces: %w", err)
		}
		for kind, n := range count {
			total[kind] += n
		}
		violations = append(violations, invariants.Violations()...)
		for i := range events {
			e := &events[i]
			name := map[trace.Kind]string{trace.KindCommitted: "I8", trace.KindSigned: "I10"}[e.Kind]
			if ref := e.Ref.Ref(); len(all) > 1 && name != "" && !h.Kept(c, ref.Height, ref.Hash) {
				violations = append(violations, fmt.Sprintf("%s: %v was %s on %s, and a recovery has lost it silently",
					name, ref, e.Kind, e.Node))
			}
		}
	}
	return byInvariant(violations, total), nil
}

// ReadTraces reads the trace files of all nodes.
func ReadTraces(files []string) ([][]trace.Event, error) {
	var traces [][]trace.Event
	for _, path := range files {
		events, err := readTrace(path)
		if err != nil {
			return nil, err
		}
		traces = append(traces, events)
	}
	return traces, nil
}

func readTrace(path string) ([]trace.Event, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read from
	events, err := trace.Read(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return events, nil
}

// byInvariant returns one verdict for each invariant and a last one for all other violations.
func byInvariant(violations []string, count protocol.Coverage) []*checker.Verdict {
	var out []*checker.Verdict
	known := map[string]*checker.Verdict{}
	for _, o := range traceInvariants {
		v := checker.NewVerdict("traces: "+o.text, o.name)
		var seen []string
		for _, k := range o.needs {
			if count[k] == 0 {
				v.Fail("%s: the traces have no line of the kind %q, so nothing was tested", o.name, k)
			}
			seen = append(seen, fmt.Sprintf("%d %s", count[k], k))
		}
		v.Describe("%s", strings.Join(seen, ", "))
		known[o.name] = v
		out = append(out, v)
	}
	rest := checker.NewVerdict("traces: no other errors", "alarms")
	for _, text := range violations {
		name, _, _ := strings.Cut(text, ":")
		if v := known[name]; v != nil {
			v.Fail("%s", text)
		} else {
			rest.Fail("%s", text)
		}
	}
	lines := 0
	for _, n := range count {
		lines += n
	}
	return append(out, rest.Describe("%d lines", lines))
}
