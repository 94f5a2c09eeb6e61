package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
)

// errPaused is returned when a member cannot begin again because of a pause.
var errPaused = errors.New("no node can join during the pause")

// mayBeginAgain returns nil if a member may lose its data directory, and can join again with an empty one.
func mayBeginAgain(c *api.Cluster, id string) error {
	if err := health.MayStop(c, id); err != nil {
		return err
	}
	switch {
	case c.Leader == "":
		return errors.New("the cluster has no leader")
	case c.PausedUntil > 0:
		return fmt.Errorf("%w, until %s: resume first", errPaused, health.Date(c.PausedUntil))
	case !slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool {
		return m.ID != id && m.Alive && !m.Empty && !m.Backfilling
	}):
		return errors.New("all other members still fetch old blocks, so it may have the only copy of them")
	}
	return nil
}

// readmit gives a member another key or other addresses. A leader transfers its leadership first.
func (f *adminFlags) readmit(ctx context.Context, c *api.Cluster, req api.MemberRequest) error {
	if err := f.transferFrom(ctx, c, req.ID); err != nil {
		return err
	}
	return f.call(ctx, http.MethodPost, "/members", req, new(api.Members))
}

// transferFrom transfers the leadership to another voter if the member id leads.
func (f *adminFlags) transferFrom(ctx context.Context, c *api.Cluster, id string) error {
	if c.Leader != id {
		return nil
	}
	return f.call(ctx, http.MethodPost, "/leader/transfer", api.TransferRequest{}, new(api.Leader))
}

func newMemberReplaceCmd(p *Program) *cobra.Command {
	var (
		socket adminFlags
		opts   = config.JoinOptions{Replace: true}
		force  bool
	)
	cmd := &cobra.Command{
		Use: "replace --id ID --host HOST --out DIR", Short: "Replace the machine of a member",
		Args: cobra.NoArgs,
		Long: "replace checks that the cluster works without the member ID, writes the directory DIR for a new\n" +
			"machine with the same id and a new node key, and locks the old machine out. Run it on another member.\n" +
			"Copy DIR to /etc/baton on HOST, start the node there, and delete DIR here. The node fetches the\n" +
			"chain, and gets the vote of the old one when it has caught up.",
		Example: "  baton member replace --id node3 --host 10.0.0.5 --out node3",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var own api.Status
			if err := socket.call(cmd.Context(), http.MethodGet, "/status", nil, &own); err != nil {
				return err
			}
			if own.ID == opts.ID {
				return fmt.Errorf("%s is the node of this config: run the command on another member", opts.ID)
			}
			c, err := socket.awaitSafe(cmd.Context(), settleTime, func(c *api.Cluster) error {
				m, known := memberOf(c, opts.ID)
				if known && force && (!m.Voter || health.MayStop(c, m.ID) == nil) {
					return nil
				}
				if !force && m.Alive && health.Fresh(m) && m.Ready && !m.Stopping && len(m.Problems) == 0 {
					return fmt.Errorf("%s answers and is healthy: check --id; stop that node first, or use --force "+
						"to lock it out at once", health.Name(m.ID, m.Addr))
				}
				return mayBeginAgain(c, opts.ID)
			})
			if err != nil {
				return fmt.Errorf("%s is not replaced: %w", opts.ID, err)
			}
			opts.Like = socket.config
			res, err := p.writeNewNode(opts)
			if err != nil {
				return fmt.Errorf("%s is not replaced: %w", opts.ID, err)
			}
			if err := socket.readmit(cmd.Context(), c, api.MemberRequest{
				Op: api.MemberReplace, ID: res.ID, Key: res.PublicKey, Addr: res.Gossip, PeerAddr: res.Peer,
				Force: true,
			}); err != nil {
				return fmt.Errorf("%w; run the command again with an empty --out", err)
			}
			return output.Result(cmd, socket.asJSON, res,
				"the old machine of %s is locked out. Copy %s to %s on %s, and start the node there\n%s",
				res.ID, opts.Out, p.ConfigDir(), opts.Host, needsText(res))
		},
	}
	socket.add(cmd, p)
	flagset.RequireString(cmd, &opts.ID, "id", "id of the member (required)")
	flagset.RequireString(cmd, &opts.Host, "host", "address or host name of the new machine (required)")
	flagset.RequireString(cmd, &opts.Out, "out", "directory to write, which must be empty or new (required)")
	cmd.Flags().BoolVar(&force, "force", false,
		"also if the member is healthy, during a pause, or if old blocks may be lost")
	return cmd
}

