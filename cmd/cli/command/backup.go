package command

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/backup"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/admin/operator"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/keyring"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/wait"
)

func newKeyBackupCmd() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use: "backup --out FILE", Short: "Create the key that opens backups", Args: cobra.NoArgs,
		Long: "backup writes a new identity file of age, and prints its public key: the value for\n" +
			"backup.recipient. No node needs the file. Without it no backup can be restored.",
		Example: "  baton key backup --out backup.key",
		RunE: func(cmd *cobra.Command, _ []string) error {
			data, recipient := config.NewBackupKey()
			if err := createSecret(out, data); err != nil {
				return err
			}
			return output.Text(cmd, "%s\n", recipient)
		},
	}
	flagset.RequireString(cmd, &out, "out", "file to write (required)")
	return cmd
}

func newBackupCmd(p *Program) *cobra.Command {
	var job backupJob
	cmd := &cobra.Command{
		Use: "backup", Short: "Write one archive from which a lost cluster can be restored", Args: cobra.NoArgs,
		Long: "backup writes an archive of a running processor to backup.to, a directory or s3://BUCKET/PREFIX.\n" +
			"It has the genesis file, the config, the members and revocations, the keys that processors share,\n" +
			"and the chain. It has no node key and no gossip key. All of it is encrypted for backup.recipient.\n" +
			"The chain starts at a stored state if it is pruned, or if this program lacks an old version.\n\n" +
			"The node must have a leader. When the archive has been read back, backup removes this node's\n" +
			"archives beyond backup.keep. Those of other nodes, and those from before a recovery, stay.\n" +
			"baton-backup.timer runs the command every six hours. " + bucketHelp,
		Example: "  baton backup",
		RunE:    func(cmd *cobra.Command, _ []string) error { return job.run(cmd) },
	}
	job.admin.add(cmd, p)
	job.bucket.add(cmd, p)
	cmd.Flags().BoolVar(&job.state, "state", false, "start at the newest state, if an old block cannot be reproduced")
	cmd.AddCommand(newBackupVerifyCmd(p))
	return cmd
}

// errNotCurrent is returned when a backup of the node may lack something that its cluster had at the start.
var errNotCurrent = errors.New("the node is not up to date")

// backupJob is one run of `backup`.
type backupJob struct {
	admin  adminFlags
	bucket bucketFlags
	files  *config.Node
	node   recovery.Config
	store  archive.Objects
	state  bool

	start   time.Time
	height  block.Height // greatest final height of the members at the start
	version uint64       // of the leader's configuration at the start; 0 until the leader has answered
}

// backupResult is the JSON output of `backup`.
type backupResult struct {
	Archive string       `json:"archive"`
	From    block.Height `json:"from"`
	To      block.Height `json:"to"`
	Removed []string     `json:"removed"`
}

func (j *backupJob) run(cmd *cobra.Command) (err error) {
	ctx, p := cmd.Context(), j.admin.program
	if j.files, j.node, err = p.openRecovery(j.admin.ConfigFile); err != nil {
		return err
	}
	c := j.files.Config
	switch {
	case c.Replica():
		return fmt.Errorf("%s is a replica and has no processor key: back up a processor", c.ID)
	case c.Backup.To == "" || c.Backup.Recipient == "":
		return fmt.Errorf("%s must have backup.to and backup.recipient: see BACKUP.md", j.admin.ConfigFile)
	case settings.IsBucketURL(c.Backup.To):
		if j.store, err = j.bucket.open(cmd, c.Backup.To, j.admin.ConfigFile); err != nil {
			return err
		}
	default:
		j.store = backup.Dir(c.Resolve(c.Backup.To))
	}
	res, err := j.writeWhenCurrent(ctx)
	if err != nil {
		return fmt.Errorf("no backup to %s: %w", c.Backup.To, err)
	}
	res.Removed, err = backup.Prune(ctx, j.store, res.Archive, c.Backup.Keep)
	if err := errors.Join(err, recordBackup(c, j.start)); err != nil {
		return fmt.Errorf("%s is written, but: %w", res.Archive, err)
	}
	return output.Result(cmd, j.admin.asJSON, res, "backed up blocks %d to %d of %s to %s/%s\n%s", res.From, res.To,
		j.node.ChainID, c.Backup.To, res.Archive, output.Lines("removed ", res.Removed))
}

// writeWhenCurrent waits until the node has caught up, and writes an archive. The archive starts at block 1,
// or else at the oldest stored state, or else at the newest one: only its blocks have receipts after a restore.
func (j *backupJob) writeWhenCurrent(ctx context.Context) (backupResult, error) {
	j.start = time.Now()
	ranges := []archive.Range{{}, {State: true, From: 1}, {State: true}}
	if j.state {
		ranges = ranges[2:]
	} else if !j.node.Executor.HasCode(j.files.Genesis.ChainVersion) {
		ranges = ranges[1:]
	}
	for {
		res, err := j.write(ctx, ranges[0])
		switch {
		case len(ranges) > 1 && (errors.Is(err, blockstore.ErrPruned) || errors.Is(err, chain.ErrNoCode)),
			ranges[0].From > 0 && err != nil && !errors.Is(err, errNotCurrent): // the pruning may overtake that export
			ranges = ranges[1:]
		case !errors.Is(err, errNotCurrent) || time.Since(j.start) > j.admin.Timeout ||
			!wait.Sleep(ctx, operator.PollInterval):
			return res, err
		}
	}
}

