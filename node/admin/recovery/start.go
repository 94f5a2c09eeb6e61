package recovery

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

// ErrRefused is returned by Start when the old cluster may still be alive, or has revoked the key of this node. The
// directory is unchanged.
var ErrRefused = errors.New("recovery refused")

// Options are an operator's choices for [Start].
type Options struct {
	// Nodes are the ids of all initial members, this node included. ID=KEY also names the public node key, in hex.
	Nodes []string
	// Sources are read in their order.
	Sources []Source
	// Genesis is the hash of block 0. Only a program without the chain's first version needs it, for an empty
	// directory.
	Genesis block.Hash
	// Origin is set if all initial members are new machines, restored from a backup. Nodes then names all keys.
	Origin *Origin
	// Force ignores addresses that accept a connection and give no status, and drops durable blocks above the commit
	// that this program cannot reproduce, or this node cannot sign.
	Force bool
}

// Source is a copy of the chain beside the directories of the initial members. It has a name and one of the other
// fields.
type Source struct {
	Name      string
	Directory *blockstore.Reader
	Archive   io.Reader
	Objects   archive.Objects
}

// Report is the result of [Start]. The initial members that have not answered can only make the loss smaller.
type Report struct {
	ID      string   `json:"id"`
	ChainID string   `json:"chain_id"`
	Nodes   []string `json:"nodes"`
	// Final and Tip are those of the best chain so far, as in [Formation].
	Final Ref `json:"final"`
	Tip   Ref `json:"tip"`
	// LostFrom is the lowest height that may be lost.
	LostFrom block.Height `json:"possibly_lost_from"`
	// Silent are the addresses that have not answered.
	Silent []string `json:"silent"`
	// ConfigVersion is that of the newest configuration that is left, 0 if there is none. Later revocations of node
	// keys are lost.
	ConfigVersion uint64 `json:"config_version"`
	// UnknownKeys are the initial members whose node keys this node takes on trust.
	UnknownKeys []string `json:"unknown_keys"`
	// Overridden are the initial members whose named key is not the one that the old cluster has left them with.
	Overridden []string `json:"overridden_keys,omitempty"`
	// Restored is set after a restore. All node keys are new then, so no revocation is lost.
	Restored bool `json:"restored,omitempty"`
}

// String returns the report in several lines.
func (r *Report) String() string {
	if r.Restored {
		return fmt.Sprintf("%s has read the backup of chain %s. No old node answers.\n%s", r.ID, r.ChainID,
			lossText(r.Final, r.Tip))
	}
	text := fmt.Sprintf("%s is ready to recover chain %s with %s.\n", r.ID, r.ChainID,
		strings.Join(r.Nodes, ", "))
	if len(r.Silent) > 0 {
		text += fmt.Sprintf("No answer from %s.\n", strings.Join(r.Silent, ", "))
	}
	if len(r.UnknownKeys) > 0 {
		text += fmt.Sprintf("This node does not know the node key of %s: a config file may be older than a "+
			"revocation.\nA thief with an old processor key could take that place.\nUnless the peer port is closed to "+
			"all others, repeat the command with --nodes ID=KEY,...\n",
			strings.Join(r.UnknownKeys, ", "))
	}
	if len(r.Overridden) > 0 {
		text += fmt.Sprintf("WARNING: the old cluster has another node key for %s than --nodes, or has removed the "+
			"node.\nIf the named key is the older one, this undoes its revocation.\n", strings.Join(r.Overridden, ", "))
	}
	if len(r.Nodes) > 1 && r.Tip.Height == 0 {
		return text + "This node has no blocks. It fetches the best chain of the other initial members, and their " +
			"reports name the loss.\n" + revocationText(r.ConfigVersion)
	}
	if len(r.Nodes) > 1 {
		text += "This is the worst case so far. The other initial members may have more, and the " +
			"formation corrects it:\n"
	}
	return text + lossText(r.Final, r.Tip) + revocationText(r.ConfigVersion)
}

