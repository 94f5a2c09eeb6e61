package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	formEvery = 250 * time.Millisecond // pause between two rounds of an initial member
	logEvery  = 30 * time.Second       // a reason to wait that stays the same
)

// Standby runs in the place of a node whose directory has the intent to form a cluster, or is halted. It exchanges
// statuses on the peer port, and answers all clients with 503 and the reason. Make one with NewStandby, and call Run
// once.
type Standby struct {
	agent *Agent
	link  *peer.Link
	api   *server.Placeholder
}

// NewStandby opens the data directory and listens on the ports of peers and API.
func NewStandby(ctx context.Context, cfg Config) (_ *Standby, err error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, store.Close())
		}
	}()
	s := &Standby{}
	if s.agent, err = newAgent(cfg, store); err != nil {
		return nil, err
	}
	if o := s.agent.state.Intent; o != nil && !o.Complete {
		return nil, fmt.Errorf("data directory %s: `recover start` has not succeeded: run it again", cfg.DataDir)
	}
	stored, _ := cfg.peersFile().Read() // the next start of the node reports an error
	cfg.Peer.Peers = stored.Contacts(cfg.Peer)
	cfg.Peer.Shared = s.agent.Protocol()
	s.link, err = peer.New(cfg.Peer, peer.NoopHandler{}, zerolog.Nop()) //nolint:contextcheck // see Run
	if err != nil {
		return nil, fmt.Errorf("peer link: %w", err)
	}
	listener := server.Config{API: cfg.API, Limits: cfg.Limits, Net: cfg.Peer.Net, Machines: cfg.Peer.Hosts()}
	if s.api, err = server.StartPlaceholder(ctx, listener, s, cfg.Logger); err != nil {
		return nil, errors.Join(err, s.link.Close())
	}
	return s, nil
}

// Waiting returns what the node waits for.
func (s *Standby) Waiting() string {
	a := s.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.waiting != "" {
		return a.waiting
	}
	return a.state.idle()
}

// Run returns nil when a node may run on the directory, or when ctx ends. It closes the directory and the ports.
func (s *Standby) Run(ctx context.Context) (err error) {
	a := s.agent
	ordered := a.state.Intent != nil
	s.link.Start()
	if ordered {
		err = a.form(ctx)
	} else {
		err = s.awaitDecision(ctx)
	}
	s.api.Close(ctx)
	return errors.Join(err, s.link.Close(), a.store.Close())
}

// awaitDecision logs the reason of the halt until the halt or ctx ends.
func (s *Standby) awaitDecision(ctx context.Context) (err error) {
	for why := s.Waiting(); why != "" && err == nil && ctx.Err() == nil; why = s.Waiting() {
		s.agent.cfg.Logger.Error().Msg(why)
		period, cancel := context.WithTimeout(ctx, logEvery)
		err = s.agent.watchUntil(period, false)
		cancel()
	}
	return err
}

// form takes the steps of an initial member until the cluster is formed or ctx ends (PROTOCOL F3).
func (a *Agent) form(ctx context.Context) error {
	for {
		f, ready, err := a.step(ctx)
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // an orderly stop
		case f != nil:
			return a.become(f)
		case errors.Is(err, blockstore.ErrFailed):
			return err
		case err != nil:
			a.wait(err.Error(), ready)
		}
		wait.Sleep(ctx, formEvery)
	}
}

// wait publishes what an initial member waits for.
func (a *Agent) wait(why string, ready bool) {
	a.mu.Lock()
	log := why != a.waiting || time.Since(a.logged) >= logEvery
	if log {
		a.logged = time.Now()
	}
	a.waiting = why
	a.ready = ready
	a.mu.Unlock()
	if log {
		a.cfg.Logger.Warn().Str("part", "recovery").Msg(why)
	}
}

// step asks all nodes once and acts on their answers. It returns the formation, or else what this initial member waits
// for and whether it is ready.
func (a *Agent) step(ctx context.Context) (f *Formation, ready bool, waits error) {
	own, err := a.Status()
	if err != nil {
		return nil, false, err
	}
	replies := a.client.askAll(ctx, own, true)
	for _, r := range replies {
		if s := r.Status; s != nil && s.inCluster() && s.Formation != nil && a.formedWith(own, s.Formation) {
			return s.Formation, true, nil
		}
	}
	if err := a.refusal(own.Intent.Nodes, replies, true); err != nil {
		return nil, false, err
	}
	all, err := a.cfg.initialMembers(own, replies)
	if err != nil {
		return nil, false, err
	}
	final, chosen := best(all)
	tip := chosen.Position.Tip
	if tip.Height == 0 {
		return nil, false, errors.New(
			"no initial member has a block: stop one, and run `recover start` there with --from")
	}
	if !a.endsAt(own, tip) {
		a.wait(fmt.Sprintf("fetching the blocks up to %d from %s", tip.Height, chosen.ID), false)
		if err := a.adopt(ctx, own, chosen, remote{a.client, chosen.PeerAddr}); err != nil {
			return nil, false, fmt.Errorf("cannot adopt the chain of %s: %w", chosen.ID, err)
		}
		return nil, false, nil
	}
	for _, s := range all {
		if s != own && (!s.Ready || !a.endsAt(s, tip)) {
			return nil, true, fmt.Errorf("waiting until %s is ready with the blocks up to %d", s.ID, tip.Height)
		}
	}
	if all[0] != own {
		return nil, true, fmt.Errorf("waiting until %s forms the cluster", all[0].ID)
	}
	return newFormation(all, final, chosen), true, nil
}

