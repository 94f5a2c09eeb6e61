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

func (r *register) sign(e Entry) error { return r.do(SignRequest("hub", key, 1, e)) }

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
	r, running := &register{t: t}, &Memory{}
	r.must(r.do(ImportRequest(nil, "hub", key, *precommit(100), 50)))
	for _, height := range []int64{101, 103, 104, 105, 106} {
		r.must(r.sign(voteAt(height, 'a', 60)))
		running.Add(r.chain())
	}
	for name, x := range map[string]struct {
		votes              []Entry
		foreign, restarted bool
	}{
		"own":                       {[]Entry{voteAt(101, 'a', 60)}, false, false},
		"above the newest":          {[]Entry{voteAt(107, 'a', 60)}, true, true},
		"older than the import":     {[]Entry{voteAt(107, 'a', 50)}, false, false},
		"at the imported place":     {[]Entry{voteAt(100, 'a', 60)}, false, false},
		"another block":             {[]Entry{voteAt(101, 'b', 60)}, true, false},
		"another time":              {[]Entry{voteAt(101, 'a', 61)}, true, false},
		"still in the register":     {[]Entry{voteAt(104, 'a', 61)}, true, true},
		"skipped":                   {[]Entry{voteAt(102, 'a', 60)}, true, false},
		"evidence":                  {[]Entry{voteAt(101, 'a', 60), voteAt(101, 'b', 60)}, true, true},
		"evidence below the import": {[]Entry{voteAt(99, 'a', 60), voteAt(99, 'b', 60)}, false, false},
		"evidence across a reset":   {[]Entry{voteAt(101, 'b', 40), voteAt(101, 'a', 60)}, false, false},
	} {
		foreign, restarted := running.Foreign(r.chain(), x.votes...), new(Memory).Foreign(r.chain(), x.votes...)
		if foreign != x.foreign || restarted != x.restarted {
			t.Errorf("%s: %v, and %v after a restart", name, foreign, restarted)
		}
	}
}

// falseAlarms replays a cluster's own votes to a signer that restarts, misses decisions and receives them late, while
// the chain is exported, closed, imported and reset. The clocks of the nodes are ahead.
func falseAlarms(t *testing.T, off rules) (alarms int) {
	t.Helper()
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		r, m := importedAt(t, off, 1), &Memory{rules: off}
		var own []Entry
		var states []Chain
		for now := range int64(300) {
			c := r.chain()
			states = append(states, c)
			next := voteAt(c.Newest().Height+1+random.Int64N(2), byte(1+random.IntN(2)), now+random.Int64N(3))
			switch random.IntN(30) {
			case 0:
				m = &Memory{rules: off}
			case 1:
				r.must(r.do(ExportRequest(r.state, "hub")), r.do(ImportRequest(r.state, "hub", key, c.Newest(), now)))
			case 2:
				r.must(r.do(AlarmRequest(c, next.Place)), r.do(ImportRequest(r.state, "hub", key, next.Place, now)))
			case 3:
				r.must(r.do(ImportRequest(r.state, "hub", key, next.Place, now)))
			case 4, 5:
				_, err := r.imports(Import{Genesis: &Genesis{1, next.Time, true}, Time: now})
				if err != nil && !errors.Is(err, ErrStarted) {
					r.refuses(ErrSameGenesis, err)
				}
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
				if m.Foreign(c, vote) {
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

// voteAfterLateAlarm closes a chain and opens it. Then the alarm of a second machine arrives.
func voteAfterLateAlarm(t *testing.T, off rules) error {
	t.Helper()
	r := importedAt(t, off, 100)
	early := ImportRequest(r.state, "hub", key, *precommit(108), 0)
	alarm := AlarmRequest(r.chain(), *precommit(105))
	r.must(r.vote("a", 101, 0), r.do(alarm))
	r.refuses(ErrForeign, r.vote("a", 101, 0))
	r.refuses(ErrMoved, r.do(early))
	r.refuses(ErrOld, r.do(ImportRequest(r.state, "hub", key, *precommit(104), 0)))
	_, err := r.imports(Import{File: precommit(104)})
	r.refuses(ErrOldFile, err)
	_, err = r.imports(Import{Sight: &Sight{Height: 103}})
	r.refuses(ErrSightBehind, err)
	_, err = r.imports(Import{Sight: running(105)})
	r.must(err, r.do(alarm))
	return r.vote("a", 110, 0)
}

func TestAlarm(t *testing.T) {
	if err := voteAfterLateAlarm(t, rules{}); err != nil {
		t.Error(err)
	}
}

func TestAlarm_Mutation(t *testing.T) {
	if err := voteAfterLateAlarm(t, rules{anyAlarm: true}); !errors.Is(err, ErrForeign) {
		t.Errorf("without M14 the chain stays open as well: %v", err)
	}
}
