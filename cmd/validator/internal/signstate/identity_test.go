package signstate

import (
	"bytes"
	"testing"
)

func TestLoweringIsChecked(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	lower := func(by Key, height int64) []byte { return lowerRequest(r.state, "hub", by, *precommit(height), 0) }
	r.must(r.vote("a", 101, 0))
	r.refuses(errStaleRequest, r.do(lower(key, 50)))
	r.must(r.do(ImportRequest(r.state, "hub", key, *precommit(900), 0)))
	r.refuses(ErrKeyMismatch, r.do(lower(Key{9}, 200)))
	r.refuses(errStaleImport, r.do(lower(key, 100)))
	late := lower(key, 200)
	r.must(r.do(ExportRequest(r.state, "hub")))
	r.refuses(errStaleRequest, r.do(late))
	r.must(r.do(lower(key, 200)))
}

func TestImportChecksKeyAndAlarm(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	request := func(by Key) error {
		_, err := Import{Chain: "hub", Key: by, Genesis: &Genesis{Height: 200}}.Request(r.state, r.state)
		return err
	}
	r.must(request(key))
	r.refuses(ErrKeyMismatch, request(Key{9}))
	r.must(r.do(AlarmRequest(r.chain(), *precommit(105))))
	r.refuses(ErrForeignSignature, request(key))
}

func TestRequestsOfAnEarlierGeneration(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	earlier := r.chain().Generation
	r.must(r.do(ExportRequest(r.state, "hub")))
	forget := ForgetRequest(r.state, "hub")
	r.must(r.do(ImportRequest(r.state, "hub", key, *precommit(100), 0)), r.sign(voteAt(200, 'a', 1)))
	for _, generation := range []uint32{earlier, r.chain().Generation} {
		c := r.chain()
		c.Generation = generation
		for _, request := range [][]byte{WitnessRequest(c, MachineOf("b"), 200, 0), AlarmRequest(c, *precommit(201))} {
			before := r.state
			r.must(r.do(request))
			if ignored := bytes.Equal(before, r.state); ignored != (generation == earlier) {
				t.Errorf("operation %d of generation %d is ignored: %t", request[0], generation, ignored)
			}
		}
	}
	r.refuses(errStaleRequest, r.do(forget))
	r.must(r.do(ForgetRequest(r.state, "hub")))
}

func TestLaggingWitnessMovesTheAnchorOnce(t *testing.T) {
	c := Chain{ID: "hub", Generation: 1, Entries: []Entry{voteAt(300, 'a', 1)}, author: MachineOf("a")}
	c.anchor = anchor{height: 100, by: MachineOf("b")}
	for id, want := range map[string]bool{"a": false, "b": false, "c": true} {
		if got := WitnessRequest(c, MachineOf(id), 200, 0) != nil; got != want {
			t.Errorf("machine %s moves the anchor: %t", id, got)
		}
	}
}

func TestCacheComparesTheWholeVote(t *testing.T) {
	own, cache := voteAt(101, 'a', 60), &DecisionCache{}
	cache.Add(Chain{Entries: []Entry{own}})
	for _, vote := range []Entry{own, voteAt(101, 'b', 60), voteAt(101, 'a', 61)} {
		if got := cache.Has(vote); got != (vote == own) {
			t.Errorf("Has(%#v) = %t", vote, got)
		}
	}
}
