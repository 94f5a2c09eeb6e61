package signstate

import (
	"errors"
	"math/rand/v2"
	"testing"
)

func (r *register) chain() Chain {
	c, _ := Find(r.state, "hub")
	return c
}

func (r *register) sign(e Entry) error { return r.do(SignRequest("hub", key, 1, e, 0)) }

func (r *register) refuses(want, got error) {
	r.t.Helper()
	if !errors.Is(got, want) {
		r.t.Errorf("%v, want %v", got, want)
	}
}

func voteAt(height int64, block byte, time int64) Entry {
	return Entry{*precommit(height), [32]byte{block}, time}
}

func TestForeign(t *testing.T) {
	r, running := &register{t: t}, &DecisionCache{}
	r.must(r.do(ImportRequest(nil, "hub", key, *precommit(100), 50)))
	for _, height := range []int64{101, 103, 104, 105, 106} {
		r.must(r.sign(voteAt(height, 'a', 60)))
		running.Add(r.chain())
	}
	for name, x := range map[string]struct {
		vote               Entry
		foreign, restarted bool
	}{
		"own":                   {voteAt(101, 'a', 60), false, false},
		"above the newest":      {voteAt(107, 'a', 60), true, true},
		"older than the import": {voteAt(107, 'a', 50), false, false},
		"at the imported HRS":   {voteAt(100, 'a', 60), false, false},
		"another block":         {voteAt(101, 'b', 60), true, false},
		"another time":          {voteAt(101, 'a', 61), true, false},
		"still in the register": {voteAt(104, 'a', 61), true, true},
		"skipped":               {voteAt(102, 'a', 60), true, false},
	} {
		foreign, restarted := running.IsForeignVote(r.chain(), x.vote), new(DecisionCache).IsForeignVote(r.chain(), x.vote)
		if foreign != x.foreign || restarted != x.restarted {
			t.Errorf("%s: %v, and %v after a restart", name, foreign, restarted)
		}
	}
}

// falseAlarms counts how often DecisionCache.IsForeignVote mistakes the cluster's own votes for another signer's. The
// simulated signer restarts, misses decisions and receives them late, while the chain is exported, closed by alarms,
// imported and forgotten. The nodes' clocks run slightly fast, and the chain is reset only after the timestamp of its
// last vote has passed.
func falseAlarms(t *testing.T, off rules) (alarms int) {
	t.Helper()
	const maxAhead = 2
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		r, m := importedAt(t, off, 1), &DecisionCache{rules: off}
		var own []Entry
		var states []Chain
		for now := int64(0); now < 400; now++ {
			c := r.chain()
			states = append(states, c)
			next := voteAt(c.LatestHRS().Height+1+random.Int64N(2), byte(1+random.IntN(2)), now+random.Int64N(maxAhead+1))
			switch random.IntN(30) {
			case 0:
				m = &DecisionCache{rules: off}
			case 1:
				r.must(r.do(ExportRequest(r.state, "hub")), r.do(ImportRequest(r.state, "hub", key, c.LatestHRS(), now)))
			case 2:
				r.must(r.do(AlarmRequest(c, next.HRS)), r.do(ImportRequest(r.state, "hub", key, next.HRS, now)))
			case 3:
				r.must(r.do(ImportRequest(r.state, "hub", key, next.HRS, now)))
			case 4, 5:
				r.must(r.do(ExportRequest(r.state, "hub")))
				r.must(r.do(ForgetRequest(r.state, "hub")))
				now += maxAhead
				_, err := r.imports(Import{Genesis: &Genesis{Height: 1}, Time: now})
				r.must(err)
			case 6, 7:
				m.Add(states[random.IntN(len(states))])
			default:
				r.must(r.sign(next))
				own = append(own, next)
			}
			if random.IntN(3) > 0 {
				continue
			}
			c = r.chain()
			for _, vote := range own {
				if m.IsForeignVote(c, vote) {
					alarms++
				}
			}
		}
	}
	return alarms
}

func TestOwnVotesAreNeverForeign(t *testing.T) {
	if n := falseAlarms(t, rules{}); n > 0 {
		t.Errorf("%d false alarms", n)
	}
}

func TestOwnVotesAreNeverForeign_Mutation(t *testing.T) {
	if falseAlarms(t, rules{anyAge: true}) == 0 {
		t.Error("without M13 there is no false alarm either")
	}
}

// voteAfterLateAlarm closes a chain with an alarm, reopens it with an import, and then delivers a delayed copy of the
// alarm from a second machine. It returns the result of the next vote.
func voteAfterLateAlarm(t *testing.T, off rules) error {
	t.Helper()
	r := importedAt(t, off, 100)
	early := ImportRequest(r.state, "hub", key, *precommit(108), 0)
	alarm := AlarmRequest(r.chain(), *precommit(105))
	r.must(r.vote("a", 101, 0), r.do(alarm))
	r.refuses(ErrForeignSignature, r.vote("a", 101, 0))
	r.refuses(errStaleRequest, r.do(early))
	r.refuses(errStaleImport, r.do(ImportRequest(r.state, "hub", key, *precommit(104), 0)))
	_, err := r.imports(Import{File: precommit(104)})
	r.refuses(errStaleFile, err)
	_, err = r.imports(Import{Observation: &Observation{Height: 103}})
	r.refuses(errEndpointBehind, err)
	_, err = r.imports(Import{Observation: running(105)})
	r.must(err, r.do(alarm))
	return r.vote("a", 110, 0)
}

func TestAlarm(t *testing.T) {
	if err := voteAfterLateAlarm(t, rules{}); err != nil {
		t.Error(err)
	}
}

func TestAlarm_Mutation(t *testing.T) {
	if err := voteAfterLateAlarm(t, rules{anyAlarm: true}); !errors.Is(err, ErrForeignSignature) {
		t.Errorf("without M14 the chain stays open as well: %v", err)
	}
}
