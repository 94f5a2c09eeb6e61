package signstate

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
)

func precommit(height int64) *HRS { return &HRS{height, 0, Precommit} }

// running returns the observation of a live chain at height 110, on which the validator last voted at height voted.
func running(voted int64) *Observation {
	return &Observation{Height: 110, Fresh: 107, Signature: *precommit(voted)}
}

// do applies a request and checks that it is idempotent, because the register may apply a request twice.
func (r *register) do(request []byte) error {
	r.t.Helper()
	next, err := r.rules.change(r.state, request)
	if err != nil {
		return err
	}
	if again, err := r.rules.change(next, request); err != nil || !bytes.Equal(again, next) {
		r.t.Fatalf("the repeated request changes the state: %v", err)
	}
	r.state = next
	return nil
}

func (r *register) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

// imports runs an import and returns the resulting HRS, or "unchanged" if the import produced no request.
func (r *register) imports(i Import) (string, error) {
	r.t.Helper()
	i.Chain = "hub"
	i.Key = key
	request, err := r.rules.buildImportRequest(i, r.state, r.state)
	if err != nil || request == nil {
		return "unchanged", err
	}
	err = r.do(request)
	c, _ := Find(r.state, "hub")
	return c.LatestHRS().String(), err
}

func TestImport(t *testing.T) {
	empty := func(*register) {}
	at := func(height int64) func(*register) {
		return func(r *register) { r.must(r.do(ImportRequest(r.state, "hub", key, *precommit(height), 0))) }
	}
	signed := func(r *register) {
		at(100)(r)
		r.must(r.vote("a", 104, 0))
	}
	exported := func(r *register) {
		signed(r)
		r.must(r.do(ExportRequest(r.state, "hub")))
	}
	typo := func(r *register) {
		signed(r)
		at(1040)(r)
	}
	draft := func(r *register) {
		_, err := r.imports(Import{Genesis: &Genesis{Height: 600, Time: 1000}, Time: 999})
		r.must(err)
	}
	alarmed := func(r *register) { r.must(r.do(AlarmRequest(r.chain(), *precommit(602)))) }
	both := func(first, second func(*register)) func(*register) {
		return func(r *register) {
			first(r)
			second(r)
		}
	}
	forgotten := func(r *register) { r.must(r.do(ForgetRequest(r.state, "hub"))) }
	from := func(height int64) Import { return Import{Genesis: &Genesis{Height: height}} }
	halted := &Observation{Height: 110, Round: 2, Signature: HRS{110, 1, Precommit}}
	for _, x := range []struct {
		name   string
		before func(*register)
		in     Import
		want   string
		err    error
	}{
		{"the newest file", empty, Import{File: precommit(104), Observation: running(104)}, "110/0/0", nil},
		{"one block older", empty, Import{File: precommit(103), Observation: running(104)}, "", errStaleFile},
		{"one step older", empty, Import{File: &HRS{104, 0, Prevote}, Observation: running(104)}, "", errStaleFile},
		{"of a fresh node", empty, Import{File: &HRS{}, Observation: running(104)}, "", errStaleFile},
		{"of a new validator", empty, Import{File: &HRS{}, Observation: &Observation{Height: 110, Fresh: 107}}, "110/0/0", nil},
		{"beyond the sight", empty, Import{File: precommit(5), Observation: &Observation{Height: 1006}}, "", ErrImportDistance},
		{"the old node runs", empty, Import{File: precommit(104), Observation: running(107)}, "", ErrOtherSigner},
		{"it runs, no file", empty, Import{Observation: running(108)}, "", ErrOtherSigner},
		{"no file", empty, Import{Observation: running(106)}, "110/0/0", nil},
		{"a digit too many", empty, Import{File: precommit(1040), Observation: running(104)}, "", errFileAhead},
		{"an old RPC", empty, Import{File: precommit(104), Observation: running(104), RequestedHeight: 112}, "", errEndpointBehind},
		{"nothing", empty, Import{}, "", errNoEvidence},
		{"no RPC", empty, Import{File: precommit(104)}, "104/0/3", nil},
		{"no RPC, a node asks", empty, Import{File: precommit(104), RequestedHeight: 200}, "200/0/0", nil},
		{"no RPC, a typo", empty, Import{File: precommit(2000), RequestedHeight: 200}, "", ErrImportDistance},
		{"halted", empty, Import{File: &HRS{110, 2, Prevote}, Observation: halted}, "110/2/2", nil},
		{"halted, an old file", empty, Import{File: &HRS{110, 1, Prevote}, Observation: halted}, "", errStaleFile},
		{"halted, no file", empty, Import{Observation: halted}, "110/2/1", nil},
		{"repeated", signed, Import{File: precommit(100), Observation: running(103)}, "unchanged", nil},
		{"another signer beside", signed, Import{File: precommit(100), Observation: running(109)}, "", ErrOtherSigner},
		{"while it signs", signed, Import{Observation: &Observation{Height: 105, Fresh: 102}}, "unchanged", nil},
		{"after a long silence", signed, Import{Observation: running(103)}, "110/0/0", nil},
		{"older than the export", exported, Import{File: precommit(103), Observation: running(103)}, "", errStaleImport},
		{"never below the export", exported, Import{Observation: &Observation{Height: 103}}, "104/0/2", nil},
		{"stuck below the export", exported, Import{Observation: &Observation{Height: 102}}, "", errEndpointBehind},
		{"stuck below a true import", at(120), Import{Observation: halted}, "", errEndpointBehind},
		{"a typo, halted", typo, Import{File: &HRS{110, 2, Prevote}, Observation: halted}, "110/2/2", nil},
		{"a stored typo", typo, Import{File: precommit(104), Observation: running(104)}, "110/0/0", nil},
		{"not below the chain", typo, Import{File: precommit(104), Observation: running(105)}, "", errStaleFile},
		{"not below a signature", typo, Import{Observation: &Observation{Height: 103, Fresh: 100}}, "", errStaleImport},
		{"not without the chain", typo, Import{File: precommit(104)}, "", errNoEvidence},
		{"no RPC, a fresh node", empty, Import{File: &HRS{}}, "", errNoEvidence},
		{"the chain was reset", signed, Import{Observation: &Observation{Height: 9, Fresh: 6}}, "", errEndpointBehind},
		{"it was reset, no RPC", signed, Import{File: &HRS{}, RequestedHeight: 9}, "", errEndpointBehind},
		{"a genesis", empty, Import{Genesis: &Genesis{Height: 5000}}, "5000/0/0", nil},
		{"it has started", empty, Import{Genesis: &Genesis{Height: 1}, Observation: running(104)}, "110/0/0", nil},
		{"it still votes", signed, from(900), "", errChainStarted},
		{"a node still votes", empty, Import{Genesis: &Genesis{Height: 1}, RequestedHeight: 9}, "", errChainStarted},
		{"the same genesis", draft, from(600), "unchanged", nil},
		{"a higher genesis", draft, from(700), "700/0/0", nil},
		{"a lower genesis", draft, from(500), "", errPassedGenesis},
		{"a genesis ends no alarm", both(draft, alarmed), from(900), "", ErrForeignSignature},
		{"below a file", at(600), from(500), "", errPassedGenesis},
		{"it goes on higher", exported, from(5000), "5000/0/0", nil},
		{"its height was signed", exported, from(104), "", errPassedGenesis},
		{"a testnet begins again", both(exported, forgotten), from(1), "1/0/0", nil},
		{"an HRS that may be true", at(111), Import{Observation: running(104)}, "unchanged", nil},
	} {
		r := &register{t: t}
		x.before(r)
		if got, err := r.imports(x.in); !errors.Is(err, x.err) || err == nil && got != x.want {
			t.Errorf("%s: %s, %v; want %s, %v", x.name, got, err, x.want, x.err)
		}
	}
}

