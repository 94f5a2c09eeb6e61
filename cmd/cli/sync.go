package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/mattn/go-isatty"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/archive"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/node/statesync"
)

func newSyncCmd(p *program) *cobra.Command {
	var (
		file   string
		from   []string
		mode   string
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "sync --config FILE [--from URL...]", Args: cobra.NoArgs,
		Short: "Fill a data folder from other nodes",
		Long: "sync fetches the newest state (or what sync.mode selects) and the blocks after it from the peers\n" +
			"in the config, its sync.sources and the URLs of --from. It verifies the processor's signatures,\n" +
			"all state nodes and sync.pin. The folder must be empty or from an earlier sync or import; only\n" +
			"missing data is fetched. An interrupted sync continues when it is run again. `baton run` then\n" +
			"starts with the folder as a new node.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			files, err := p.Open(file)
			if err != nil {
				return err
			}
			if files.Config.Replica() {
				return fmt.Errorf("%s is the config of a replica, which catches up when it runs", file)
			}
			if mode != "" {
				files.Config.Sync.Mode = settings.Mode(mode)
				if err := files.Config.Validate(); err != nil {
					return err
				}
			}
			for _, url := range from {
				if err := settings.CheckSource(url); err != nil {
					return fmt.Errorf("--from %s: want %w", url, err)
				}
			}
			show := newProgressWriter(cmd, asJSON, cmd.OutOrStdout() == os.Stdout && isatty.IsTerminal(os.Stdout.Fd()))
			return p.fill(cmd.Context(), files, from, show)
		},
	}
	requireConfig(cmd, &file)
	cmd.Flags().StringArrayVar(&from, "from", nil, "URL of another node's sync.listen; may be repeated")
	cmd.Flags().StringVar(&mode, "mode", "", "state, block, archive or from:HEIGHT (default: the config's sync.mode)")
	addJSON(cmd, &asJSON)
	return cmd
}

// offlineSync fills the data folder of a stopped node.
type offlineSync struct {
	client *statesync.Client
	store  *blockstore.Store
	im     *archive.Importer
	show   *progressWriter
}

func (p *program) fill(ctx context.Context, files *config.Node, from []string, show *progressWriter) (err error) {
	sync := files.Config.Sync
	executor, err := p.executor(files.Genesis)
	if errors.Is(err, chain.ErrNoCode) {
		return fmt.Errorf("%w; start the node instead: `run` gets block 0 from the other nodes, and catches up", err)
	}
	if err != nil {
		return err
	}
	dir := files.Config.Paths().DataDir
	store, err := blockstore.Open(blockstore.Options{
		Dir: dir, Logger: zerolog.Nop(), CacheBytes: int64(files.Config.Limits.StoreCacheBytes),
	})
	if errors.Is(err, blockstore.ErrInUse) {
		return fmt.Errorf("data_dir %s: %w: a running node catches up automatically", dir, err)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close(), restoreOwner(dir)) }()
	if err := archive.ResumeImport(store); err != nil {
		return err
	}
	im, err := archive.NewImporter(ctx, store, executor, files.Config.Sections())
	if errors.Is(err, archive.ErrNotEmpty) {
		return fmt.Errorf(
			"data_dir %s: a node has run in it: start the node, which then catches up, or empty the folder", dir)
	}
	if err != nil {
		return err
	}
	peers, closePeers, err := syncPeers(files, append(from, sync.Sources...))
	if err != nil {
		return err
	}
	defer closePeers()
	zero, err := store.HashAt(0)
	if err != nil {
		return err
	}
	f := offlineSync{store: store, im: im, show: show, client: statesync.NewClient(statesync.ClientConfig{
		ChainID: files.Genesis.ChainID, Genesis: zero, Signers: statesync.FixedSigners(files.Genesis.Signers()),
		Trusted: statesync.Pinned(sync.Pin), Peers: statesync.FixedPeers(peers),
		Logger: show.logger(files.Config.Log),
	})}
	if err := f.run(ctx, sync); err != nil {
		show.end()
		if im.Height() > 0 {
			return fmt.Errorf("%w; %s has blocks up to %d: run the command again to continue", err, dir, im.Height())
		}
		return err
	}
	return nil
}

