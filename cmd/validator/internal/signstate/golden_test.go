package signstate

import (
	"flag"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/golden"
)

var update = flag.Bool("update", false, "rewrite the recorded requests and states in testdata")

// Requests are sent between machines and the state is stored on disk, so the encoding of both must not change.
func TestSignStateIsKept(t *testing.T) {
	var state []byte
	var all []golden.Entry
	apply := func(name string, request []byte) {
		var err error
		if state, err = Change(state, request); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		all = append(all, golden.Entry{Name: name, Bytes: request}, golden.Entry{Name: "after-" + name, Bytes: state})
	}
	apply("import", encodeRequest(opImport, Chain{ID: "hub", Key: key, Generation: 1, Entries: importedEntries(HRS{700, 1, Prevote})}))
	apply("prevote", SignRequest("hub", key, MachineOf("a"), entry(701, 0, Prevote, 'a'), 0))
	apply("precommit", SignRequest("hub", key, MachineOf("b"), entry(701, 0, Precommit, 'b'), 0))
	apply("export", ExportRequest(state, "hub"))
	apply("forget", ForgetRequest(state, "hub"))
	golden.Check(t, "testdata/state.golden", *update, all)
}
