package fairshare

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// model is a naive reference implementation of Pool, which uses linear searches of a list.
type model struct {
	max   int64
	slots []*modelSlot // ordered by the time when they were taken or last became idle or busy
}

type modelSlot struct {
	client int
	size   int64
	idle   bool
	name   int
}

func (m *model) held(client int) (sum int64) {
	for _, p := range m.slots {
		if p.client == client {
			sum += p.size
		}
	}
	return sum
}

func (m *model) used() (sum int64) {
	for _, p := range m.slots {
		sum += p.size
	}
	return sum
}

// reserve reports whether a client is granted size more units, and returns the slots that are evicted.
func (m *model) reserve(client int, size int64) (ok bool, gone []int) {
	for m.used()+size > m.max {
		share := func(c int) int64 {
			if c == client {
				return m.held(c) + size
			}
			return m.held(c)
		}
		most := share(client)
		for _, p := range m.slots {
			most = max(most, share(p.client))
		}
		victim := slices.IndexFunc(m.slots, func(p *modelSlot) bool { return p.idle && share(p.client) == most })
		if victim < 0 && most > share(client) {
			victim = slices.IndexFunc(m.slots, func(p *modelSlot) bool { return share(p.client) == most })
		}
		if victim < 0 {
			return false, gone
		}
		gone = append(gone, m.slots[victim].name)
		m.slots = slices.Delete(m.slots, victim, victim+1)
	}
	return true, gone
}

// A pool and the model give the same results for any sequence of operations.
func TestPoolFollowsTheModel(t *testing.T) {
	granted, refused, evicted := 0, 0, 0
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		m := &model{max: 1 + rng.Int64N(40)}
		p := NewPool(m.max)
		largest := 1 + rng.Int64N(5)
		slots := map[int]*Slot{}
		var gone []int
		clients := 1 + rng.IntN(6)
		for name := range 300 {
			gone = gone[:0]
			var wantGone []int
			var at int
			var chosen *modelSlot
			if len(m.slots) > 0 {
				at = rng.IntN(len(m.slots))
				chosen = m.slots[at]
			}
			switch op := rng.IntN(10); {
			case op < 5 || chosen == nil:
				client, size := rng.IntN(clients), 1+rng.Int64N(largest)
				var ok bool
				ok, wantGone = m.reserve(client, size)
				slots[name] = p.Acquire(clientOf(client), size, func() { gone = append(gone, name) })
				if (slots[name] != nil) != ok {
					t.Fatalf("seed %d, step %d: taken %v, want %v", seed, name, slots[name] != nil, ok)
				}
				if !ok {
					refused++
					break
				}
				granted++
				m.slots = append(m.slots, &modelSlot{client: client, size: size, name: name})
			case op < 7:
				slots[chosen.name].Release()
				slots[chosen.name].Release()
				m.slots = slices.Delete(m.slots, at, at+1)
			case op < 9:
				idle := rng.IntN(2) == 0
				slots[chosen.name].SetIdle(idle)
				if idle != chosen.idle {
					chosen.idle = idle
					m.slots = append(slices.Delete(m.slots, at, at+1), chosen)
				}
			default:
				size := 1 + rng.Int64N(2*largest)
				ok := !chosen.idle
				if ok && size > chosen.size {
					ok, wantGone = m.reserve(chosen.client, size-chosen.size)
				}
				if got := slots[chosen.name].Resize(size); got != ok {
					t.Fatalf("seed %d, step %d: resized %v, want %v", seed, name, got, ok)
				}
				if ok {
					chosen.size = size
				}
			}
			if !slices.Equal(gone, wantGone) {
				t.Fatalf("seed %d, step %d: %v gave way, want %v", seed, name, gone, wantGone)
			}
			evicted += len(gone)
			if p.Used() != m.used() || p.Used() > m.max {
				t.Fatalf("seed %d, step %d: %d units used, want %d of %d", seed, name, p.Used(), m.used(), m.max)
			}
		}
		for _, slot := range slots {
			if slot != nil {
				slot.Release()
			}
		}
		if p.Used() != 0 || len(p.clients) != 0 || len(p.order) != 0 {
			t.Fatalf("seed %d: %d units, %d clients remain", seed, p.Used(), len(p.clients))
		}
	}
	if granted < 1000 || refused < 1000 || evicted < 1000 {
		t.Fatalf("%d granted, %d refused, %d gave way: the test tried too little", granted, refused, evicted)
	}
}

func clientOf(i int) Client {
	return Client(fmt.Sprint("10.0.0.", i))
}

// TestFloodEvictsItself verifies that a client that holds less than its fair share is served even during a flood.
func TestFloodEvictsItself(t *testing.T) {
	const units = 100
	p := NewPool(units)
	evicted := 0
	for range 10 * units {
		p.Acquire(clientOf(1), 1, func() { evicted++ })
	}
	for i := range units / 2 {
		if p.Acquire(clientOf(2), 1, func() { t.Error("the small client gave way") }) == nil {
			t.Fatalf("refused with %d slots of %d", i, units)
		}
		if p.Acquire(clientOf(1), 1, func() {}) != nil {
			t.Fatal("the flood goes on")
		}
	}
	if evicted != units/2 {
		t.Errorf("%d slots gave way, want %d", evicted, units/2)
	}
}

func TestClientOf(t *testing.T) {
	for _, same := range [][2]string{
		{"10.0.0.1:80", "10.0.0.1:81"},
		{"10.0.0.1", "10.0.0.1:1"},
		{"[::ffff:10.0.0.1]:5", "10.0.0.1:6"},
		{"[2001:db8::1]:1", "[2001:db8::2]:1"},
		{"[fe80::1%eth0]:1", "[fe80::1%eth1]:1"},
		{"@", ""},
	} {
		if ParseClient(same[0]) != ParseClient(same[1]) {
			t.Errorf("%s and %s are two clients", same[0], same[1])
		}
	}
	for _, other := range [][2]string{{"10.0.0.1:80", "10.0.0.2:80"}, {"[2001:db8::1]:1", "[2001:db8:0:1::1]:1"}} {
		if ParseClient(other[0]) == ParseClient(other[1]) {
			t.Errorf("%s and %s are one client", other[0], other[1])
		}
	}
}
