package recovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/wait"
)

// ErrRefused is returned by Start when the old cluster may still be alive, or when this node must not form the new
// one. The directory is unchanged.
var ErrRefused = errors.New("recovery refused")

// Options are an operator's choices for [Start].
type Options struct {
	// Lost are the ids of the members that are gone for good. All others have to answer.
	Lost []string
	// Sources are read in their order.
	Sources []Source
	// Genesis is the hash of block 0. Only a program without the chain's first version needs it, for an empty
	// directory.
	Genesis block.Hash
	// Origin is set if the files of all machines are new, restored from a backup.
	Origin *Origin
	// Force ignores addresses that accept a connection and give no status, and a revocation of this node's key. It drops
	// durable blocks above the commit that this program cannot reproduce, or this node cannot sign.
	Force bool
}

// Start makes a stopped node the only voter of a new cluster, after it has read the sources into its directory. The
// other nodes then join as on any other day. Start may be repeated, and must be after an error in a source. It returns
// [ErrRefused] and [blockstore.ErrInUse], among other errors.
func Start(ctx context.Context, cfg Config, o Options) (_ *Formation, err error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, cfg.explainDamage(err)
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	a, err := newAgent(cfg, store)
	if err != nil {
		return nil, err
	}
	own, err := a.Status()
	if err != nil {
		return nil, err
	}
	local := []*NodeStatus{own}
	for _, source := range o.Sources {
		if source.Directory == nil {
			continue // an archive has no configuration, and its height is known only after it is read
		}
		s, err := statusOf(source.Directory)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", source.Name, err)
		}
		local = append(local, s)
		own.Addresses = union(own.Addresses, s.Addresses)
	}
	if o.Origin != nil {
		own.Addresses = union(own.Addresses, o.Origin.Addresses)
	}

	replies := a.awaitStepDown(ctx, own)
	if err := errors.Join(ctx.Err(), a.refuseLiving(replies, &o)); err != nil {
		return nil, err
	}
	others := statusesOf(replies)
	lists, err := cfg.checkChoice(local, others, &o)
	if err != nil {
		return nil, err
	}

	if err := a.prepare(ctx, Intent{Position: own.Position, Addresses: own.Addresses}, &o); err != nil {
		return nil, err
	}
	if own, err = a.Status(); err != nil {
		return nil, err
	}
	if err := cfg.checkPrepared(own, others); err != nil {
		return nil, err
	}
	f := &Formation{First: own.Node}
	f.complete(own, cfg.admit(f, lists, others))
	return f, a.form(f)
}

// statusesOf returns the whole statuses among some replies.
func statusesOf(replies []Reply) (all []*NodeStatus) {
	for _, r := range replies {
		if r.Status != nil {
			all = append(all, r.Status)
		}
	}
	return all
}

const (
	// stepDownTimeouts is the number of election timeouts after which the nodes of a minority name no leader any more.
	stepDownTimeouts = 8
	// askEvery is the pause between two rounds of awaitStepDown.
	askEvery = 250 * time.Millisecond
)

// awaitStepDown asks all nodes until none names a leader, or until the leader has outlasted a loss of its majority. The
// survivors name their leader for a moment after that loss.
func (a *Agent) awaitStepDown(ctx context.Context, own *NodeStatus) []Reply {
	end := time.Now().Add(stepDownTimeouts * a.cfg.MinElection)
	for {
		late := time.Now().After(end)
		replies := a.client.askAll(ctx, own)
		led := slices.ContainsFunc(replies, func(r Reply) bool { return r.heard() != nil && r.heard().Leader != "" })
		if late || !led || !wait.Sleep(ctx, askEvery) {
			return replies
		}
	}
}

// refuseLiving returns ErrRefused if the replies show that another cluster may still commit blocks (PROTOCOL F1).
func (a *Agent) refuseLiving(replies []Reply, o *Options) error {
	clusters := map[block.Hash][]*NodeStatus{}
	for _, r := range replies {
		if s := r.heard(); s != nil && s.Leader != "" && (!s.unproven || a.outranks(s)) {
			return fmt.Errorf("%w: %.64q at %s belongs to a cluster that has a leader, %.64q; a node with an empty "+
				"data directory joins that cluster by itself", ErrRefused, s.ID, r.Addr, s.Leader)
		}
		if s := r.Status; s != nil {
			clusters[s.Cluster] = append(clusters[s.Cluster], s)
		}
	}
	// The other nodes keep running. So a majority of them may elect a leader right after it has answered.
	mayVote := func(s *NodeStatus) bool { return !s.Standby && len(s.Problems) == 0 }
	for _, r := range replies {
		switch s := r.Status; {
		case s != nil && majority(clusters[s.Cluster], mayVote):
			return fmt.Errorf("%w: %.64q at %s belongs to a cluster with a majority of voters that run, so it can "+
				"elect a leader without this node: see `status` there", ErrRefused, s.ID, r.Addr)
		case s != nil || !r.Listens || o.Force:
		case r.brief == nil:
			return fmt.Errorf("%w: something listens at %s and does not answer (%s): it may be a paused node; stop "+
				"it, or use --force if it is no node of this chain", ErrRefused, r.Addr, r.Error)
		case !slices.Contains(o.Lost, r.brief.ID):
			return fmt.Errorf("%w: %.64q at %s does not show its chain, because %s; if it has no data, you may "+
				"name it in --lost instead, and add it afterwards with `member add`",
				ErrRefused, r.brief.ID, r.Addr, r.Error)
		}
	}
	return nil
}