// Start orders a stopped node to form a new cluster with others, and reads the sources into its directory. From then
// on the directory has no part in its old cluster. The formation happens in [Standby]. Start may be repeated, and must
// be after an error in a source. It returns [ErrRefused] and [blockstore.ErrInUse], among other errors.
func Start(ctx context.Context, cfg Config, o Options) (_ *Report, err error) {
	nodes, keys, err := parseInitialMembers(o.Nodes)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(nodes, cfg.ID) || nodes[0] == "" || len(nodes) > core.MaxMembers {
		return nil, fmt.Errorf("the initial members are %q: want up to %d ids, with this node's own, %s",
			strings.Join(o.Nodes, ","), core.MaxMembers, cfg.ID)
	}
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
	origin := cmp.Or(o.Origin, &Origin{})
	own.Addresses = union(own.Addresses, origin.Addresses)
	replies := a.awaitStepDown(ctx, own)
	if err := refuseOldNodes(keys, replies); err != nil && o.Origin != nil {
		return nil, err
	}
	if err := errors.Join(ctx.Err(), a.refusal(nodes, replies, o.Force)); err != nil {
		return nil, err
	}
	known, err := a.storedKeys(own, o.Sources)
	if err != nil {
		return nil, err
	}
	order := Intent{
		Nodes: nodes, Position: own.Position, Keys: keys, Known: newestKeys(known, origin.Members),
		Addresses: origin.Addresses,
	}
	if own.Intent != nil {
		order.Addresses = union(order.Addresses, own.Intent.Addresses)
	}
	newest := cfg.knownKeys(&order, replies)
	if err := cfg.checkKey(own.Node, &order, newest); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if err := a.prepare(ctx, own, order, &o); err != nil {
		return nil, err
	}
	if own, err = a.Status(); err != nil {
		return nil, err
	}
	r := &Report{ID: cfg.ID, ChainID: cfg.ChainID, Nodes: nodes, Silent: []string{}, ConfigVersion: newest.Version.Ver}
	r.Restored = o.Origin != nil
	r.UnknownKeys = cfg.unknownInitialMembers(&order)
	for _, id := range nodes {
		last, stored := newest.Find(id)
		if o.Origin == nil && stored && keys[id] != (block.Key{}) && keys[id] != last.Key {
			r.Overridden = append(r.Overridden, id)
		}
	}
	all := []*NodeStatus{own}
	for _, reply := range replies {
		if reply.Status == nil {
			r.Silent = append(r.Silent, reply.Addr)
		} else {
			all = append(all, reply.Status)
		}
	}
	final, chosen := best(all)
	r.Final = final
	r.Tip = chosen.Position.Tip
	r.LostFrom = final.Height + 1
	return r, cfg.report(r.String())
}

// stepDownTimeouts is the number of election timeouts after which the nodes of a minority name no leader any more.
const stepDownTimeouts = 8

// awaitStepDown asks all nodes until none names a leader, or until the leader has outlasted a loss of its majority. The
// survivors name their leader for a moment after that loss.
func (a *Agent) awaitStepDown(ctx context.Context, own *NodeStatus) []Reply {
	end := time.Now().Add(stepDownTimeouts * a.cfg.MinElection)
	for {
		late := time.Now().After(end)
		replies := a.client.askAll(ctx, own, false)
		led := slices.ContainsFunc(replies, func(r Reply) bool { return r.heard() != nil && r.heard().Leader != "" })
		if late || !led || !wait.Sleep(ctx, formEvery) {
			return replies
		}
	}
}

// refusal returns ErrRefused if a reply shows that the old cluster is not gone (PROTOCOL F1).
func (a *Agent) refusal(initialMembers []string, replies []Reply, force bool) error {
	for _, r := range replies {
		if s := r.heard(); s != nil && s.Leader != "" && (!s.unproven || a.outranks(s)) {
			return fmt.Errorf("%w: %.64q at %s belongs to a cluster that has a leader, %.64q; a node with an empty "+
				"data directory joins that cluster by itself", ErrRefused, s.ID, r.Addr, s.Leader)
		}
	}
	for _, r := range replies {
		switch s := r.Status; {
		case s != nil && !slices.Contains(initialMembers, s.ID):
			return fmt.Errorf("%w: %s answers at %s and is not among the initial members: add it to --nodes, "+
				"or stop it for good", ErrRefused, s.ID, r.Addr)
		case s == nil && r.Listens && !force:
			return fmt.Errorf("%w: something listens at %s and does not answer (%s): it may be a paused node; stop "+
				"it, or use --force if it is no node of this chain", ErrRefused, r.Addr, r.Error)
		}
	}
	return nil
}

// explainDamage replaces the usual advice for a damaged directory, which is `reinit`.
func (c *Config) explainDamage(err error) error {
	if damage, ok := errors.AsType[*blockstore.CorruptionError](err); ok {
		return fmt.Errorf("data directory %s: %w; move the directory away, and name its new place with --from",
			c.DataDir, damage)
	}
	return err
}

