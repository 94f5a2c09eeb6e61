package signstate

import (
	"bytes"
	"errors"
	"math"
	"testing"
)

// register is a state with one chain.
type register struct {
	t     *testing.T
	rules rules
	state []byte
}

func importedAt(t *testing.T, r rules, height int64) *register {
	t.Helper()
	state, err := Change(nil, ImportRequest(nil, "hub", key, HRS{height, 0, Precommit}, 0))
	if err != nil {
		t.Fatal(err)
	}
	return &register{t, r, state}
}

// vote returns nil if a machine may sign a prevote.
func (r *register) vote(machine string, height int64, round int32) error {
	r.t.Helper()
	want := entry(height, round, Prevote, 'a')
	request := SignRequest("hub", key, MachineOf(machine), want)
	next, err := r.rules.change(r.state, request)
	if err != nil {
		return err
	}
	if again, err := r.rules.change(next, request); err != nil || !bytes.Equal(again, next) {
		r.t.Fatalf("the repeated request changes the state: %v", err)
	}
	r.state = next
	_, err = Decided(next, "hub", want.HRS)
	return err
}

func TestJumps(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	for _, x := range []struct {
		name, machine string
		height        int64
		round         int32
		want          error
	}{
		{"the next height", "a", 101, 0, nil},
		{"the last height of all", "a", math.MaxInt64, 0, ErrJump},
		{"the same on a second machine", "b", math.MaxInt64, 0, ErrJump},
		{"the last round of all", "a", 101, math.MaxInt32, ErrJump},
		{"that round of the next height", "a", 102, math.MaxInt32, ErrJump},
		{"the next round", "b", 101, 1, nil},
		{"the longest step", "a", 201, 100, nil},
		{"many rounds, one by one", "a", 201, 101, nil},
		{"one height more", "a", 302, 0, ErrJump},
		{"a machine does not confirm itself", "a", 303, 0, ErrJump},
		{"a claim far below confirms nothing", "b", 9_000_000, 0, ErrJump},
		{"nor does one far above", "a", 5_000_000, 0, ErrJump},
		{"two nodes after months without a vote", "c", 5_000_001, 0, nil},
		{"a new claim", "a", 6_000_000, 0, ErrJump},
		{"an ordinary vote", "b", 5_000_002, 0, nil},
		{"has ended the claim", "b", 6_000_000, 0, ErrJump},
	} {
		if err := r.vote(x.machine, x.height, x.round); !errors.Is(err, x.want) {
			t.Fatalf("%s: %v, want %v", x.name, err, x.want)
		}
	}
}

// voteAfterOldImport imports a state of height 100 before any node runs. Then two nodes ask for height 5,000, where
// the signer before may have voted.
func voteAfterOldImport(t *testing.T, off rules) (*register, error) {
	t.Helper()
	r := importedAt(t, off, 100)
	if r.vote("a", 5000, 0) == nil {
		t.Error("one node has made a jump")
	}
	return r, r.vote("b", 5000, 0)
}

func TestOldImportSignsNothing(t *testing.T) {
	r, err := voteAfterOldImport(t, rules{})
	if !errors.Is(err, ErrImportDistance) {
		t.Fatal(err)
	}
	r.state, err = Change(r.state, ImportRequest(r.state, "hub", key, HRS{5000, 0, Precommit}, 0))
	if err := errors.Join(err, r.vote("a", 5001, 0)); err != nil {
		t.Errorf("after an import of the newest state: %v", err)
	}
}

// TestImportOfTheExportedState: the file of an export is old, too, once another signer has gone on from it.
func TestImportOfTheExportedState(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	voted := r.vote("a", 101, 0)
	closed, exported := Change(r.state, ExportRequest(r.state, "hub"))
	open, imported := Change(closed, ImportRequest(closed, "hub", key, HRS{101, 0, Prevote}, 0))
	if err := errors.Join(voted, exported, imported); err != nil {
		t.Fatal(err)
	}
	r.state = open
	if err := r.vote("a", 5000, 0); !errors.Is(err, ErrImportDistance) {
		t.Error(err)
	}
}

func TestJumps_Mutation(t *testing.T) {
	r := importedAt(t, rules{anyJump: true}, 100)
	if err := errors.Join(r.vote("a", 101, 0), r.vote("a", math.MaxInt64, 0)); err != nil {
		t.Fatal(err)
	}
	if err := r.vote("b", 102, 0); !errors.Is(err, ErrPassed) {
		t.Errorf("without M9 one request does not silence the validator: %v", err)
	}
}

func TestOldImportSignsNothing_Mutation(t *testing.T) {
	if _, err := voteAfterOldImport(t, rules{anyImport: true}); err != nil {
		t.Errorf("without M10 the vote is refused as well: %v", err)
	}
}
