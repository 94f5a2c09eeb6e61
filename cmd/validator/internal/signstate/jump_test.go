package signstate

import (
	"bytes"
	"errors"
	"math"
	"testing"
	"time"
)

// register simulates the replicated register for a single chain, "hub".
type register struct {
	t     *testing.T
	rules rules
	state []byte
	now   time.Duration // simulated time since the import
}

func importedAt(t *testing.T, r rules, height int64) *register {
	t.Helper()
	state, err := Change(nil, ImportRequest(nil, "hub", key, HRS{height, 0, Precommit}, 0))
	if err != nil {
		t.Fatal(err)
	}
	return &register{t: t, rules: r, state: state}
}

// vote sends the requests that a signer sends when its node asks for a prevote. It returns nil if the machine may
// sign.
func (r *register) vote(machine string, height int64, round int32) error {
	r.t.Helper()
	want, by := entry(height, round, Prevote, 'a'), MachineOf(machine)
	err := r.apply(SignRequest("hub", key, by, want, int64(r.now)))
	if err == nil {
		_, err = DecidedEntry(r.state, "hub", want.HRS)
	}
	c, _ := Find(r.state, "hub")
	if request := WitnessRequest(c, by, height, int64(r.now)); request != nil {
		if err := r.apply(request); err != nil {
			r.t.Fatal(err)
		}
	}
	return err
}

// apply applies a request to the state, and checks that the request is idempotent.
func (r *register) apply(request []byte) error {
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

// climb simulates an attacker who controls a machine's node and requests ever higher votes without letting time pass.
// It returns the highest height that was signed.
func (r *register) climb(machine string) int64 {
	r.t.Helper()
	c, _ := Find(r.state, "hub")
	height := c.LatestHRS().Height
	for _, step := range []int64{maxStep, 10, 1} {
		for i := 0; i < 1000 && r.vote(machine, height+step, 0) == nil; i++ {
			height += step
		}
	}
	return height
}

const blockTime = 6 * time.Second

// attackerLead simulates an attacker on machine c who advances as far as possible after each block, while the honest
// nodes follow the chain. It returns how many heights above the chain the cluster has signed at the end.
func attackerLead(t *testing.T, off rules, blocks int64, honest ...string) int64 {
	t.Helper()
	const quietBlocks = 20
	r, lead := importedAt(t, off, 0), int64(0)
	for height := int64(1); height <= quietBlocks+blocks; height++ {
		r.now += blockTime
		for _, machine := range honest {
			if err := r.vote(machine, height, 0); err != nil && height <= quietBlocks {
				t.Fatal(err)
			}
		}
		if height <= quietBlocks {
			_ = r.vote("c", height, 0)
		} else {
			lead = r.climb("c") - height
		}
	}
	return lead
}

func TestOneNodeCannotRunAhead(t *testing.T) {
	const hour = int64(time.Hour / blockTime)
	perBlock := maxRate * int64(blockTime/time.Second)
	if lead := attackerLead(t, rules{}, hour, "a", "b"); lead > maxStep+2*perBlock {
		t.Errorf("beside two honest nodes, the attacker is %d heights ahead", lead)
	}
	if lead := attackerLead(t, rules{}, hour, "a"); lead > maxStep+hour*perBlock {
		t.Errorf("beside one honest node, the attacker is %d heights ahead", lead)
	}
}

func TestOneNodeCannotRunAhead_Mutation(t *testing.T) {
	if lead := attackerLead(t, rules{anyJump: true}, 1, "a", "b"); lead < 100_000 {
		t.Errorf("without M9 the attacker is only %d heights ahead", lead)
	}
}

// A single healthy node keeps signing on a fast chain, even if a second machine's node sends requests from far behind.
func TestSurvivingNodeKeepsSigning(t *testing.T) {
	const fast, heights = 400 * time.Millisecond, 3000
	for name, other := range map[string]func(height int64) int64{
		"alone":                  func(int64) int64 { return 0 },
		"beside a stuck node":    func(height int64) int64 { return min(height, 5) },
		"beside a slower node":   func(height int64) int64 { return height * 2 / 3 },
		"beside one catching up": func(height int64) int64 { return min(height, 10*(height-heights/2)) },
	} {
		t.Run(name, func(t *testing.T) {
			r, refused := importedAt(t, rules{}, 0), 0
			for height := int64(1); height <= heights; height++ {
				r.now += fast
				if r.vote("a", height, 0) != nil {
					refused++
				}
				if h := other(height); h > 0 {
					_ = r.vote("b", h, 0)
				}
			}
			if refused > 0 {
				t.Errorf("%d votes were refused", refused)
			}
		})
	}
}

// After a week without votes, a single node can sign again, whether it jumps to the tip or votes at every height on
// the way. This must work even though a second machine first repeats its last vote, as CometBFT does at startup.
func TestSurvivingNodeAfterOutage(t *testing.T) {
	const week = 7 * 24 * time.Hour
	const tip = int64(week / blockTime)
	for _, first := range []int64{tip, tip - 2000} {
		r := importedAt(t, rules{}, 0)
		err := r.vote("a", 1, 0)
		r.now += week
		err = errors.Join(err, r.vote("b", 1, 0))
		for height := first; height <= tip && err == nil; height++ {
			err = r.vote("a", height, 0)
		}
		if err != nil {
			t.Errorf("from height %d: %v", first, err)
		}
	}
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
		{"the last height of all", "a", math.MaxInt64, 0, ErrTooFarAhead},
		{"the same on a second machine", "b", math.MaxInt64, 0, ErrTooFarAhead},
		{"the last round of all", "a", 101, math.MaxInt32, ErrTooFarAhead},
		{"that round of the next height", "a", 102, math.MaxInt32, ErrTooFarAhead},
		{"the next round", "b", 101, 1, nil},
		{"the longest step", "a", 200, 100, nil},
		{"many rounds, one by one", "a", 200, 101, nil},
		{"one height more", "a", 201, 0, ErrTooFarAhead},
		{"a machine does not confirm itself", "a", 202, 0, ErrTooFarAhead},
		{"a claim far below confirms nothing", "b", 9_000_000, 0, ErrTooFarAhead},
		{"nor does one far above", "a", 5_000_000, 0, ErrTooFarAhead},
		{"two nodes after months without a vote", "c", 5_000_001, 0, nil},
		{"a new claim", "a", 6_000_000, 0, ErrTooFarAhead},
		{"an ordinary vote", "b", 5_000_002, 0, nil},
		{"has ended the claim", "b", 6_000_000, 0, ErrTooFarAhead},
	} {
		if err := r.vote(x.machine, x.height, x.round); !errors.Is(err, x.want) {
			t.Fatalf("%s: %v, want %v", x.name, err, x.want)
		}
	}
}

// voteAfterOldImport imports a stale state at height 100 while no node is running. Two nodes then request height
// 5,000, where the previous signer may already have voted. It returns the result of the second request.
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

// TestImportOfTheExportedState checks that the cluster's own exported state is also treated as stale once another
// signer has advanced far beyond it.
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
	if err := r.vote("b", 102, 0); !errors.Is(err, ErrRegression) {
		t.Errorf("without M9 one request does not silence the validator: %v", err)
	}
}

func TestOldImportSignsNothing_Mutation(t *testing.T) {
	if _, err := voteAfterOldImport(t, rules{anyImport: true}); err != nil {
		t.Errorf("without M10 the vote is refused as well: %v", err)
	}
}
