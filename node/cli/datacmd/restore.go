package datacmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

// Names of the directory, and the files in it, that `restore` writes and `recover start --restored` reads.
const (
	restoredDir    = "restored"
	restoredOrigin = "origin.json"
	restoredChain  = "chain.export"
)

// undoneFile is the name of the file in which a rollback lists the transactions that it undoes.
const undoneFile = "undone.jsonl"

// readOrigin reads origin.json from dir. The file describes the cluster that the backup was taken from.
func readOrigin(dir string) (*recovery.Origin, error) {
	data, err := os.ReadFile(filepath.Join(dir, restoredOrigin))
	if err != nil {
		return nil, err
	}
	var origin recovery.Origin
	if err := json.Unmarshal(data, &origin); err != nil {
		return nil, err
	}
	if origin.LostFrom == 0 {
		return nil, fmt.Errorf("%s lacks lost_from: run `restore` again", restoredOrigin)
	}
	return &origin, nil
}

// restoreFlags are the flags of `restore`.
type restoreFlags struct {
	replayFlags
	hosts []string
	out   string
	// verifying is set by `backup verify`, which contacts no node, and checks the older blocks unless --to is set.
	verifying bool
}

func newRestoreCmd(p *cmdutil.Program) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use: "restore --from STORE --key FILE --hosts a,b,c --out DIR [--to HEIGHT|TIME]", Args: cobra.NoArgs,
		Short: "Restore from a backup after losing all machines, or go back in time",
		Long: "restore installs a state saved by `baton backup`, and replays the saved blocks above it, verifying\n" +
			"each signature and state root. This requires the binary that the nodes ran. restore writes a config\n" +
			"directory DIR/nodeI for each host, with new node keys, and writes the state to DIR/restored. To\n" +
			"form a cluster from these files, run `baton recover start --restored` on one machine, as described in\n" +
			"operating/restore.md. Then restore the old blocks with `baton backup blocks`.\n\n" +
			"restore and recover start both refuse while an old node responds. They cannot see machines behind\n" +
			"a network partition, so switch those off first. Everything after the last restored block is lost.\n" +
			"A rollback lists the saved transactions that it undoes in DIR/undone.jsonl. A corrupt state is\n" +
			"skipped with a warning, because the replay reaches the same block from an older state.\n\n" +
			targetHelp + storeHelp,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(f.hosts) == 0 {
				return errors.New("--hosts is empty: specify the address of each new machine")
			}
			if err := os.Mkdir(f.out, 0o700); err != nil {
				return fmt.Errorf("--out: %w; choose a new directory", err)
			}
			var res restoreResult
			err := f.withSurvey(cmd, func() (err error) {
				res, err = f.restoreFiles(cmd)
				return err
			})
			if err != nil {
				return errors.Join(err, os.RemoveAll(f.out))
			}
			printNotes(cmd, res.Notes)
			return output.Result(cmd, f.asJSON, res, "%s", f.formatResult(res))
		},
	}
	f.add(cmd, p)
	cmd.Flags().StringSliceVar(&f.hosts, "hosts", nil,
		"addresses of the new machines, for node1, node2 ... (required)"+cmdutil.NATHelp)
	cmdutil.AddRequiredFlag(cmd, &f.out, "out", "directory to create (required)")
	return cmdutil.WithProgress(cmd)
}

// firstListeningAddr dials all addrs in parallel, and returns the first in the list that accepts a connection, or "".
func firstListeningAddr(ctx context.Context, addrs []string) string {
	found := make([]string, len(addrs))
	var dials sync.WaitGroup
	for i, addr := range addrs {
		dials.Go(func() {
			if conn, err := netutil.Dial(ctx, new(net.Dialer).DialContext, "tcp", addr, 3*time.Second); err == nil {
				found[i] = addr
				_ = conn.Close()
			}
		})
	}
	dials.Wait()
	return cmp.Or(found...)
}

// restoreResult is the JSON output of `restore`.
type restoreResult struct {
	Backup *verifiedState `json:"backup"`
	// Undone summarizes the contents of undoneFile.
	Undone []backup.UndoneRange `json:"undone,omitempty"`
	*provision.RestoreResult
}