func newMemberMoveCmd(p *Program) *cobra.Command {
	var (
		socket adminFlags
		host   string
		force  bool
	)
	cmd := &cobra.Command{
		Use: "move --host HOST", Short: "Give this node another address", Args: cobra.NoArgs,
		Long: "move is for a node that keeps its data directory and its keys, and gets another address. It checks\n" +
			"that the node may stop, gives the new address to all members, and writes it into the config file.\n" +
			"Then stop the node, and start it at the new address. The other nodes need no change.\n\n" +
			"If the node does not run, only its config file changes. At its start the node announces only\n" +
			"its gossip address. Run the same command again then, so that the members get its peer address.",
		Example: "  baton member move --host 10.0.1.2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			move, err := p.PlanMove(socket.config, host)
			if err != nil {
				return err
			}
			if !force {
				if _, err := net.DefaultResolver.LookupHost(cmd.Context(), host); err != nil {
					return fmt.Errorf("%s is not moved: %w; use --force if the name will exist later", move.ID, err)
				}
			}
			err = socket.call(cmd.Context(), http.MethodGet, "/status", nil, new(api.Status))
			if err == nil {
				err = socket.announceMove(cmd.Context(), move, force)
			}
			if err != nil && !errors.Is(err, admin.ErrNoNode) {
				return fmt.Errorf("%s is not moved: %w", move.ID, err)
			}
			again := ""
			if err != nil {
				again = ", and run this command again: the members still have its old peer address"
			}
			if err := move.Write(); err != nil {
				return err
			}
			return output.Result(cmd, socket.asJSON, move.JoinResult, "%s has the address %s now: restart it there%s\n",
				move.ID, move.Gossip, again)
		},
	}
	socket.add(cmd, p)
	flagset.RequireString(cmd, &host, "host", "new address or host name (required)")
	cmd.Flags().BoolVar(&force, "force", false,
		"also if the chain is stalled while the node is stopped, or if HOST cannot be resolved")
	return cmd
}

