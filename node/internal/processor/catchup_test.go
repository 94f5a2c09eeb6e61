package processor

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// fresh gives a stopped node an empty data directory.
func (c *testCluster) fresh(i int) {
	c.t.Helper()
	c.cfgs[i].DataDir += ".fresh"
}

// pruneBelow prunes the blocks below height h on the given running nodes. It waits until their checkpoints allow that.
func (c *testCluster) pruneBelow(h block.Height, is ...int) {
	c.t.Helper()
	for _, i := range is {
		c.until("the blocks are gone", func() bool {
			_, err := c.nodes[i].store.PruneBlocks(h)
			if err != nil {
				c.t.Fatal(err)
			}
			return c.nodes[i].store.Base() >= h
		})
	}
}

// within returns a context that times out after waitTimeout.
func within(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

// caughtUp waits until a node has caught up to height h. The node must have installed a snapshot if and only if its
// sync mode is ModeState.
func (c *testCluster) caughtUp(i int, h block.Height) {
	c.t.Helper()
	c.follows(i, h)
	mode, installs := c.cfgs[i].Sync.Mode, c.nodes[i].finals.InstallCount()
	if (installs > 0) != (mode == settings.ModeState) {
		c.t.Fatalf("%s, in mode %v, installed %d snapshots", c.cfgs[i].ID, mode, installs)
	}
}

// follows waits until a node is ready and has reached height h.
func (c *testCluster) follows(i int, h block.Height) {
	c.t.Helper()
	n := c.nodes[i]
	c.until("the node has caught up", func() bool {
		select {
		case err := <-n.done:
			c.t.Fatalf("%s stopped with %v", c.cfgs[i].ID, err)
		default:
		}
		return n.finals.Height() >= h && n.Ready() == nil
	})
}

// TestFastSync verifies that a node with an empty directory catches up even though the leader has pruned blocks that
// it needs. The node installs a snapshot, returns the original receipts, and becomes a voter.
func TestFastSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		away, other := (lead+1)%3, (lead+2)%3
		ctx := within(t)
		receipts := map[uint64]api.Receipt{}
		for nonce := range uint64(60) {
			if nonce == 20 {
				c.stop(away)
				c.fresh(away)
			}
			r, err := c.nodes[lead].Submit(ctx, c.transfer(0, nonce, pub(c.users[1]), "1"))
			if err != nil {
				t.Fatal(err)
			}
			receipts[nonce] = r
		}
		c.until("a state is stored", func() bool {
			a, _ := c.nodes[lead].store.Checkpoint()
			b, _ := c.nodes[other].store.Checkpoint()
			return a.Height >= 40 && b.Height >= 40
		})
		c.pruneBelow(30, lead)
		c.start(away)
		c.caughtUp(away, 60)
		n := c.nodes[away]
		for nonce, r := range receipts {
			if nonce%7 > 0 {
				continue
			}
			r.Events = "" // events are transferred separately
			if a, err := n.client.Receipt(ctx, c.cfgs[other].ID, peerapi.ReceiptQuery{Tx: r.Hash}); err != nil || !a.Found || a.Receipt != r {
				t.Errorf("nonce %d, from another node: %+v %v, was %+v", nonce, a, err, r)
			}
			if f, err := n.others.oldBlocks.Block(ctx, r.Height); err != nil || f.Block.Hash() != r.BlockHash {
				t.Errorf("block %d, from another node: %v", r.Height, err)
			}
		}
		if a, err := n.client.Receipt(ctx, c.cfgs[other].ID, peerapi.ReceiptQuery{Tx: block.Hash{7}}); err != nil || a.Found || a.Base > 1 ||
			a.Height < 60 {
			t.Errorf("unknown transaction, from another node: %+v %v", a, err)
		}
		for _, nonce := range []uint64{0, 25, 45, 59} {
			r, err := n.Submit(ctx, c.transfer(0, nonce, pub(c.users[1]), "1"))
			if err != nil || r != receipts[nonce] {
				t.Errorf("nonce %d, sent again: %+v %v, was %+v", nonce, r, err, receipts[nonce])
			}
			if r, ok, err := n.Receipt(ctx, receipts[nonce].Hash); err != nil || !ok || r != receipts[nonce] {
				t.Errorf("nonce %d, looked up: %+v %v %v", nonce, r, ok, err)
			}
			f, err := n.Final(ctx, receipts[nonce].Height)
			if err != nil || f.Block.Hash() != receipts[nonce].BlockHash {
				t.Errorf("block %d: %v", receipts[nonce].Height, err)
			}
		}
		var bad *api.Error
		if _, err := n.Submit(ctx, c.transfer(0, 7, pub(c.users[2]), "1")); !errors.As(err, &bad) || bad.Status != 409 {
			t.Errorf("another transaction with a used nonce: %v", err)
		}
		if _, ok, err := n.Receipt(ctx, block.Hash{7}); ok || err != nil {
			t.Errorf("unknown transaction: %v %v", ok, err)
		}
		c.until("the chain is filled in", func() bool { return n.store.Base() <= 1 })
		for nonce, r := range receipts {
			have, ok, err := n.finals.Receipt(r.Hash)
			events, _ := n.finals.Events(r.Height)
			if have.Events = api.NewTxEvents(events, r.Index); r.Events == "" || err != nil || !ok || have != r {
				t.Errorf("nonce %d, filled in: %+v %v %v, was %+v", nonce, have, ok, err, r)
			}
		}
		c.untilVoters(0, 1, 2)
		c.nonce = 60
		c.pay(away, 1)
		c.stop(other)
		c.pay(away, 1)
		c.pay(lead, 1)
		c.stop(away)
		c.start(away)
		c.start(other)
		c.pay(away, 1)
		c.settled()
	})
}

