package apptest

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// Now returns the time of the next transaction, in UTC. It begins at the genesis, and only Wait and WaitUntil move it.
func (c *Chain) Now() time.Time { return time.UnixMilli(c.nowMs).UTC() }

// Wait lets time pass on the chain, see [Chain.WaitUntil].
func (c *Chain) Wait(d time.Duration) []block.Event {
	c.t.Helper()
	return c.WaitUntil(c.Now().Add(d))
}

// WaitUntil sets the chain's clock to a later time. It does not wait itself. Scheduled messages and the steps of a
// migration are executed at their times, up to and including t. WaitUntil returns their events. A message that fails
// does not fail the test: it is logged, and has the event [chain.EventDueFailed] or [chain.EventDuePostponed]. One that
// fails with [chain.ErrMapChanged] does, and so does one that schedules itself again and again without a pause. A
// step of a migration that fails also fails the test.
func (c *Chain) WaitUntil(t time.Time) (events []block.Event) {
	c.t.Helper()
	if t.Before(c.Now()) {
		c.t.Fatalf("the clock of the chain is at %v, and cannot go back to %v", c.Now(), t)
	}
	defer func() { c.rounds = rounds }()
	for blocks, unpaused := 0, 0; ; blocks++ {
		dueMs, waits := c.state.NextDue()
		if !waits || dueMs > t.UnixMilli() {
			c.nowMs = t.UnixMilli()
			return events
		}
		if blocks == thoroughBlocks {
			c.rounds = 1
		}
		typ, err := c.state.Backlog()
		if unpaused++; typ == "" {
			unpaused = 0
		}
		if err != nil || unpaused > runawayBlocks {
			c.t.Fatalf("the scheduled message %s runs away: it has been due at once for %d blocks (%v)", typ,
				runawayBlocks, cmp.Or(err, errors.New("does it schedule itself without a pause?")))
		}
		c.nowMs = max(c.nowMs, dueMs)
		events = append(events, c.ownBlock()...)
	}
}

// runawayBlocks is how many blocks of scheduled messages may follow each other without a pause.
const runawayBlocks = 500

// thoroughBlocks is how many blocks of one Wait get all rounds. A year of hourly messages would take minutes with them.
const thoroughBlocks = 3

// ownBlock adds a block without a transaction of a client, and returns its events.
func (c *Chain) ownBlock(txs ...*chain.Tx) []block.Event {
	c.t.Helper()
	spec := chain.BuildSpec{Proposer: "apptest", Term: 1, NowMs: c.nowMs}
	spec.OnScheduled = func(s chain.Scheduled) {
		if s.Fault != nil {
			c.t.Logf("%s fails at %v: %s\n%s", s.Name, c.Now(), s.Fault.Message, s.Fault.Stack)
		}
	}
	b, next, results, err := c.ex.Build(c.state, spec, txs)
	if err != nil {
		c.t.Fatal(err)
	}
	if b == nil {
		c.t.Fatal(results[0].Err)
	}
	c.accept(b, next)
	if next.Events() == nil {
		return nil
	}
	return next.Events().List
}

// Upgrade switches the chain to another version of the application, and runs its [chain.OnMigrate]. The steps of a
// [chain.MovedMap] follow in Wait, one for each [chain.StepPause]. So a test can send messages between them. The test
// fails where a cluster would refuse the switch, and if the version cannot read or convert some entry of a map, or
// a waiting message. The chain must have neither listeners nor approvers.
func (c *Chain) Upgrade(next chain.App) {
	c.t.Helper()
	c.versions = append([]chain.App{next}, c.versions...)
	ex, err := chain.New(c.genesis, c.versions...)
	if err != nil {
		c.t.Fatal(err)
	}
	if err := checkState(c.t.Context(), ex, c.state, next.CodeVersion()); err != nil {
		c.t.Fatal(err)
	}
	if _, err := ex.TryMigrate(c.t.Context(), c.state, next.CodeVersion()); err != nil {
		c.t.Fatalf("the trial of version %s: %v", next.CodeVersion(), err)
	}
	c.ex = ex
	c.app = next
	for _, typ := range []string{chain.ProposeUpgrade, chain.InitiateUpgrade, chain.ActivateUpgrade} {
		tx, err := ex.SignUpgrade(c.state, Key(processor), chain.UpgradeMessage{Type: typ, Version: next.CodeVersion()})
		if err != nil {
			c.t.Fatal(err)
		}
		c.ownBlock(tx)
	}
}

// Migrating reports whether the migration of a [chain.MovedMap] has not ended.
func (c *Chain) Migrating() bool { return c.state.Migration() != nil }

// atOtherDate calls fn on 28 July 2000, at 07:07:11 UTC.
func atOtherDate(t *testing.T, fn func()) {
	t.Helper()
	synctest.Test(t, func(*testing.T) {
		<-time.After(time.Until(time.Date(2000, time.July, 28, 7, 7, 11, 0, time.UTC)))
		fn()
	})
}

// zones belongs to the process, as time.Local does. At any time, one of the two has another date than UTC. They are
// made before any test begins, because other goroutines may see them.
var zones = struct {
	sync.Mutex
	others []*time.Location
}{others: []*time.Location{time.FixedZone("WEST", -(11*60+30)*60), time.FixedZone("EAST", (13*60+45)*60)}}

// inOtherZones calls fn in each of two time zones, until it returns an error.
func inOtherZones(fn func() error) error {
	zones.Lock()
	defer zones.Unlock()
	defer setZone(time.Local)
	for _, zone := range zones.others {
		setZone(zone)
		if err := fn(); err != nil {
			return fmt.Errorf("%w (the second one had another local time zone)", err)
		}
	}
	return nil
}

// setZone changes the local time zone. Go has no other way than this write, which races with each time.Now of a
// parallel test. That is harmless: the write is one word, and the reader gets one zone or the other.
//
//go:norace
//go:noinline
func setZone(zone *time.Location) { time.Local = zone }
