package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// leaderHeadStart is how long a follower delays a sign request so that the request from the leader's CometBFT node
	// is decided first. As long as that node is healthy, all votes then reflect a single node's view of consensus
	// (M6).
	leaderHeadStart = 50 * time.Millisecond
	// maxBehind is how long this machine's CometBFT nodes may lag behind the cluster's latest sign request before the
	// machine declares itself unfit to lead.
	maxBehind = time.Second
)

// updateRegister applies a request to the replicated register and returns the new state. It is the signature of
// driver.Node.UpdateRegister.
type updateRegister func(ctx context.Context, request []byte) ([]byte, error)

// cluster is this machine's member of the raftify cluster in which the signers agree on what to sign.
type cluster struct {
	node   *driver.Node
	update updateRegister
}

// openCluster starts the local raftify node. It returns without waiting for the other machines to connect.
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

// decide proposes want and returns the entry that the cluster has decided for its height/round/step (HRS). The entry
// is on disk on a majority of the machines, and no other entry can ever be decided for that HRS, so it is safe to sign
// at any later time.
func (c *cluster) decide(ctx context.Context, v *validator, key signstate.Key, want signstate.Entry) (signstate.Entry,
	error,
) {
	c.waitForLeaderHeadStart(ctx, v.ID, want.HRS)
	self, now := signstate.MachineOf(string(c.node.ID())), time.Now().UnixNano()
	state, err := c.update(ctx, signstate.SignRequest(v.ID, key, self, want, now))
	if chain, ok := signstate.Find(state, v.ID); ok { // even a refused request returns the committed state
		v.decisions.Add(chain)
		if request := signstate.WitnessRequest(chain, self, want.Height, now); request != nil {
			_, _ = c.update(ctx, request) // best effort: the decision stands, and the next vote retries
		}
	}
	if err != nil {
		return signstate.Entry{}, err
	}
	return signstate.DecidedEntry(state, v.ID, want.HRS)
}

// waitForLeaderHeadStart blocks on a follower until the leader has installed an entry at or above p, or until
// leaderHeadStart has passed. It returns immediately if this machine is the leader or there is no leader.
func (c *cluster) waitForLeaderHeadStart(ctx context.Context, chain string, p signstate.HRS) {
	ctx, cancel := context.WithTimeout(ctx, leaderHeadStart)
	defer cancel()
	for {
		changed := c.node.Changed()
		if s := c.node.Status(); s.Leader == "" || s.Leader == c.node.ID() || p.Compare(latestLocalHRS(s, chain)) <= 0 {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// latestLocalHRS returns the latest height/round/step of a chain in this machine's copy of the register, or zero if
// the chain is not open. The entry may not have reached a majority yet.
func latestLocalHRS(s core.Status, chain string) signstate.HRS {
	if c, ok := signstate.Find(s.Cfg.Register, chain); ok && c.IsOpen() {
		return c.Entries[0].HRS
	}
	return signstate.HRS{}
}

// watchNodes marks this machine as unfit to lead while it cannot sign, so that another machine takes over. Otherwise
// every sign request would be delayed waiting for the leader's node. The other machines learn from the fitness whether
// this machine can sign.
//
// watchNodes also records when each chain last advanced. It runs until ctx is canceled.
func (c *cluster) watchNodes(ctx context.Context, validators []*validator) {
	seen := map[*validator]signstate.HRS{}
	reported := core.Fit
	for now := range wait.Ticks(ctx, maxBehind/10, nil) {
		election := c.node.Status()
		for _, v := range validators {
			hrs := latestLocalHRS(election, v.ID)
			if hrs != seen[v] {
				seen[v] = hrs
				v.advanced.Store(&now)
			}
			if hrs.Compare(v.latestHRS()) <= 0 {
				v.behindSince.Store(nil)
			} else {
				v.behindSince.CompareAndSwap(nil, &now)
			}
		}
		fitness := core.Fit
		if !canSign(election.Cfg.Register, validators) {
			fitness = core.Unfit
		}
		if fitness != reported {
			c.node.SetFitness(fitness)
			reported = fitness
		}
	}
}

// canSign reports whether this machine could sign for all of its open chains without the other machines' CometBFT
// nodes. It must be able to parse the register, and each chain needs the cluster's validator key and a connected node
// that keeps up with consensus.
func canSign(register []byte, validators []*validator) bool {
	state, err := signstate.Parse(register)
	return err == nil && !slices.ContainsFunc(validators, func(v *validator) bool {
		chain, _ := state.Find(v.ID)
		return chain.IsOpen() && (chain.Key != keyID(v.key) || !v.isConnected() || v.isBehind(chain))
	})
}
