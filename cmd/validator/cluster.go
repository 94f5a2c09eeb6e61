package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

const (
	// leaderFirst is how long a request waits for the decision of the leader's own node (M6). So votes come from the
	// view of one node, as long as that node works.
	leaderFirst = 50 * time.Millisecond
	// maxBehind is how long the node of a leader may ask for nothing while other nodes go on.
	maxBehind = time.Second
)

// updateRegister is Node.UpdateRegister.
type updateRegister func(ctx context.Context, request []byte) ([]byte, error)

// cluster decides together with the signers of the other machines.
type cluster struct {
	node   *driver.Node
	update updateRegister
	events broadcast
}

// openCluster starts this machine's part. It does not wait for the other machines.
func openCluster(cfg *config, opt driver.Options) (*cluster, error) {
	c := &cluster{}
	if cfg.nodeKey != nil {
		opt.NodeKey = cfg.nodeKey
		opt.PeerKey = cfg.peerKey
	}
	opt.ChangeRegister = signstate.Change
	opt.OnEvent = func(core.Event) { c.events.send() }
	node, err := driver.New(opt)
	if err != nil {
		return nil, err
	}
	c.node = node
	c.update = node.UpdateRegister
	if err := node.Start(); err != nil {
		return nil, errors.Join(err, node.Close())
	}
	return c, nil
}

// decide returns the entry of the cluster for the place of want. A majority has it on disk, and no other entry can ever
// be decided for this place. So it is safe to sign it at any later time.
func (c *cluster) decide(ctx context.Context, chain string, key signstate.Key, want signstate.Entry) (signstate.Entry,
	error,
) {
	c.letLeaderBegin(ctx, chain, want.Place)
	state, err := c.update(ctx, signstate.SignRequest(chain, key, signstate.MachineOf(string(c.node.ID())), want))
	if err != nil {
		return signstate.Entry{}, err
	}
	return signstate.Decided(state, chain, want.Place)
}

// letLeaderBegin waits on other machines until the leader has installed an entry for the place, for leaderFirst at
// most.
func (c *cluster) letLeaderBegin(ctx context.Context, chain string, p signstate.Place) {
	ctx, cancel := context.WithTimeout(ctx, leaderFirst)
	defer cancel()
	for {
		changed := c.events.next()
		if s := c.node.Status(); s.Leader == "" || s.Leader == c.node.ID() || p.Compare(newest(s, chain)) <= 0 {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// newest returns the newest place of an open chain that this machine has in its register. It may not be decided yet.
func newest(s core.Status, chain string) signstate.Place {
	if c, ok := signstate.Find(s.Cfg.Register, chain); ok && c.Open() {
		return c.Entries[0].Place
	}
	return signstate.Place{}
}

// watchNodes makes this machine unfit to lead while one of its CometBFT nodes does not take part in consensus, but
// other nodes do. Then another machine should lead, because every request waits for the leader's node.
func (c *cluster) watchNodes(ctx context.Context, signers []*signer) {
	tick := time.NewTicker(maxBehind / 10)
	defer tick.Stop()
	behind := map[*signer]time.Time{} // since when
	reported := core.Fit
	for {
		now, fitness := time.Now(), core.Fit
		for _, s := range signers {
			since, was := behind[s]
			switch {
			case newest(c.node.Status(), s.chain).Compare(s.latest()) <= 0:
				delete(behind, s)
			case !was:
				behind[s] = now
			case now.Sub(since) > maxBehind:
				fitness = core.Unfit
			}
		}
		if fitness != reported {
			c.node.SetFitness(fitness)
			reported = fitness
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// broadcast wakes all goroutines that wait.
type broadcast struct {
	mu sync.Mutex
	ch chan struct{}
}

// next returns a channel that the next send closes.
func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *broadcast) send() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}