// TestBlockSyncExecutesAll verifies that a node in sync mode "block" executes every missing block, including those that
// its peers have to read from disk.
func TestBlockSyncExecutesAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, func(cfg *Config) { cfg.Sync.Mode = settings.ModeBlock })
		away, other := (lead+1)%3, (lead+2)%3
		c.pay(lead, 1)
		c.stop(away)
		c.fresh(away)
		c.pay(lead, 40)
		for _, i := range []int{lead, other} { // the restart clears the blocks in memory
			c.stop(i)
			c.start(i)
			c.leader()
		}
		c.start(away)
		c.caughtUp(away, 41)
		if base := c.nodes[away].store.Base(); base > 1 {
			t.Errorf("the chain begins at %d", base)
		}
		c.lead(away)
		c.pay(away, 1)
		c.settled()
	})
}

// TestPin verifies that a node stops if the chain contradicts its trusted block, whether or not it already stores a
// block at that height.
func TestPin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start(0)
		c.leader()
		c.pay(0, 3)
		good, err := c.nodes[0].Final(within(t), 2)
		if err != nil {
			t.Fatal(err)
		}
		c.stop(0)
		c.cfgs[0].Sync.Pin = settings.Pin{Height: 2, Hash: block.Hash{2}.String()}
		if _, err := New(c.cfgs[0]); !errors.Is(err, fastsync.ErrUntrusted) {
			t.Errorf("a stored block: %v", err)
		}
		c.cfgs[0].Sync.Pin = settings.Pin{Height: 2, Hash: good.Block.Hash().String()}
		c.start(0)
		c.leader()
		c.pay(0, 1)
		c.stop(0)
		c.cfgs[0].Sync.Pin = settings.Pin{Height: 5, Hash: block.Hash{2}.String()}
		c.start(0)
		c.leader()
		n := c.nodes[0]
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_, _ = n.Submit(ctx, c.transfer(0, 4, pub(c.users[1]), "1"))
		select {
		case err := <-n.done:
			if !errors.Is(err, fastsync.ErrUntrusted) {
				t.Errorf("a new block: %v", err)
			}
		case <-time.After(waitTimeout):
			t.Fatal("the node goes on")
		}
		c.nodes[0] = nil
		if signed, _ := n.store.SignerRecord(); signed >= 5 {
			t.Error("a block that contradicts the pin was signed")
		}
	})
}