// restoreFiles restores the chain, and writes the restored files to f.out. It writes origin.json last, so that `recover
// start` cannot use the output of an interrupted run.
func (f *restoreFlags) restoreFiles(cmd *cobra.Command) (res restoreResult, err error) {
	ctx := cmd.Context()
	options, err := f.options(cmd)
	if err != nil {
		return res, err
	}
	r, err := f.survey.PlanRestore(ctx, options)
	if err != nil {
		return res, err
	}
	if res.Backup, err = f.describe(r); err != nil {
		return res, err
	}
	if f.verifying {
		// Override the saved directories, which may belong to a real node on this machine.
		res.Backup.config.DataDir, res.Backup.config.MetaDir = "data", ""
	} else if err := f.check(ctx, res.Backup); err != nil {
		return res, err
	}
	dir := filepath.Join(f.out, restoredDir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return res, err
	}
	file, err := os.Create(filepath.Join(dir, restoredChain))
	if err != nil {
		return res, err
	}
	err = res.Backup.replay(ctx, f.out, file, f.verifying && !options.To.IsSet())
	if err := errors.Join(err, file.Close()); err != nil {
		return res, err
	}
	res.Backup.Location = f.location(r.Base.Name)
	if !f.verifying {
		if res.Backup.From, err = r.FirstListedHeight(ctx); err == nil && r.Origin.Lineage.Rollback {
			res.Undone, err = writeUndone(ctx, r, filepath.Join(f.out, undoneFile))
		}
		if err != nil {
			return res, err
		}
	}
	res.Backup.bundle.Notes = slices.Concat(res.Backup.bundle.Notes, r.Notes, res.lossNotes(f.program))
	if res.RestoreResult, err = f.writeNodes(res.Backup); err != nil {
		return res, err
	}
	data, err := json.Marshal(r.Origin)
	if err != nil {
		return res, err
	}
	return res, os.WriteFile(filepath.Join(dir, restoredOrigin), data, 0o600) // private: it contains the processor keys
}

// writeUndone creates the file that lists the transactions which a rollback undoes.
func writeUndone(ctx context.Context, r *backup.Restore, path string) ([]backup.UndoneRange, error) {
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	w := bufio.NewWriter(file)
	ranges, err := r.WriteUndone(ctx, w)
	return ranges, cmp.Or(err, w.Flush(), file.Sync(), file.Close())
}

// lossNotes returns remarks about the blocks that the restored cluster will lack.
func (res restoreResult) lossNotes(p *cmdutil.Program) (notes []string) {
	if res.Backup.From != 1 {
		notes = append(notes, "older blocks are missing from this prefix; the state includes their effects, but their "+
			"receipts may be lost")
	}
	if len(res.Undone) > 0 {
		notes = append(notes, "changes to account keys are undone too, so a removed key works again until its account "+
			"removes it again")
	}
	for _, guard := range cmdutil.ModulesImplementing[cmdutil.RecoveryGuard](p) {
		rollback := res.Backup.restore.Origin.Lineage.Rollback
		notes = append(notes, guard.RestoreNotes(res.Backup.bundle.Genesis, rollback)...)
	}
	return append(notes, "if the processor key was rotated in a lost block, clients reject the new cluster until you "+
		"rotate its processor key using the root key (operating/keys.md)")
}

// check refuses to restore while a node of the old cluster is still listening.
func (f *restoreFlags) check(ctx context.Context, v *verifiedState) error {
	addr := firstListeningAddr(ctx, v.restore.Latest.Origin.Addresses)
	if addr != "" && !slices.Contains(f.force, "listener") {
		if f.to != "" {
			return fmt.Errorf("an old node is listening at %s: retire all nodes before you roll back (see "+
				"operating/roll-back.md)", addr)
		}
		return fmt.Errorf("an old node is listening at %s, and its disk may be a better copy than the backup: run "+
			"`recover show` on that machine (see operating/troubleshooting.md#refused-commands)", addr)
	}
	return nil
}