// TestExportDuringImport checks that an import, which watches the chain for several blocks, does not undo an export
// that happens in the meantime.
func TestExportDuringImport(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	before := r.state
	r.must(r.do(ExportRequest(r.state, "hub")))
	if _, err := (Import{Chain: "hub", Key: key, Observation: running(100)}).Request(before, r.state); !errors.Is(err,
		errStaleRequest) {
		t.Error(err)
	}
}

// TestExportEndsPendingImport checks that an export cancels an import in progress even if the chain is not open,
// because the operator will start another signer after the export.
func TestExportEndsPendingImport(t *testing.T) {
	exported := importedAt(t, rules{}, 100)
	exported.must(exported.do(ExportRequest(exported.state, "hub")))
	for name, r := range map[string]*register{"never imported": {t: t}, "exported": exported} {
		before := r.state
		late := ImportRequest(before, "hub", key, *precommit(104), 0)
		r.must(r.do(ExportRequest(before, "hub")))
		_, watching := Import{Chain: "hub", Key: key, Observation: running(104)}.Request(before, r.state)
		if sent := r.do(late); !errors.Is(watching, errStaleRequest) || !errors.Is(sent, errStaleRequest) {
			t.Errorf("%s: an import that watches: %v; one that was sent: %v", name, watching, sent)
		}
		_, err := r.imports(Import{Observation: running(104)})
		r.must(err, r.vote("a", 110, 0))
	}
}