func (f *adminFlags) announceMove(ctx context.Context, move *config.Move, force bool) error {
	c, err := f.awaitSafe(ctx, settleTime, func(c *api.Cluster) error {
		if err := health.MayStop(c, move.ID); err != nil && !force {
			return fmt.Errorf("%w; use --force if the chain may stall meanwhile", err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	// In these cases the node announces the address at its start. To add a member that has left would return its vote.
	m, _ := memberOf(c, move.ID)
	if m.Held || c.Leader == "" || c.Leader == m.ID && health.CountVoters(c).Alive() == 1 {
		return nil
	}
	return f.readmit(ctx, c, api.MemberRequest{
		Op: api.MemberAdd, ID: move.ID, Key: move.PublicKey, Addr: move.Gossip, PeerAddr: move.Peer,
	})
}

func newReinitCmd(p *Program) *cobra.Command {
	var (
		socket        adminFlags
		force, remove bool
	)
	cmd := &cobra.Command{
		Use: "reinit", Short: "Let a stopped node begin again with an empty data directory",
		Args: cobra.NoArgs,
		Long: "reinit is for a node whose data directory is damaged, or a stale copy. It asks the other members\n" +
			"whether they have a leader, a working majority and all blocks without this node. Then it moves\n" +
			"the data directory aside. At its next start the node fetches the chain, and gets its vote back.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := p.Load(socket.config)
			if err != nil {
				return err
			}
			dir, err := filepath.EvalSymlinks(cfg.Paths().DataDir)
			if err != nil {
				return fmt.Errorf("data_dir: %w; without that directory the node begins again by itself", err)
			}
			var lock io.Closer
			if err = checkStopped(cmd.Context(), dir); err == nil {
				lock, err = blockstore.Lock(dir)
			}
			if errors.Is(err, blockstore.ErrInUse) {
				return fmt.Errorf("%s: %w: stop the node first", dir, blockstore.ErrInUse)
			} else if err != nil {
				return fmt.Errorf("%s: %w", dir, err)
			}
			defer lock.Close() //nolint:errcheck // the process ends
			if !force && !cfg.Replica() {
				if _, err := socket.awaitSafe(cmd.Context(), settleTime, func(c *api.Cluster) error {
					return mayBeginAgain(c, cfg.ID)
				}); errors.Is(err, errPaused) {
					return fmt.Errorf("the data directory stays: %w", err)
				} else if err != nil {
					return fmt.Errorf("the data directory stays, because the cluster may need it: %w; if the "+
						"majority is lost use `%s recover`, and --force only if the directory has no value", err,
						p.Program)
				}
			}
			precious := append(cfg.Files(), cfg.Paths().StateDir, socket.config)
			// An index may have blocks that all nodes have pruned, and payments that a webhook has not received.
			index, err := cfg.SQLiteFile()
			if err != nil {
				return fmt.Errorf("the data directory stays, because it may have the index: %w", err)
			}
			if _, err := os.Stat(index); err == nil {
				precious = append(precious, index)
			}
			kept, err := emptyDir(dir, remove, precious...)
			switch {
			case err != nil:
				return err
			case socket.asJSON:
				return output.JSON(cmd, map[string]string{"data_dir": dir, "old_folder": kept})
			case kept == "":
				return output.Text(cmd, "%s is empty: start the node\n", dir)
			}
			return output.Text(cmd, "%s is empty: start the node. Delete %s when it has caught up, unless that has "+
				"blocks that a recovery has lost\n", dir, kept)
		},
	}
	socket.add(cmd, p)
	cmd.Flags().BoolVar(&force, "force", false, "do not ask the other members")
	cmd.Flags().BoolVar(&remove, "delete", false, "delete the content, for a mount point or a full disk")
	return cmd
}

// emptyDir leaves an empty directory at dir, and returns where the old one is, "" if it is deleted. The paths in
// precious must not be in dir.
func emptyDir(dir string, remove bool, precious ...string) (kept string, err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return "", err
	}
	for _, path := range precious {
		if path == "" {
			continue
		}
		resolved, _ := filepath.EvalSymlinks(path) // "" for a path that does not exist
		for at, _ := filepath.Abs(cmp.Or(resolved, path)); at != filepath.Dir(at); at = filepath.Dir(at) {
			if other, err := os.Stat(at); err == nil && os.SameFile(info, other) {
				return "", fmt.Errorf("the data directory %s also has %s: move that elsewhere first", dir, path)
			}
		}
	}
	if remove {
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			if e.Name() != "lost+found" {
				err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
			}
		}
		return "", err
	}
	kept = dir + ".old-" + time.Now().UTC().Format("20060102-150405")
	for n, first := 2, kept; ; n++ {
		if _, err := os.Lstat(kept); err != nil {
			break
		}
		kept = fmt.Sprint(first, "-", n)
	}
	if err := os.Rename(dir, kept); err != nil {
		return "", fmt.Errorf("%w; for a mount point use --delete", err)
	}
	if err := os.Mkdir(dir, info.Mode().Perm()); err != nil && !errors.Is(err, fs.ErrExist) {
		return kept, err
	}
	return kept, config.KeepOwner(dir, info)
}
