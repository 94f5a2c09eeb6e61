package main

import (
	"context"
	"errors"
	"time"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/wait"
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
}

// openCluster starts this machine's part. It does not wait for the other machines.
func openCluster(cfg *config, opt driver.Options) (*cluster, error) {
	if cfg.nodeKey != nil {
		opt.NodeKey = cfg.nodeKey
		opt.PeerKey = cfg.peerKey
	}
	opt.ChangeRegister = signstate.Change
	node, err := driver.New(opt)
	if err != nil {
		return nil, err
	}
	c := &cluster{node: node}
	c.update = node.UpdateRegister
	if err := node.Start(); err != nil {
		return nil, errors.Join(err, node.Close())
	}
	return c, nil
}

// decide returns the entry of the cluster for the HRS of want. A majority has it on disk, and no other entry can ever
// be decided for this HRS. So it is safe to sign it at any later time.
func (c *cluster) decide(ctx context.Context, v *validator, key signstate.Key, want signstate.Entry) (signstate.Entry,
	error,
) {
	c.letLeaderBegin(ctx, v.ID, want.HRS)
	self, now := signstate.MachineOf(string(c.node.ID())), time.Now().UnixNano()
	state, err := c.update(ctx, signstate.SignRequest(v.ID, key, self, want, now))
	if chain, ok := signstate.Find(state, v.ID); ok { // a refusal has a decided state too
		v.memory.Add(chain)
		if request := signstate.WitnessRequest(chain, self, want.Height, now); request != nil {
			_, _ = c.update(ctx, request) // the decision stands either way, and the next vote tries again
		}
	}
	if err != nil {
		return signstate.Entry{}, err
	}
	return signstate.Decided(state, v.ID, want.HRS)
}

// letLeaderBegin waits on other machines until the leader has installed an entry for the HRS, for leaderFirst at
// most.
func (c *cluster) letLeaderBegin(ctx context.Context, chain string, p signstate.HRS) {
	ctx, cancel := context.WithTimeout(ctx, leaderFirst)
	defer cancel()
	for {
		changed := c.node.Changed()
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

// newest returns the newest HRS of an open chain that this machine has in its register. It may not be decided yet.
func newest(s core.Status, chain string) signstate.HRS {
	if c, ok := signstate.Find(s.Cfg.Register, chain); ok && c.Open() {
		return c.Entries[0].HRS
	}
	return signstate.HRS{}
}

// watchNodes makes this machine unfit to lead while none of its nodes of a chain takes part in consensus, but other
// nodes do. Then another machine should lead, because every request waits for the leader's node. A machine that cannot
// read the register is unfit as well, because it would refuse the requests of all. It also notes when each chain
// advances.
func (c *cluster) watchNodes(ctx context.Context, validators []*validator) {
	behind := map[*validator]time.Time{} // since when
	seen := map[*validator]signstate.HRS{}
	reported := core.Fit
	for now := range wait.Ticks(ctx, maxBehind/10, nil) {
		fitness := core.Fit
		if _, err := signstate.Parse(c.node.Status().Cfg.Register); err != nil {
			fitness = core.Unfit
		}
		for _, v := range validators {
			hrs := newest(c.node.Status(), v.ID)
			if hrs != seen[v] {
				seen[v] = hrs
				v.advanced.Store(&now)
			}
			since, was := behind[v]
			switch {
			case hrs.Compare(v.latest()) <= 0:
				delete(behind, v)
			case !was:
				behind[v] = now
			case now.Sub(since) > maxBehind:
				fitness = core.Unfit
			}
		}
		if fitness != reported {
			c.node.SetFitness(fitness)
			reported = fitness
		}
	}
}