// prepare writes the intent and reads the sources.
func (a *Agent) prepare(ctx context.Context, own *NodeStatus, order Intent, o *Options) error {
	end, err := a.execute(o.Force) //nolint:contextcheck // its writes are not interrupted
	if err != nil {
		return err
	}
	if own.Intent != nil && slices.Equal(own.Intent.Nodes, order.Nodes) {
		order.Nonce = own.Intent.Nonce // another initial member may have counted it
	} else {
		_, _ = rand.Read(order.Nonce[:]) // never fails
	}
	first := blockstore.Batch{Cut: &end}
	if missing := a.store.MissingTail(); missing != nil {
		first.Synced = new(missing.SyncedTerm + 1) // ends the promise to the old cluster to repair these blocks
	}
	if err := a.writeIntent(first, order); err != nil {
		return err
	}
	for _, s := range o.Sources {
		if err := a.read(ctx, s, o.Genesis); err != nil {
			return fmt.Errorf("%s: %w; the node does not start until `recover start` has succeeded, with other "+
				"sources or with none", s.Name, err)
		}
		if end, err = a.execute(o.Force); err != nil { //nolint:contextcheck // its writes are not interrupted
			return err
		}
		if err := a.store.Write(blockstore.Batch{Cut: &end}); err != nil {
			return err
		}
	}
	order = *a.state.Intent
	order.Complete = true
	return a.writeIntent(blockstore.Batch{}, order)
}

// writeIntent writes a batch together with the intent.
func (a *Agent) writeIntent(b blockstore.Batch, o Intent) error {
	if tip, _ := a.store.Tip(); tip == 0 {
		b.Cut = nil // the store may be empty
	}
	a.mu.Lock()
	a.state = State{Intent: &o, Formation: a.state.Formation}
	b.Recovery = a.state.encode()
	a.mu.Unlock()
	return a.store.Write(b)
}

// execute checks the directory as the start of a node does, and returns the height up to which its blocks can be
// reproduced and signed. An election ignores the others (PROTOCOL R6). Here they may be the last copy, so that needs
// force.
func (a *Agent) execute(force bool) (block.Height, error) {
	end, _ := a.store.Tip()
	if end == 0 {
		return 0, nil
	}
	damaged, err := a.store.StateDamaged()
	if damaged {
		err = execution.RollBackState(a.store, a.cfg.Logger, nil)
	}
	if err != nil {
		return 0, err
	}
	// Blocks that wait for their signatures count as durable ones. A source has these, or the new leader signs.
	var restored *execution.Restored
	if err = a.store.Uncommit(); err == nil {
		restored, err = execution.Restore(execution.Config{
			Keys: a.cfg.Keys, Store: a.store, Executor: a.cfg.Executor, Sections: a.cfg.Sections, Logger: a.cfg.Logger,
		})
	}
	if err != nil {
		return 0, a.cfg.explainDamage(fmt.Errorf("data directory %s: %w", a.cfg.DataDir, err))
	}
	// New members begin with this state, so they need not reproduce the blocks before it.
	final := restored.Final.State()
	if stored, _ := a.store.Checkpoint(); stored.Height < final.Height() {
		if _, err := a.store.SaveState(context.Background(), final.Map(), final.Height(),
			final.BlockHash()); err != nil {
			return 0, err
		}
	}
	commit := a.store.Committed().Height
	for h := commit + 1; h <= end; h++ {
		switch hash, err := a.store.HashAt(h); {
		case err != nil:
			return 0, err
		case restored.Executed(hash) && a.cfg.Keys.Key(restored.Signer(hash)) != nil:
		case force:
			return h - 1, nil
		case restored.Executed(hash):
			return 0, fmt.Errorf("the durable blocks %d to %d are not signed, and this node lacks the processor key "+
				"%s: give it the file of `key export-processor`, or drop them with --force",
				h, end, restored.Signer(hash))
		default:
			return 0, fmt.Errorf("this program cannot reproduce the durable blocks %d to %d: use the program that "+
				"made them, or drop them with --force", h, end)
		}
	}
	return end, nil
}