// askCluster sets height and version, once.
func (j *backupJob) askCluster(ctx context.Context) error {
	if j.version > 0 {
		return nil
	}
	view, err := j.admin.ClusterStatus(ctx)
	if err != nil {
		return err
	}
	for _, m := range view.Members {
		if j.height = max(j.height, m.Height); m.ID == view.Leader && m.Alive {
			j.version = m.ConfigVersion
		}
	}
	switch {
	case j.version == 0:
		return fmt.Errorf("%w: it has no leader; `block export` saves its blocks without one", errNotCurrent)
	case j.height == 0:
		return errors.New("the chain has no block yet")
	}
	return nil
}

// write stores one archive, or returns errNotCurrent.
func (j *backupJob) write(ctx context.Context, r archive.Range) (res backupResult, err error) {
	if err := j.askCluster(ctx); err != nil {
		return res, err
	}
	body, err := openRunning(j.node.DataDir)(ctx, r)
	if errors.Is(err, archive.ErrNothing) {
		return res, fmt.Errorf("%w: %w", errNotCurrent, err)
	} else if err != nil {
		return res, err
	}
	defer body.Close() //nolint:errcheck // only read from
	var consumed bytes.Buffer
	export, err := archive.NewReader(io.TeeReader(body, &consumed))
	if err != nil {
		return res, err
	}
	defer export.Close()
	head := export.Header()
	m, err := j.manifest(ctx, head.To)
	if err != nil {
		return res, err
	}
	res = backupResult{Archive: m.Name(head.From, head.To), From: head.From, To: head.To}
	from, to := io.Pipe()
	stored := make(chan error)
	go func() {
		err := backup.Put(ctx, j.store, res.Archive, from)
		from.CloseWithError(err)
		stored <- err
	}()
	err = j.encrypt(to, m, export, &consumed)
	to.CloseWithError(err)
	return res, cmp.Or(err, <-stored)
}

// manifest returns the manifest for an export that ends at a height, or errNotCurrent.
func (j *backupJob) manifest(ctx context.Context, height block.Height) (m *backup.Manifest, err error) {
	if height < j.height {
		return nil, fmt.Errorf("%w: it has block %d of %d", errNotCurrent, height, j.height)
	}
	var keys api.Keys
	if err := j.admin.Call(ctx, http.MethodGet, "/keys", nil, &keys); err != nil {
		return nil, err
	}
	signers := j.node.Signers
	signers.Rotations = keys.Rotations()
	signer, _ := signers.Find(signers.At(height))
	// The node may have added a key since the start.
	if j.node.Keys, err = keyring.Open(operator.NodeConfig(j.files).KeyRing()); err != nil {
		return nil, err
	}
	key := j.node.Keys.Key(signer.PublicKey)
	if key == nil {
		return nil, fmt.Errorf("%w: it lacks the processor key %s", errNotCurrent, signer.PublicKey)
	}
	m = &backup.Manifest{Time: j.start, Node: j.node.ID}
	if m.Origin, err = recovery.AskOrigin(ctx, j.node); err != nil {
		return nil, err
	}
	if m.Origin.Members.Version.Ver < j.version {
		return nil, fmt.Errorf("%w: it has an old list of the members", errNotCurrent)
	}
	m.Bundle, err = j.files.Bundle(key, signer.From)
	return m, err
}

// encrypt writes an archive. consumed collects the bytes that export reads. The archive stays incomplete unless the
// export is complete, this program has the code for its blocks, and the key of the manifest has signed the last one.
func (j *backupJob) encrypt(w io.Writer, m *backup.Manifest, export *archive.Reader, consumed *bytes.Buffer) error {
	plain, err := backup.NewWriter(w, j.files.Config.Backup.Recipient, m)
	if err != nil {
		return err
	}
	head := export.Header()
	for {
		e, err := export.Next()
		if _, err := consumed.WriteTo(plain); err != nil {
			return err
		}
		switch b := e.Block; {
		case errors.Is(err, io.EOF):
			return plain.Close()
		case err != nil:
			return fmt.Errorf("the node stopped sending (see its log): %w", err)
		case b == nil:
		case (!head.State || b.Header.Height > head.From) && !j.node.Executor.HasCode(b.Header.ChainVersion):
			return fmt.Errorf("block %d: %w: %q", b.Header.Height, chain.ErrNoCode, b.Header.ChainVersion)
		case b.Header.Height == head.To && !m.Signed(b, e.Signature):
			return fmt.Errorf("%w: the processor key has just changed", errNotCurrent)
		}
	}
}

// backupRecord returns the path of the file whose time of modification is the start of the node's last good backup.
func backupRecord(c *config.Config) string {
	return filepath.Join(c.Paths().StateDir, c.ID+".last-backup")
}

func recordBackup(c *config.Config, start time.Time) error {
	dir, err := os.OpenRoot(c.Paths().StateDir) // root must not follow a link of the service's user
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only a handle
	file := filepath.Base(backupRecord(c))
	if f, err := dir.OpenFile(file, os.O_CREATE|os.O_EXCL, 0o644); err == nil { // Chtimes reports a missing file
		_ = f.Close()
	}
	return dir.Chtimes(file, start, start)
}

func backupMetric(c *config.Config) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "baton_backup_timestamp_seconds",
		Help: "Start of this node's newest backup that was written and read back, 0 without one.",
	}, func() float64 {
		if info, err := os.Stat(backupRecord(c)); err == nil {
			return float64(info.ModTime().Unix())
		}
		return 0
	})
}
