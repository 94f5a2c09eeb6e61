package driver

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

var (
	errOtherChoice = errors.New("another choice was made for this place")
	errPassed      = errors.New("a later place was decided already")
)

// choice encodes a request for the test register, which also becomes the register's value if it is accepted. The
// register accepts one choice for each numbered place, and the place number never decreases.
func choice(place uint64, id core.NodeID) []byte {
	return append(binary.BigEndian.AppendUint64(nil, place), id...)
}

func choose(value, request []byte) ([]byte, error) {
	if len(value) > 0 {
		switch have, want := binary.BigEndian.Uint64(value), binary.BigEndian.Uint64(request); {
		case want < have:
			return nil, errPassed
		case want == have && string(value) != string(request):
			return nil, errOtherChoice
		}
	}
	return request, nil
}

// All nodes compete for each place while leaders transfer leadership or are closed. At most one choice per place may be
// reported as decided, and no later read may return an earlier place.
func TestRegisterDecidesOnce(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	c.leader()
	places := uint64(60)
	if testing.Short() {
		places = 20
	}
	decided := map[uint64]core.NodeID{}
	var mu sync.Mutex
	for place := uint64(1); place <= places; place++ {
		var wg sync.WaitGroup
		for _, id := range c.ids {
			wg.Go(func() {
				n := c.node(id)
				value, err := n.UpdateRegister(testContext(t), choice(place, id))
				switch {
				case err == nil:
					mu.Lock()
					defer mu.Unlock()
					if other, ok := decided[place]; ok {
						t.Errorf("place %d was decided for %s and for %s", place, other, id)
					}
					decided[place] = id
				case errors.Is(err, ErrClosed): // the leader is closed below
				case !errors.Is(err, errOtherChoice) || binary.BigEndian.Uint64(value) != place:
					t.Errorf("place %d: %s gets %v, value %x", place, id, err, value)
				}
			})
		}
		switch leader := c.leader(); place % 4 {
		case 1:
			_ = c.node(leader).Transfer(testContext(t), "") // it may already have lost leadership
		case 3:
			if err := c.node(leader).Close(); err != nil {
				t.Error(err)
			}
			c.start(leader, nil)
		}
		wg.Wait()
		for _, id := range c.ids {
			if value, err := c.node(id).ReadRegister(testContext(t)); err != nil ||
				binary.BigEndian.Uint64(value) < place && decided[place] != "" {
				t.Fatalf("%s reads %x after place %d was decided: %v", id, value, place, err)
			}
		}
	}
	if len(decided) < int(places)/2 {
		t.Errorf("only %d of %d places were decided", len(decided), places)
	}
}

func TestRegisterErrors(t *testing.T) {
	c := newCluster(t, "a")
	n := c.node(c.leader())
	if _, err := n.UpdateRegister(testContext(t), make([]byte, core.MaxRegisterBytes+1)); !errors.Is(err,
		ErrRegisterTooLong) {
		t.Errorf("a long request: %v", err)
	}
	if value, err := n.UpdateRegister(testContext(t), choice(5, "a")); err != nil ||
		string(value) != string(choice(5, "a")) {
		t.Errorf("a single node decides %x, %v", value, err)
	}
	if value, err := n.UpdateRegister(testContext(t), choice(4, "a")); !errors.Is(err, errPassed) ||
		string(value) != string(choice(5, "a")) {
		t.Errorf("a refused request returns %x, %v", value, err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := n.ReadRegister(testContext(t)); !errors.Is(err, ErrClosed) {
		t.Errorf("a read after Close: %v", err)
	}
	n = c.start("a", func(o *Options) { o.ChangeRegister = nil })
	if _, err := n.ReadRegister(testContext(t)); !errors.Is(err, ErrNoRegister) {
		t.Errorf("without a function: %v", err)
	}
}

// A caller may modify its request and the returned value without affecting the register.
func TestRegisterSharesNoMemory(t *testing.T) {
	c := newCluster(t, "a")
	n := c.node(c.leader())
	request := choice(5, "a")
	value, err := n.UpdateRegister(testContext(t), request)
	if err != nil {
		t.Fatal(err)
	}
	request[0], value[1] = 1, 1
	if value, err := n.ReadRegister(testContext(t)); err != nil || string(value) != string(choice(5, "a")) {
		t.Errorf("the register has changed to %x, %v", value, err)
	}
}

// If the register function panics or is not idempotent, the request is refused and the leader keeps working.
func TestFaultyRegisterFunction(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	for _, id := range c.ids {
		if err := c.node(id).Close(); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range c.ids {
		c.start(id, func(o *Options) {
			o.ChangeRegister = func(value, request []byte) ([]byte, error) {
				switch string(request) {
				case "count":
					return append(value, 'x'), nil
				case "panic":
					panic("no such request")
				}
				return request, nil
			}
		})
	}
	n := c.node(c.leader())
	for _, request := range []string{"count", "panic"} {
		if _, err := n.UpdateRegister(testContext(t), []byte(request)); !errors.Is(err, ErrRegisterFunction) {
			t.Errorf("%s: %v", request, err)
		}
	}
	if value, err := n.UpdateRegister(testContext(t), []byte("new")); err != nil || string(value) != "new" {
		t.Errorf("after the refused requests: %q, %v", value, err)
	}
}

// Without a majority, a request waits until its context is cancelled.
func TestRegisterWaitsForALeader(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	leader := c.leader()
	c.net.isolate(leader, true)
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	go func() {
		_, err := c.node(leader).UpdateRegister(ctx, choice(1, leader))
		result <- err
	}()
	other := c.leader(leader)
	if _, err := c.node(other).UpdateRegister(testContext(t), choice(1, other)); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-result:
		t.Fatalf("a node that reaches no majority gets %v", err)
	default:
	}
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of its context: %v", err)
	}
	c.net.isolate(leader, false)
	if _, err := c.node(leader).UpdateRegister(testContext(t), choice(1, leader)); !errors.Is(err, errOtherChoice) {
		t.Errorf("%s may choose again: %v", leader, err)
	}
}

// This example implements a lock with a fencing token. The holder sends the token with every request, and the receiver
// rejects tokens lower than the highest it has seen. The lock survives leader changes and does not depend on clocks.
func ExampleNode_UpdateRegister() {
	// The register contains "NUMBER HOLDER". A request is a node's id to acquire the lock, or "-id" to release it.
	lock := func(value, request []byte) ([]byte, error) {
		var number int
		var holder string
		_, _ = fmt.Sscan(string(value), &number, &holder) // the register is empty at first
		switch who := string(request); {
		case who == holder, who[0] == '-' && who[1:] != holder:
			return value, nil // already applied
		case who[0] == '-':
			return fmt.Appendf(nil, "%d", number), nil
		case holder != "":
			return nil, fmt.Errorf("%s has the lock", holder)
		default:
			return fmt.Appendf(nil, "%d %s", number+1, who), nil
		}
	}
	// A real program sets Options.ChangeRegister to lock, and calls node.UpdateRegister(ctx, []byte(id)).
	var value []byte
	for _, request := range []string{"a", "b", "-a", "b"} {
		next, err := lock(value, []byte(request))
		if err != nil {
			fmt.Println(err)
			continue
		}
		value = next
		fmt.Println(string(value))
	}
	// Output:
	// 1 a
	// a has the lock
	// 1
	// 2 b
}