// read adds the blocks of a source that the directory lacks.
func (a *Agent) read(ctx context.Context, s Source, genesis block.Hash) error {
	if s.Directory == nil {
		return a.importing(ctx, genesis, func(im *archive.Importer) error {
			if s.Archive != nil {
				return im.Read(ctx, bufio.NewReader(s.Archive))
			}
			set := archive.NewSet(s.Objects, im.Genesis(), a.cfg.Logger)
			if _, err := set.Import(ctx, im, false); err != nil {
				return err
			}
			end, err := set.End(ctx)
			if end > im.Height() {
				return unlinked(end, im.Height())
			}
			return err
		})
	}
	own, err := a.Status()
	if err != nil {
		return err
	}
	other, err := statusOf(s.Directory)
	if err != nil {
		return err
	}
	if other.Position.Tip.Height == 0 {
		return errors.New("the directory has no blocks")
	}
	from := a.cfg.local(s.Directory)
	if _, chosen := best([]*NodeStatus{own, other}); chosen == other {
		return a.adopt(ctx, own, other, from)
	}
	return a.adoptFinal(ctx, own, other, from)
}

// importing lets read add final blocks to the directory.
func (a *Agent) importing(ctx context.Context, genesis block.Hash, read func(*archive.Importer) error) error {
	if err := a.store.SetImport(blockstore.Importing); err != nil {
		return err
	}
	im, err := archive.NewImporter(ctx, a.store, a.cfg.Executor, a.cfg.Sections)
	if err != nil {
		return err
	}
	im.TrustGenesis(genesis)
	if f := a.state.Formation; f != nil {
		im.RefuseLost(f.Tip.Height, uint64(f.Term))
	}
	if err := read(im); err != nil || im.Height() == 0 {
		return err
	}
	_, err = im.Finish() //nolint:contextcheck // its writes are not interrupted
	return err
}

// adoptFinal adds the final blocks of another chain that are not final in the directory.
func (a *Agent) adoptFinal(ctx context.Context, own, other *NodeStatus, from chainSource) error {
	h := min(own.Final.Height, other.Final.Height)
	differs, err := differAt(ctx, a.cfg.local(a.store), from, h)
	if err != nil {
		return err
	}
	if differs {
		return fmt.Errorf("its block %d differs from the final one here, so there are two histories: compare them "+
			"with `recover show`, and recover without the data of one", h)
	}
	if other.Final.Height <= own.Final.Height && !own.Genesis.IsZero() {
		return nil
	}
	if own.Final.Height > 0 && other.Base > own.Final.Height+1 {
		return unlinked(other.Final.Height, own.Final.Height)
	}
	return a.importing(ctx, other.Genesis, func(im *archive.Importer) error {
		if other.Final.Height == 0 {
			return nil // the importer has written block 0
		}
		if own.Final.Height == 0 && (other.Base > 1 || other.Stored > 0 && a.cfg.Sync.Mode == settings.ModeState) {
			return from.export(ctx, archive.Range{State: true}, im)
		}
		err := from.export(ctx, archive.Range{From: own.Final.Height + 1}, im)
		if errors.Is(err, chain.ErrNondeterministic) {
			return fmt.Errorf("%w: move this directory away, keep it, and run `recover start` again", err)
		}
		return err
	})
}

// unlinked is the error for a longer chain that lacks the blocks above the directory's. Its state does not replace the
// directory, because nothing shows that both have one history.
func unlinked(theirs, own block.Height) error {
	return fmt.Errorf("it ends with block %d, but lacks blocks that link it to block %d of this directory: move this "+
		"directory away, keep it, and run `recover start` again", theirs, own)
}

// adopt makes the directory's chain equal to another one, which best has chosen. The blocks above the final ones stay
// unsigned: the first leader of the new cluster commits them by its takeover (PROTOCOL R12).
func (a *Agent) adopt(ctx context.Context, own, other *NodeStatus, from chainSource) error {
	if err := a.adoptFinal(ctx, own, other, from); err != nil {
		return err
	}
	commit := a.store.Committed()
	end := Ref{commit.Height, commit.Hash}
	var tail []*block.Block
	for tip := other.Position.Tip; end != tip; {
		page, err := from.blocks(ctx, end.Height+1, tip.Height)
		if err != nil {
			return err
		}
		before := end
		for _, b := range page {
			if b.Header.Height == end.Height+1 && b.Header.Parent == end.Hash {
				end = Ref{b.Header.Height, b.Hash()}
				tail = append(tail, b)
			}
		}
		if end == before {
			return fmt.Errorf("its chain does not continue block %d of this directory", end.Height)
		}
	}
	order := *own.Intent
	order.Position = other.Position
	return a.writeIntent(blockstore.Batch{Cut: &commit.Height, Append: tail}, order)
}
