package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/recovery"
	"github.com/baton-ha/baton/raftify/driver"
)

// Recovery returns the settings for package recovery. The error is about the genesis.
func (c Config) Recovery() (recovery.Config, error) {
	c.useMachine()
	ex, err := c.NewExecutor()
	if err != nil {
		return recovery.Config{}, err
	}
	return c.recovery(ex), nil
}

func (c *Config) recovery(ex *chain.Executor) recovery.Config {
	r := recovery.Config{
		ID: c.ID, ChainID: c.Genesis.ChainID, DataDir: c.DataDir, StateDir: c.StateDir, Disk: c.Machine.Disk,
		Executor: ex, ProcessorKey: c.ProcessorKey, Sections: c.Sections, Peer: c.Peer,
		MinElection: c.Raftify.Timings().MinElection, Logger: c.Logger,
	}
	if r.Peer.Net == nil {
		r.Peer.Net = driver.SystemNetwork()
	}
	for _, p := range c.Raftify.Peers {
		if string(p.ID) == c.ID {
			r.GossipAddr = p.Addr
		}
	}
	return r
}

// watchClusters stops the node when it meets another cluster of its chain (PROTOCOL F4).
func (n *Node) watchClusters(ctx context.Context) {
	if err := n.agent.Watch(ctx); err != nil {
		n.base.Fail(err)
	}
}

// awaitedCluster returns what a node without a cluster waits for (PROTOCOL R26), and "" for a member.
func (n *Node) awaitedCluster() string {
	if n.raft.Status().Cfg.Version.Ver > 0 {
		return ""
	}
	if s := n.agent.Stranger(); s != nil {
		return fmt.Sprintf("waiting to join the cluster of %s at %s, which is not in this node's config; if that "+
			"lasts, write new files for this machine with `member layout` there", s.ID, s.PeerAddr)
	}
	const joins = "waiting to join a cluster that has a leader; this node founds none, because %s; if the majority " +
		"is lost for good, use `recover start`"
	var founders []string
	for _, p := range n.cfg.Raftify.Peers {
		founders = append(founders, string(p.ID))
	}
	slices.Sort(founders)
	founders = founders[:min(n.cfg.Raftify.Expect, len(founders))]
	switch {
	case n.store.Import() == blockstore.ImportedJoins:
		return fmt.Sprintf(joins, "its chain was imported")
	case n.marker.Exists():
		return fmt.Sprintf(joins, n.cfg.ID+".member in state_dir records that it was a member")
	}
	return fmt.Sprintf("waiting to join a cluster that has a leader, or until all of %s run with new data folders "+
		"and found one (raftify.expect is %d)", strings.Join(founders, ", "), n.cfg.Raftify.Expect)
}

// logAwaitedCluster logs what the node waits for, until it is a member or ctx ends.
func (n *Node) logAwaitedCluster(ctx context.Context) {
	for pause := 3 * time.Second; ; pause = 30 * time.Second {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		why := n.awaitedCluster()
		if why == "" {
			return
		}
		n.log.Warn().Strs("connected", n.link.Connected()).Msg(why)
	}
}