// TestFastSyncOfOldDir verifies that a node that returns with its old directory after a long absence installs a
// snapshot, and does not lose the transactions that clients submit to it in the meantime.
func TestFastSyncOfOldDir(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		away, other := (lead+1)%3, (lead+2)%3
		c.pay(away, 25)
		c.stop(away)
		c.pay(lead, 50)
		c.until("a state is stored", func() bool {
			a, _ := c.nodes[lead].store.Checkpoint()
			b, _ := c.nodes[other].store.Checkpoint()
			return a.Height >= 60 && b.Height >= 60
		})
		for _, i := range []int{other, lead} { // the restart clears the blocks in memory
			c.stop(i)
			c.start(i)
			c.leader()
		}
		c.pruneBelow(50, lead, other)
		c.start(away)
		c.pay(away, 1) // its block may be below or above the snapshot
		c.caughtUp(away, 76)
		c.pay(away, 1)
		n := c.nodes[away]
		c.until("all that others have is filled in", func() bool { return n.store.Base() == 50 })
		// A receipt that every node has pruned is no longer available.
		var bad *api.Error
		if _, err := n.Submit(within(t), c.transfer(0, 3, pub(c.users[1]), "1")); !errors.As(err, &bad) ||
			bad.Status != 410 {
			t.Errorf("a transaction of which nobody has the receipt: %v", err)
		}
		c.stop(away)
		c.start(away)
		c.follows(away, 77)
	})
}

// TestSyncFrom verifies that a node in sync mode ModeFrom installs the snapshot at the given height and then has every
// block from that height on. It fetches them from the other nodes' sync listeners (Sync.Listen).
func TestSyncFrom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		for i := range 2 {
			c.cfgs[i].Sync.Listen = address(i) + ":7003"
		}
		c.startAll()
		c.leader()
		c.pay(0, 30)
		c.stop(2)
		c.until("a node leads", func() bool { return c.nodes[0].Leading() || c.nodes[1].Leading() })
		c.pay(0, 20)
		var from block.Height
		c.until("both have a state of one height", func() bool {
			a, err := c.nodes[0].store.Checkpoints()
			b, err2 := c.nodes[1].store.Checkpoints()
			if err != nil || err2 != nil {
				t.Fatal(err, err2)
			}
			for _, x := range a {
				for _, y := range b {
					if x.Height == y.Height && x.Height > 10 {
						from = x.Height
						return true
					}
				}
			}
			return false
		})
		c.fresh(2)
		c.cfgs[2].Sync.Mode = settings.ModeFrom(from)
		c.cfgs[2].Sync.Sources = []string{
			"http://" + c.nodes[0].ReadersAddr().String(),
			"http://" + c.nodes[1].ReadersAddr().String(),
		}
		c.start(2)
		c.follows(2, 50)
		n := c.nodes[2]
		if installs := n.finals.InstallCount(); installs != 1 {
			t.Errorf("%d snapshots were installed", installs)
		}
		for h := from; h <= 50; h++ {
			if _, err := n.finals.Final(h); err != nil {
				t.Errorf("block %d of a chain from %d on, wanted %d: %v", h, n.store.Base(), from, err)
			}
		}
	})
}

// has reports whether the log contains text.
func (s *sink) has(text string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Contains(s.buf.String(), text)
}

// TestBlockModeWithoutBlocks verifies that a node in sync mode "block" logs an error if all its peers have pruned the
// blocks that it needs. After a switch to mode "state", it catches up with the same directory.
func TestBlockModeWithoutBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.startAll()
		c.lead(0)
		c.pay(0, 5)
		c.stop(2)
		c.pay(0, 40)
		for _, i := range []int{0, 1} {
			c.stop(i)
			c.start(i)
			c.leader()
		}
		for _, i := range []int{0, 1} {
			c.until("a state is stored", func() bool { cp, _ := c.nodes[i].store.Checkpoint(); return cp.Height >= 20 })
		}
		c.pruneBelow(20, 0, 1)
		log := &sink{}
		c.cfgs[2].Sync.Mode, c.cfgs[2].Logger = settings.ModeBlock, zerolog.New(log)
		c.start(2)
		c.until("it says what is wrong", func() bool {
			return log.has("peer has pruned blocks that this node needs")
		})
		if h := c.nodes[2].finals.Height(); h >= 20 {
			t.Errorf("it is at height %d", h)
		}
		c.stop(2)
		c.cfgs[2].Sync.Mode = settings.ModeState
		c.start(2)
		c.caughtUp(2, 45)
	})
}
