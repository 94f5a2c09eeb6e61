package processor

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/driver"
)

// TestGenesisMismatchIsReported gives one node a different genesis.json. Both that node and its peers must log the
// mismatch, and the node must not be ready while it follows a leader with a different file.
func TestGenesisMismatchIsReported(t *testing.T) {
	for what, change := range map[string]func(g *chain.Genesis){
		"chain id": func(g *chain.Genesis) { g.ChainID = "other" },
		"genesis block": func(g *chain.Genesis) {
			g.Balances = map[chain.PublicKey]map[string]chain.Amount{
				pub(testKey(99)): {chain.NativeAsset: chain.NewAmount(5)},
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				logs := make([]lockedLog, 3)
				c := newCluster(t, 3, nil)
				for i := range c.cfgs {
					c.cfgs[i].Logger = zerolog.New(&logs[i])
				}
				other := *c.genesis
				change(&other)
				c.cfgs[2].Genesis = &other
				c.startAll()
				c.until("the other two say it", func() bool {
					return logs[0].has(what, "node3") && logs[1].has(what, "node3")
				})
				c.until("it says it of both", func() bool {
					return logs[2].has(what, "node1") && logs[2].has(what, "node2")
				})
				c.lead(0)
				c.until("it is not ready, and says why", func() bool {
					err := c.nodes[2].Ready()
					return err != nil && strings.Contains(err.Error(), "install the same genesis.json")
				})
				c.until("the others are", func() bool { return c.nodes[0].Ready() == nil && c.nodes[1].Ready() == nil })
			})
		})
	}
}

// TestSyncRateIsChanged verifies that a rate limit that is set at run time delays subsequent sync responses, and that
// removing the limit ends the delay.
func TestSyncRateIsChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.cfgs[0].Sync.Listen = address(0) + ":7003"
		c.start(0)
		c.leader()
		c.pay(0, 1)
		n := c.nodes[0]
		fetch := func(waitTimeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, http.MethodGet,
				"http://"+n.ReadersAddr().String()+"/sync/v1/blocks?from=1&to=1", nil)
			if err != nil {
				return err
			}
			resp, err := c.http.Do(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close() //nolint:errcheck // only read from
			if _, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode != http.StatusOK {
				err = errors.New(resp.Status)
			}
			return err
		}
		c.until("the block is served", func() bool { return fetch(waitTimeout) == nil })
		n.SetSyncRate(1) // one byte a second after an initial burst
		c.until("an answer is held back", func() bool {
			return errors.Is(fetch(time.Second), context.DeadlineExceeded)
		})
		n.SetSyncRate(0)
		if err := fetch(waitTimeout); err != nil {
			t.Errorf("without a limit: %v", err)
		}
	})
}

// lockedLog is a log that can be read while it is written.
type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// has reports whether one line contains all words.
func (l *lockedLog) has(words ...string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
			return true
		}
	}
	return false
}

// TestPeersAreMoved changes a node's address. Once the other nodes' peer lists are updated, they must reach the node
// again and replicate blocks to it. SetPeers must reject a change to the node's own entry, and must not admit or
// lock out any node.
func TestPeersAreMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 3, nil)
		before := c.cfgs[0]
		stranger := slices.Clone(before.Peers)
		stranger[2].PublicKey = pubKey(testKey(77))
		c.untilVoters(0, 1, 2)
		c.pay(0, 1)
		for name, links := range map[string][]peer.Peer{"fewer": before.Peers[:2], "another key": stranger} {
			if err := c.nodes[2].SetPeers(links); !errors.Is(err, driver.ErrPeersChanged) {
				t.Errorf("%s, on node3: %v", name, err)
			}
			err := c.nodes[0].SetPeers(links)
			synctest.Wait()
			if key := c.nodes[0].peers.Key("node3"); err != nil || !key.Equal(before.Peers[2].PublicKey) {
				t.Errorf("%s: node1 admits the key %x for node3, %v", name, key, err)
			}
		}

		c.stop(2)
		links := slices.Clone(before.Peers)
		links[2].Addr = address(2) + ":7010"
		moved := &c.cfgs[2]
		moved.Listen, moved.Peers = links[2].Addr, links
		for i := range 2 {
			if err := c.nodes[i].SetPeers(links); err != nil {
				t.Fatal(err)
			}
		}
		c.start(2)
		c.until("both are linked to it", func() bool {
			return slices.Contains(c.nodes[0].link.Connected(), "node3") &&
				slices.Contains(c.nodes[1].link.Connected(), "node3")
		})
		c.until("it is ready", func() bool { return c.nodes[2].Ready() == nil })

		leader := c.leader()
		tx := c.transfer(0, 0, pub(c.users[1]), "1")
		receipt, err := finally(t.Context(), c.nodes[leader], tx)
		if err != nil {
			t.Fatal(err)
		}
		c.until("it has the block", func() bool { return c.nodes[2].Latest(t.Context()) >= receipt.Height })
	})
}