// voteAfterStaleFile imports a state file that was copied before the old node's last vote, a vote that never reached a
// block. It returns the result when a lagging node then requests a vote at that height.
func voteAfterStaleFile(t *testing.T, off rules) error {
	t.Helper()
	r := &register{t: t, rules: off}
	_, err := r.imports(Import{File: precommit(104), Observation: running(104)})
	r.must(err)
	return r.vote("a", 105, 0)
}

func TestUnseenVote(t *testing.T) {
	if err := voteAfterStaleFile(t, rules{}); !errors.Is(err, ErrRegression) {
		t.Error(err)
	}
}

func TestUnseenVote_Mutation(t *testing.T) {
	if err := voteAfterStaleFile(t, rules{ignoreChain: true}); err != nil {
		t.Errorf("without M11 the vote is refused as well: %v", err)
	}
}

// voteAfterSecondImport imports the correct state of a halted chain, and then imports again from the chain, which
// shows a lower HRS. It returns the result of a vote below the correct state.
func voteAfterSecondImport(t *testing.T, off rules) error {
	t.Helper()
	r := importedAt(t, off, 110)
	_, err := r.imports(Import{Observation: &Observation{Height: 110}})
	r.must(err)
	return r.vote("a", 110, 0)
}

func TestTrueHRSIsNotLowered(t *testing.T) {
	if err := voteAfterSecondImport(t, rules{}); !errors.Is(err, ErrRegression) {
		t.Error(err)
	}
}

func TestTrueHRSIsNotLowered_Mutation(t *testing.T) {
	if err := voteAfterSecondImport(t, rules{anyLower: true}); err != nil {
		t.Errorf("without M12 the vote is refused as well: %v", err)
	}
}

// TestLateLowering checks that delayed duplicates of a wrong import, and of the request that corrects it, have no
// effect after a later operation.
func TestLateLowering(t *testing.T) {
	r := &register{t: t}
	wrong := ImportRequest(nil, "hub", key, *precommit(1040), 0)
	r.must(r.do(wrong))
	open := r.state
	lower := lowerRequest(open, "hub", key, *precommit(104), 0)
	r.must(r.do(lower))
	if err := r.do(wrong); !errors.Is(err, errStaleRequest) {
		t.Errorf("the wrong import again: %v", err)
	}
	r.must(r.vote("a", 105, 0), r.do(lower))
	if c, _ := Find(r.state, "hub"); c.LatestHRS().Height != 105 {
		t.Errorf("the repair again: %v", c.LatestHRS())
	}
	r.state = open
	r.must(r.do(ExportRequest(open, "hub")))
	if err := r.do(lower); !errors.Is(err, errStaleRequest) {
		t.Errorf("the repair after an export: %v", err)
	}
}

func TestForget(t *testing.T) {
	r := &register{t: t}
	first := ImportRequest(nil, "hub", key, *precommit(100), 0)
	r.must(r.do(first))
	for i := range MaxChains - 1 {
		r.must(r.do(ImportRequest(r.state, fmt.Sprint(i), key, HRS{}, 0)))
	}
	if err := r.do(ForgetRequest(r.state, "hub")); !errors.Is(err, errChainOpen) {
		t.Fatalf("an open chain: %v", err)
	}
	r.must(r.do(ExportRequest(r.state, "hub")))
	forget := ForgetRequest(r.state, "hub")
	r.must(r.do(forget))
	if err := r.do(first); !errors.Is(err, errStaleRequest) {
		t.Errorf("a late import: %v", err)
	}
	r.must(r.do(ImportRequest(r.state, "hub", key, *precommit(200), 0)))
	r.must(r.do(ExportRequest(r.state, "hub")))
	if err := r.do(forget); !errors.Is(err, errStaleRequest) {
		t.Errorf("a late request to forget: %v", err)
	}
	r.must(r.do(ForgetRequest(r.state, "hub")))
	r.must(r.do(ImportRequest(r.state, "the next one", key, HRS{}, 0)))
}

func TestNewerState(t *testing.T) {
	r := importedAt(t, rules{}, 100)
	r.state[0]++
	_, imported := r.imports(Import{File: precommit(100)})
	for _, err := range []error{imported, r.vote("a", 101, 0), r.do(ExportRequest(r.state, "hub"))} {
		if !errors.Is(err, ErrVersion) {
			t.Error(err)
		}
	}
}