// checkChoice returns ErrRefused unless this node is the right one to form the cluster. local has its status, and then
// those of the directories among the sources. The result is that of memberLists.
func (c *Config) checkChoice(local, others []*NodeStatus, o *Options) ([]cluster.StoredPeers, error) {
	own := local[0]
	lists := c.memberLists(local, others)
	if o.Origin != nil {
		if err := refuseOldDisks(append([]*NodeStatus{own}, others...)); err != nil {
			return nil, err
		}
		lists = c.memberLists(nil, nil) // the restored config file has the members; a source has their old keys
	}
	if err := cmp.Or(c.refuseSilent(lists, others, o.Lost), c.refuseBetter(local, others)); err != nil {
		return nil, err
	}
	if c.revoked(own.Node, lists) && !o.Force {
		return nil, fmt.Errorf("%w: the old cluster has removed %s, or has another node key for it than %.16s, so a "+
			"thief may have this key: recover on another node, or with the newer files of this one; if there is "+
			"neither, use --force, and replace the key afterwards", ErrRefused, c.ID, block.Key(own.Key))
	}
	if own.Position.Tip.Height == 0 && len(o.Sources) == 0 {
		return nil, fmt.Errorf("%w: no node that answers has a block: name a copy of the chain with --from", ErrRefused)
	}
	return lists, nil
}

// refuseOldDisks returns ErrRefused if a node has been in a cluster. Its disk may have more blocks than the backup, so
// the restore would either lose them without need, or not go back to the backup (PROTOCOL F6).
func refuseOldDisks(nodes []*NodeStatus) error {
	for _, s := range nodes {
		if s.Members.Version.Ver > 0 {
			return fmt.Errorf("%w: %.64q at %.64s still has the data_dir or the state_dir of an old cluster, with "+
				"blocks up to %d: recover from that disk (RECOVERY.md), or stop the node and move both away to go "+
				"back to the backup", ErrRefused, s.ID, s.PeerAddr, s.Position.Tip.Height)
		}
	}
	return nil
}

// refuseBetter returns ErrRefused if another node has a better chain than the directories of this machine (PROTOCOL
// F2).
func (c *Config) refuseBetter(local, others []*NodeStatus) error {
	others = local[0].rivals(others)
	for _, s := range others {
		if slices.ContainsFunc(local, s.Formation.lost) {
			return fmt.Errorf("%w: an earlier recovery has ended the history on this machine, and %.64q at %.64s has "+
				"the new one: compare them with `recover show`, and run this command there, or stop that node for "+
				"good", ErrRefused, s.ID, s.PeerAddr)
		}
	}
	_, chosen := best(slices.Concat(local, others))
	tip := chosen.Position.Tip
	if slices.ContainsFunc(local, func(s *NodeStatus) bool { return s.Position.Tip == tip }) {
		return nil
	}
	return fmt.Errorf("%w: %.64q at %.64s has a better chain, up to block %d: start this node again, then stop that "+
		"one and run this command there", ErrRefused, chosen.ID, chosen.PeerAddr, tip.Height)
}

// rivals returns the nodes whose chains count against this one. That is all but those with the history that the last
// recovery of this node has ended.
func (s *NodeStatus) rivals(others []*NodeStatus) []*NodeStatus {
	return slices.DeleteFunc(slices.Clone(others), s.Formation.lost)
}

// checkPrepared returns an error if the directory cannot form the cluster after all. A source may have had no block,
// and Force may have dropped a block that another node has as a final one.
func (c *Config) checkPrepared(own *NodeStatus, others []*NodeStatus) error {
	if own.Position.Tip.Height == 0 {
		return errors.New("this node has no block: name a copy of the chain with --from")
	}
	for _, s := range own.rivals(others) {
		if s.Final.Height > own.Final.Height && !own.has(s.Final) {
			return fmt.Errorf("%.64q has the final block %d, which this node cannot keep: run `reinit --force` "+
				"here and start this node, then stop that one and run this command there", s.ID, s.Final.Height)
		}
	}
	return nil
}

// complete sets the chain, the term and the id of a formation (PROTOCOL F3).
func (f *Formation) complete(own *NodeStatus, invited []*NodeStatus) {
	f.Final = own.Final
	f.Tip = own.Position.Tip
	var clocks []int64
	for _, s := range append(invited, own) {
		clocks = append(clocks, s.Time)
		f.Term = max(f.Term, s.Term+1)
		f.Addresses = union(f.Addresses, s.Addresses)
	}
	slices.Sort(clocks)
	median := clocks[(len(clocks)-1)/2]
	f.Term = max(f.Term, core.Term(max(median, 0)))
	_, _ = rand.Read(f.Nonce[:]) // never fails
	f.Cluster = f.clusterID()
}

// form makes the directory that of the only voter of the new cluster. The last write does that, and ends the intent.
func (a *Agent) form(f *Formation) error {
	hard, err := driver.EncodeState(f.hardState())
	if err != nil {
		return fmt.Errorf("hard state of the new cluster: %w", err)
	}
	if err := errors.Join(a.store.SetImport(blockstore.ImportedJoins), a.cfg.report(f.String())); err != nil {
		return err
	}
	b := blockstore.Batch{Election: hard, Synced: new(uint64(f.Term)), Recertify: uint64(f.Term)}
	b.Recovery = (&State{Formation: f}).encode()
	return a.store.Write(b)
}
