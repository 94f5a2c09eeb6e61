package raftifytest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

func TestClockStaysWithinItsDrift(t *testing.T) {
	r := raftifytest.NewRand(1)
	for range 200 {
		c := raftifytest.NewClock(r, 0.01)
		a := c.Now(time.Second)
		b := c.Now(3 * time.Second)
		for _, d := range []int64{b.Mono - a.Mono, b.Boot - a.Boot, b.Real - a.Real} {
			if d < 1979*1e6 || d > 2021*1e6 {
				t.Fatalf("a clock saw %v in 2s", time.Duration(d))
			}
		}
		c.Suspend(3*time.Second, true)
		c.StepReal(4*time.Second, -time.Hour)
		e := c.Now(4 * time.Second)
		if e.Mono != b.Mono || e.Boot <= b.Boot || e.Real >= b.Real {
			t.Fatalf("%+v after %+v asleep and stepped back", e, b)
		}
	}
}

// note is a Record and a Payload that logs its calls.
type note struct {
	name string
	sync bool
	log  *[]string
}

func (n note) add(call string)      { *n.log = append(*n.log, call+" "+n.name) }
func (n note) NeedsSync() bool      { return n.sync }
func (n note) Apply()               { n.add("apply") }
func (n note) Done(core.Instant)    { n.add("done") }
func (n note) Lost()                { n.add("lost") }
func (n note) Receive(core.Instant) { n.add("receive") }
func (n note) String() string       { return n.name }

// wantLog runs the cluster briefly, compares the log with want, and clears the log.
func wantLog(t *testing.T, c *raftifytest.Cluster, log *[]string, want string) {
	t.Helper()
	if err := c.Run(beat / 4); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(*log, ", "); got != want {
		t.Fatalf("got %q, want %q", got, want)
	}
	*log = nil
}

func TestCrashLosesTheLatestWrites(t *testing.T) {
	byKept := []string{"lost d, lost c, lost b", "lost d, lost c", "lost d, apply c", "apply c, apply d"}
	for keep, want := range byKept {
		c := raftifytest.NewCluster(raftifytest.Config{Stopped: true})
		c.Start("1")
		n := c.Node("1")
		var log []string
		write := func(name string, sync bool) {
			n.Input(func(core.Instant) { n.Disk.Write(note{name, sync, &log}) })
		}
		n.Disk.Hang(true)
		write("a", true)
		wantLog(t, c, &log, "")
		n.Disk.Hang(false)
		write("b", false)
		wantLog(t, c, &log, "apply a, done a, apply b, done b")
		write("c", true)
		write("d", true)
		c.CrashKeeping("1", keep)
		wantLog(t, c, &log, want)
	}
}

func TestPacketsWaitForLinksAndNodes(t *testing.T) {
	c := raftifytest.NewCluster(raftifytest.Config{Net: raftifytest.NetRates{Keep: 1}})
	var log []string
	c.Net.Cut("1", "2")
	c.Pause("3")
	for _, link := range [][2]core.NodeID{{"1", "2"}, {"2", "1"}, {"1", "3"}} {
		c.Net.Send(raftifytest.Packet{From: link[0], To: link[1], Payload: note{name: string(link[1]), log: &log}})
	}
	wantLog(t, c, &log, "receive 1")
	c.Net.Heal()
	wantLog(t, c, &log, "receive 2")
	c.Resume("3")
	wantLog(t, c, &log, "receive 3")
}