func (a *Agent) endsAt(s *NodeStatus, tip Ref) bool {
	return s.Position.Tip == tip
}

// formedWith reports whether a formation has counted this intent and this chain, and has the initial members of this
// intent.
func (a *Agent) formedWith(own *NodeStatus, f *Formation) bool {
	return a.endsAt(own, f.Tip) && slices.Contains(f.InitialMembers, InitialMember{own.Node, own.Intent.Nonce}) &&
		slices.EqualFunc(f.InitialMembers, own.Intent.Nodes, func(n InitialMember, id string) bool {
			return n.ID == id && a.cfg.checkKey(n.Node, own.Intent, own.Intent.Known) == nil
		})
}

// initialMembers returns the statuses of all initial members, sorted by id. The error names those that are missing.
func (c *Config) initialMembers(own *NodeStatus, replies []Reply) ([]*NodeStatus, error) {
	known := c.knownKeys(own.Intent, replies)
	if err := c.checkKey(own.Node, own.Intent, known); err != nil {
		return nil, err
	}
	byID := map[string]*NodeStatus{own.ID: own}
	refused := map[string]error{}
	for _, r := range replies {
		s := r.Status
		if s == nil {
			continue
		}
		if err := c.checkKey(s.Node, own.Intent, known); err != nil {
			refused[s.ID] = err
			continue
		}
		if twin := byID[s.ID]; twin == nil {
			byID[s.ID] = s
		} else if twin.Node != s.Node {
			return nil, fmt.Errorf("two nodes have the id %s, at %s and %s: stop one", s.ID, twin.PeerAddr, s.PeerAddr)
		}
	}
	var all []*NodeStatus
	var missing []string
	for _, id := range own.Intent.Nodes {
		switch s := byID[id]; {
		case s == nil && refused[id] != nil:
			missing = append(missing, fmt.Sprintf("%s (%v)", id, refused[id]))
		case s == nil:
			missing = append(missing, id+" (no answer)")
		case s.Intent == nil:
			missing = append(missing, id+" (it runs without that command: stop it first)")
		case !slices.Equal(s.Intent.Nodes, own.Intent.Nodes):
			missing = append(missing, fmt.Sprintf("%s (it has --nodes %s)", id, strings.Join(s.Intent.Nodes, ",")))
		default:
			all = append(all, s)
		}
	}
	for _, r := range replies {
		if len(missing) > 0 && r.Error == errNoKey.Error() {
			missing = append(missing, fmt.Sprintf("%s (%s)", r.Addr, r.Error))
		}
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("each initial member must be started after `recover start --nodes %s`; waiting for %s",
			strings.Join(own.Intent.Nodes, ","), strings.Join(missing, ", "))
	}
	for _, s := range all {
		if i := slices.IndexFunc(all, s.Formation.lost); i >= 0 {
			return nil, fmt.Errorf("%s has the history that an earlier recovery of %s has ended: compare them with "+
				"`recover show`, and recover without the data of one; keep both directories", all[i].ID, s.ID)
		}
	}
	return all, nil
}

func newFormation(all []*NodeStatus, final Ref, chosen *NodeStatus) *Formation {
	f := &Formation{Final: final, Tip: chosen.Position.Tip}
	var clocks []int64
	var known []cluster.StoredPeers
	for _, s := range all {
		clocks = append(clocks, s.Time)
		f.InitialMembers = append(f.InitialMembers, InitialMember{s.Node, s.Intent.Nonce})
		f.Term = max(f.Term, s.Term+1)
		f.Addresses = union(f.Addresses, s.Addresses)
		known = append(known, s.Intent.Known)
	}
	slices.Sort(clocks)
	f.Term = max(f.Term, core.Term(max(clocks[(len(clocks)-1)/2], 0)))
	for _, x := range newestKeys(known...).Peers {
		if !slices.Contains(chosen.Intent.Nodes, x.ID) {
			f.Removed = append(f.Removed, Node{x.ID, x.Peer, x.Gossip, chain.PublicKey(x.Key)})
		}
	}
	f.Cluster = f.clusterID()
	return f
}

// become makes the directory that of a voter of the new cluster, in one write.
func (a *Agent) become(f *Formation) error {
	hard, err := driver.EncodeState(f.hardState(a.cfg.ID))
	if err != nil {
		return fmt.Errorf("hard state of the new cluster: %w", err)
	}
	if err := errors.Join(a.store.SetImport(blockstore.ImportedJoins), a.cfg.report(f.String())); err != nil {
		return err
	}
	b := blockstore.Batch{Election: hard, Synced: new(uint64(f.Term)), Recertify: uint64(f.Term)}
	a.mu.Lock()
	a.state = State{Formation: f}
	b.Recovery = a.state.encode()
	a.mu.Unlock()
	if err := a.store.Write(b); err != nil {
		return err
	}
	a.cfg.Logger.Warn().Stringer("cluster", core.ClusterID(f.Cluster)).Uint64("height", uint64(f.Tip.Height)).
		Uint64("possibly_lost_from", uint64(f.Final.Height+1)).Str("report", a.cfg.ReportFile()).
		Msg("the new cluster is formed")
	return nil
}
