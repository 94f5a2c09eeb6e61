package command

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/admin/host"
	"github.com/baton-ha/baton/node/admin/operator"
	"github.com/baton-ha/baton/node/api"
)

// rekey is one run of `member rekey`.
type rekey struct {
	admin adminFlags
	files *config.Node
	wait  time.Duration
	force bool

	resumed bool // the new key is that of an interrupted run
}

func newMemberRekeyCmd(p *Program) *cobra.Command {
	var r rekey
	cmd := &cobra.Command{
		Use: "rekey", Short: "Replace the own key of this node", Args: cobra.NoArgs,
		Long: "rekey gives the running node of the config file a new node key. The cluster admits that key, and\n" +
			"refuses the old one from then on. rekey replaces the key file and the node's entry in its config\n" +
			"file, and restarts the node. The files of the other machines stay as they are. If the node does not\n" +
			"find its cluster again, rekey puts the old key back. Run it again after an interruption.",
		Example: "  baton member rekey",
		RunE: func(cmd *cobra.Command, _ []string) error {
			key, err := r.run(cmd.Context())
			if err != nil {
				return err
			}
			file := r.files.Config.Paths().NodeKey
			result := publicKey{Type: config.KeyType, PublicKey: key.String(), File: file}
			note := ""
			if r.resumed {
				note = "An interrupted run had made this key. Repeat the command if the files may have leaked since.\n"
			}
			return output.Result(cmd, r.admin.asJSON, result,
				"%s has the node key %s, and follows its leader; make a new backup\n%s",
				r.files.Config.ID, key, note)
		},
	}
	r.admin.add(cmd, p)
	cmd.Flags().DurationVar(&r.wait, "wait", time.Minute, "how long the node may take to restart and find its leader")
	cmd.Flags().BoolVar(&r.force, "force", false, "also if the chain is stalled while the node restarts")
	return cmd
}

func (r *rekey) run(ctx context.Context) (_ block.Key, err error) {
	p := r.admin.program
	if err := p.FinishNodeKey(r.admin.ConfigFile); err != nil {
		return block.Key{}, err
	}
	files, ring, err := p.OpenKeyRing(r.admin.ConfigFile)
	if err != nil {
		return block.Key{}, err
	}
	r.files = files
	next, resumed, err := files.Config.NextNodeKey()
	if err != nil {
		return block.Key{}, err
	}
	r.resumed = resumed
	copied, err := ring.CopyFor(next)
	if err = errors.Join(err, host.RestoreOwner(copied)); err != nil {
		return block.Key{}, err
	}
	// From here on a signal must not end the run: only this run knows that the cluster may have the new key.
	ctx = context.WithoutCancel(ctx)
	// An interrupted run may have had the key admitted. Then the node has no leader until it uses that key.
	if err := r.admit(ctx, block.KeyOf(next)); err != nil && !resumed {
		return block.Key{}, errors.Join(err, os.Remove(copied), files.Config.DropNextNodeKey())
	}
	if err := r.use(ctx, next); err != nil {
		if back := r.use(ctx, files.NodeKey); back != nil {
			return block.Key{}, fmt.Errorf("the node has found no leader with either key (%w); its files have the old "+
				"one again: start it, and run this command again. If the members refuse it, run `%s member add "+
				"--id %s --key %s --addr %s --force` on one of them", back, p.Program, files.Config.ID,
				block.KeyOf(files.NodeKey), files.Config.Raftify.Gossip())
		}
		return block.Key{}, errors.Join(fmt.Errorf("the node has its old key again, because the new one has failed: %w",
			err), files.Config.DropNextNodeKey())
	}
	if old := operator.NodeConfig(files).KeyRing(); old.Path() != copied {
		_ = os.Remove(old.Path()) // it exists only after a rotation
	}
	return block.KeyOf(next), files.Config.DropNextNodeKey()
}

// admit asks the cluster to admit a key in the place of the node's present one. The leader then closes its connection
// to the node, so an answer may not come. admit returns an error only if the request has certainly had no effect.
func (r *rekey) admit(ctx context.Context, key block.Key) error {
	cfg := r.files.Config
	c, err := r.admin.AwaitSafe(ctx, operator.SettleTime, func(c *api.Cluster) error {
		switch err := health.MayStop(c, cfg.ID); {
		case c.Leader == "":
			return fmt.Errorf("%s has no leader: see `%s status`", cfg.ID, r.admin.program.Program)
		case c.Leader == cfg.ID && health.CountVoters(c).Alive() == 1:
			return fmt.Errorf("no other voter answers, and one must lead while %s changes its key", cfg.ID)
		case err != nil && !r.force:
			return fmt.Errorf("%s must restart, and may not stop: %w; use --force if the chain may stall "+
				"meanwhile", cfg.ID, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := r.admin.TransferFrom(ctx, c, cfg.ID); err != nil {
		return err
	}
	self := operator.NodeConfig(r.files)
	req := api.MemberRequest{
		Op: api.MemberReplace, ID: cfg.ID, Key: key.String(), Force: true, Addr: cfg.Raftify.Gossip(),
		PeerAddr: self.Peer.Self().Addr,
	}
	if r.force {
		req.Op = api.MemberAdd // the leader does not count the other voters again
	}
	err = r.admin.Call(ctx, http.MethodPost, "/members", req, &struct{}{})
	if admin.Rejected(err) {
		return err
	}
	return nil
}

// use puts a key into the node's files, restarts the node, and waits until it has a leader.
func (r *rekey) use(ctx context.Context, key ed25519.PrivateKey) error {
	if err := r.admin.program.SetNodeKey(r.admin.ConfigFile, key); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	last := errors.New("it does not answer")
	for ; ctx.Err() == nil; <-time.After(100 * time.Millisecond) {
		var now api.NodeKey
		switch err := r.admin.Call(ctx, http.MethodPost, "/keys/node", api.NodeKey{Key: block.KeyOf(key)}, &now); {
		case err != nil && ctx.Err() == nil:
			last = err
		case err != nil:
		case now.Key == block.KeyOf(key) && now.Leader != "":
			return nil
		default:
			last = errors.New("it has no leader")
		}
	}
	return fmt.Errorf("after %v: %w", r.wait, last)
}