// run fetches everything that the other nodes have.
func (s *offlineSync) run(ctx context.Context, sync settings.Sync) error {
	tip, err := s.start(ctx, sync)
	if err != nil {
		return err
	}
	for h := s.im.Height(); h < tip; h = s.im.Height() {
		if err := s.follow(ctx, tip); err != nil {
			return errors.Join(err, s.im.Flush(context.WithoutCancel(ctx)))
		}
		// The chain may have grown.
		if now, err := s.client.Tip(ctx); err == nil {
			tip = max(tip, now)
		}
	}
	if sync.Pin.Height > 0 {
		if err := s.checkTrusted(statesync.Pinned(sync.Pin)); err != nil {
			return err
		}
	}
	sum, err := s.im.Finish()
	if err != nil {
		return err
	}
	return s.show.done(s.im.Height(), &sum)
}

// start installs a state if sync selects one and it is newer than the folder. It returns the height of the other nodes.
func (s *offlineSync) start(ctx context.Context, sync settings.Sync) (block.Height, error) {
	tip, err := s.client.Tip(ctx)
	if err != nil {
		return 0, err
	}
	var o statesync.Offer
	switch {
	case sync.Mode == settings.ModeState:
		o, err = s.client.Newest(ctx)
	case sync.Mode.From() > 0 && s.im.Height() == 0:
		o, err = s.client.At(ctx, sync.Mode.From())
	default:
		return tip, nil
	}
	if errors.Is(err, statesync.ErrNoPeer) {
		return tip, nil // a short chain has no stored states, but all of its blocks
	}
	if err != nil {
		return 0, err
	}
	if o.Final.Block.Header.Height <= s.im.Height() {
		return tip, nil
	}
	stop := s.show.transfer(s.client)
	t, install, err := s.client.Transfer(ctx, s.store, o)
	stop()
	if err != nil {
		return 0, err
	}
	defer t.Close()
	return tip, s.im.InstallSnapshot(install)
}

// follow fetches and executes blocks.
func (s *offlineSync) follow(ctx context.Context, tip block.Height) error {
	for b, err := range s.client.Blocks(ctx, s.im.Height()+1, tip) {
		if err != nil {
			return err
		}
		if err := s.im.Add(ctx, b); err != nil {
			return err
		}
		s.show.block(b.Block.Header.Height, tip)
	}
	return nil
}

// checkTrusted compares the trusted block with the folder's block of that height.
func (s *offlineSync) checkTrusted(pin statesync.TrustedBlock) error {
	h := pin.Height
	if h < s.store.Base() || h > s.im.Height() {
		return nil
	}
	if err := s.im.Flush(context.Background()); err != nil {
		return err
	}
	have, err := s.store.HashAt(h)
	if err != nil {
		return err
	}
	return pin.Check(h, have)
}

// syncPeers returns the members in the config, with clients for their peer ports, and the nodes at urls.
func syncPeers(files *config.Node, urls []string) (peers []statesync.Peer, end func(), err error) {
	cfg := withStoredPeers(files)
	cfg.Peer.Listen = "127.0.0.1:0" // the link only dials
	link, err := peer.New(cfg.Peer, peer.NoopHandler{}, zerolog.Nop())
	if err != nil {
		return nil, nil, fmt.Errorf("peer link: %w", err)
	}
	var ids []string
	for _, p := range cfg.Peer.Peers {
		if p.ID != cfg.ID {
			ids = append(ids, p.ID)
		}
	}
	members := statesync.NewMembers(link)
	return append(members.Peers(ids), statesync.Sources(urls)...), func() {
		members.Close()
		_ = link.Close()
	}, nil
}
