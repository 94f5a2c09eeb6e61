package signstate

import (
	"errors"
	"testing"
)

// signAfterSecondReset repeats a reset after the new chain's first signature, and asks for another one at its place.
func signAfterSecondReset(t *testing.T, off rules) error {
	t.Helper()
	r := importedAt(t, off, 100)
	reset := Import{Genesis: &Genesis{1, 70, true}, Time: 60}
	_, err := r.imports(reset)
	proposal := Entry{Place: Place{1, 0, Propose}, Hash: [32]byte{'a'}}
	r.must(err, r.sign(proposal))
	_, _ = r.imports(reset)
	proposal.Hash[0]++
	return r.sign(proposal)
}

func TestRepeatedReset(t *testing.T) {
	if err := signAfterSecondReset(t, rules{}); !errors.Is(err, ErrConflict) {
		t.Error(err)
	}
}

func TestRepeatedReset_Mutation(t *testing.T) {
	if err := signAfterSecondReset(t, rules{anyGenesis: true}); err != nil {
		t.Errorf("without M15 the proposal is refused as well: %v", err)
	}
}

// TestLateReset: a request that was held up has no effect after a signature or an export.
func TestLateReset(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	before := r.state
	reset, err := Import{Chain: "hub", Key: key, Genesis: &Genesis{1, 70, true}}.Request(before, before)
	r.must(err, r.vote("a", 101, 0))
	r.refuses(ErrMoved, r.do(reset))

	r.state = before
	r.must(r.do(ExportRequest(r.state, "hub")))
	r.refuses(ErrMoved, r.do(reset))

	r.state = before
	r.must(r.do(reset), r.vote("a", 2, 0), r.do(reset))
	r.refuses(ErrPassed, r.vote("a", 1, 0))
}