// writeNodes writes a config directory for each new node, adjusting settings that would get in the way of the restore.
func (f *restoreFlags) writeNodes(v *verifiedState) (*provision.RestoreResult, error) {
	c, bundle := v.config, v.bundle
	// Give the key file a first height of at least 1. Such a key cannot bootstrap a new chain, so the restored nodes
	// cannot restart the chain from block 0 by accident (PROTOCOL R26).
	bundle.Processor = config.EncodeProcessorKey(v.restore.Signer, max(v.restore.SignerFrom, 1))
	c.Backup.Recipient = f.key.Identity.Recipient().String()
	if c.Sync.Mode != settings.ModeState {
		bundle.Notes = append(bundle.Notes, fmt.Sprintf("sync.mode was %s, and is now state", c.Sync.Mode))
		c.Sync.Mode = settings.ModeState
	}
	c.Sync.Pin = settings.Pin{}
	return provision.Restore(&bundle, c, f.hosts, f.out)
}

// formatUndone summarizes one part of the list of undone transactions, or returns "" if it covers no blocks.
func formatUndone(u backup.UndoneRange, path string) string {
	if u.First > u.Last {
		return ""
	}
	text := fmt.Sprintf("This undoes the saved blocks %d to %d of %s: %s lists %s", u.First, u.Last, u.Prefix, path,
		output.Count(u.Transactions, "client transaction", "client transactions"))
	if u.Missing > 0 {
		text += fmt.Sprintf(", but lacks blocks %v", u.Gaps)
	}
	return text + "\n"
}

func (f *restoreFlags) formatResult(res restoreResult) string {
	var b strings.Builder
	p, v := f.program, res.Backup
	b.WriteString(v.summary(fmt.Sprintf("the state of block %d", v.Height)))
	if v.From != 0 {
		fmt.Fprintf(&b, "blocks   the store lists files for %d to %d; only `%s backup verify` reads them\n", v.From,
			v.Height, p.Name)
	}
	lost := fmt.Sprintf("all blocks from height %d on", v.restore.LostFrom)
	if v.restore.LostFrom <= v.Height { // the restore brings back blocks that a later cluster had replaced
		lost = fmt.Sprintf("later clusters' blocks from height %d on, all blocks above %d", v.restore.LostFrom,
			v.Height)
	}
	fmt.Fprintf(&b, "\nLost: %s, and all changes of keys, tokens and config after the backup.\n", lost)
	for _, u := range res.Undone {
		b.WriteString(formatUndone(u, filepath.Join(f.out, undoneFile)))
	}
	b.WriteString("\nInstall the package on the new machines, and copy their files. If you reuse an old machine, " +
		"first move\nits config, data_dir and meta_dir away, because the copy would overwrite its keys.\n")
	var hosts []string
	for _, peer := range res.Peers {
		host, _, _ := net.SplitHostPort(peer.Addr)
		hosts = append(hosts, host)
		fmt.Fprintf(&b, "  ssh root@%s test ! -e %s/config.json && scp -pr %s %s\n", host, config.ServiceDir,
			shellquote.Path(filepath.Join(f.out, peer.ID)+"/."), shellquote.Remote(host, config.ServiceDir+"/"))
	}
	const start = "systemctl enable --now baton baton-backup.timer"
	fmt.Fprintf(&b, "  scp -pr %s %s\n", shellquote.Path(filepath.Join(f.out, restoredDir)),
		shellquote.Remote(hosts[0], ""))
	if len(hosts) > 1 {
		fmt.Fprintf(&b, "Start the nodes on %s:\n  %s\n", strings.Join(hosts[1:], ", "), start)
	}
	fmt.Fprintf(&b, "Then run on %s:\n  %s recover start --chain-id %s --restored %s &&\n    %s && rm -r %[4]s\n",
		hosts[0], p.Name, v.ChainID, restoredDir, start)
	fmt.Fprintf(&b, "Once the cluster serves clients, run this here to restore the old blocks and receipts:\n"+
		"  %s backup blocks --from %s --key %s | ssh root@%s %[1]s block import --in -\n",
		p.Name, shellquote.Word(f.location(v.restore.Prefix)), shellquote.Word(f.keyFileFor(v.restore.Prefix)),
		hosts[0])
	return b.String()
}
