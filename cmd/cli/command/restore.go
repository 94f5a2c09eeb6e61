package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/backup"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/admin/datadir"
	"github.com/baton-ha/baton/node/admin/operator"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

// The directory that `restore` writes for `recover start --restored`, and its files.
const (
	restoredDir    = "restored"
	restoredOrigin = "origin.json"
	restoredChain  = "chain.export"
)

// readOrigin reads the file restoredOrigin of a directory.
func readOrigin(dir string) (*recovery.Origin, error) {
	data, err := os.ReadFile(filepath.Join(dir, restoredOrigin))
	if err != nil {
		return nil, err
	}
	var origin recovery.Origin
	return &origin, json.Unmarshal(data, &origin)
}

// archiveFlags select an archive of `backup`.
type archiveFlags struct {
	program   *Program
	bucket    bucketFlags
	rotations operator.KeysFile
	from, key string
	asJSON    bool
}

const archiveHelp = "--from names an archive, or the directory or s3://BUCKET/PREFIX whose newest archive is meant.\n" +
	"The standard AWS environment variables configure an object store."

func (f *archiveFlags) add(cmd *cobra.Command, p *Program) {
	f.program = p
	f.bucket.add(cmd, p)
	addKeys(cmd, &f.rotations)
	flagset.RequireString(cmd, &f.from, "from", "archive, directory or s3://BUCKET/PREFIX (required)")
	flagset.RequireString(cmd, &f.key, "key", "file of the backup key (required)")
	flagset.AddJSON(cmd, &f.asJSON)
}

// openedArchive is an archive whose manifest has been read. The caller closes it.
type openedArchive struct {
	io.Closer
	*backup.Manifest
	name   string
	export io.Reader
	store  archive.Objects
	keys   []age.Identity
}

func (f *archiveFlags) open(cmd *cobra.Command) (*openedArchive, error) {
	keys, err := f.program.LoadBackupKey(f.key)
	if err != nil {
		return nil, err
	}
	place, name := f.from, ""
	if info, err := os.Stat(place); err == nil && !info.IsDir() || err != nil && path.Ext(place) == backup.Suffix {
		place, name = path.Split(place)
	}
	var store archive.Objects = backup.Dir(cmp.Or(place, "."))
	if settings.IsBucketURL(place) {
		if store, err = f.bucket.open(cmd, place, ""); err != nil {
			return nil, err
		}
	}
	if name == "" {
		if name, err = backup.Newest(cmd.Context(), store); err != nil {
			return nil, fmt.Errorf("%s: %w", place, err)
		}
	}
	return openArchive(cmd.Context(), store, name, keys)
}

func openArchive(ctx context.Context, store archive.Objects, name string, keys []age.Identity) (*openedArchive, error) {
	r, err := store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	m, export, err := backup.Read(r, keys)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), r.Close())
	}
	return &openedArchive{Closer: r, Manifest: m, name: name, export: export, store: store, keys: keys}, nil
}

// addLaterAddresses adds the addresses in later archives of the chain to the origin. Members may have moved since, or
// an earlier restore may run.
func (a *openedArchive) addLaterAddresses(ctx context.Context) error {
	names, err := backup.Later(ctx, a.store, a.Manifest)
	for _, name := range names {
		later, err := openArchive(ctx, a.store, name, a.keys)
		if err != nil {
			continue // damage is the usual reason to name an older archive
		}
		_ = later.Close()
		if later.Origin.Genesis == a.Origin.Genesis {
			a.Origin.Addresses = append(a.Origin.Addresses, later.Origin.Addresses...)
		}
	}
	slices.Sort(a.Origin.Addresses)
	a.Origin.Addresses = slices.Compact(a.Origin.Addresses)
	return err
}

// verifiedArchive is the JSON output of `backup verify`.
type verifiedArchive struct {
	Archive string       `json:"archive"`
	Time    time.Time    `json:"time"`
	ChainID string       `json:"chain_id"`
	From    block.Height `json:"from"`
	To      block.Height `json:"to"`
	recovery.Origin
}

func (v *verifiedArchive) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s is good: blocks %d to %d of %s\ngenesis  %s\nmade     %s, %v ago\n", v.Archive, v.From, v.To,
		v.ChainID, v.Genesis, v.Time.UTC().Format(time.RFC3339), time.Since(v.Time).Round(time.Second))
	if v.From > 1 {
		b.WriteString("lacks    the earlier blocks and their receipts; an archive of another node may have them\n")
	}
	for _, x := range v.Members.Peers {
		if x.Removed {
			fmt.Fprintf(&b, "removed  %s\n", x.ID)
		} else {
			fmt.Fprintf(&b, "member   %s at %s, key %.16s\n", x.ID, x.Peer, x.Key)
		}
	}
	return b.String()
}

// verify imports an archive into a temporary directory below scratch, and checks its config and its processor key.
func (f *archiveFlags) verify(ctx context.Context, a *openedArchive, scratch string) (_ *verifiedArchive, err error) {
	p := f.program
	dir, err := os.MkdirTemp(scratch, "verify-")
	if err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
			err = fmt.Errorf("%s: %w", a.name, err)
		}
	}()
	known, errKeys := f.rotations.Rotations()
	g, errGenesis := chain.ParseGenesis(a.Bundle.Genesis, p.Modules...)
	_, errConfig := p.Parse(a.Bundle.Config, "", nil)
	if err := errors.Join(errKeys, errGenesis, errConfig); err != nil {
		return nil, err
	}
	var errRead error // lacks the advice that Import adds about its directory
	target := datadir.Dir{Binary: &p.Binary, Path: dir, Genesis: g}
	s, err := target.Import(ctx, a.Origin.Genesis, func(im *archive.Importer) error {
		im.TrustRotations(known)
		errRead = im.Read(ctx, a.export)
		return errRead
	})
	if err != nil {
		return nil, cmp.Or(errRead, err)
	}
	imported, err := blockstore.OpenReader(nil, dir)
	if err != nil {
		return nil, err
	}
	last, err := imported.Final(s.To)
	if err := errors.Join(err, imported.Close()); err != nil {
		return nil, err
	}
	if s.Genesis != a.Origin.Genesis || !a.Signed(last.Block, last.Signature) {
		return nil, errors.New("forged: its genesis or its processor key is not that of its blocks")
	}
	return &verifiedArchive{a.name, a.Time, s.ChainID, s.From, s.To, a.Origin}, nil
}

func newBackupVerifyCmd(p *Program) *cobra.Command {
	var f archiveFlags
	cmd := &cobra.Command{
		Use: "verify --from ARCHIVE --key FILE", Short: "Check that an archive can be restored", Args: cobra.NoArgs,
		Long: "verify decrypts an archive, verifies and executes its blocks, and checks that its processor key\n" +
			"has signed the last one. It needs no node, but room for the chain in $TMPDIR.\n\n" + archiveHelp,
		Example: "  baton backup verify --from /mnt/backup/mychain --key backup.key",
		RunE: func(cmd *cobra.Command, _ []string) error {
			a, err := f.open(cmd)
			if err != nil {
				return err
			}
			defer a.Close() //nolint:errcheck // only read from
			v, err := f.verify(cmd.Context(), a, "")
			if err != nil {
				return err
			}
			return output.Result(cmd, f.asJSON, v, "%s", v)
		},
	}
	f.add(cmd, p)
	return cmd
}

// restoreFlags are the flags of `restore`.
type restoreFlags struct {
	archiveFlags
	hosts []string
	out   string
	force bool
}

func newRestoreCmd(p *Program) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use: "restore --from ARCHIVE --key FILE --hosts a,b,c --out DIR", Args: cobra.NoArgs,
		Short: "Write the files of new machines after all old ones are lost",
		Long: "restore verifies an archive of `baton backup`. It writes DIR/nodeI, the config directory of each\n" +
			"host, with new node keys and a new gossip key, and DIR/restored with the chain. These files alone\n" +
			"form no cluster: run `baton recover start --restored` on one machine, as BACKUP.md shows.\n\n" +
			"Both commands refuse while an old node answers. They cannot see machines behind a cut network:\n" +
			"switch those off first. All that happened after the backup is lost.\n\n" + archiveHelp,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(f.hosts) == 0 {
				return errors.New("--hosts is empty: name the address of each new machine")
			}
			a, err := f.open(cmd)
			if err != nil {
				return err
			}
			defer a.Close() //nolint:errcheck // only read from
			if err := a.addLaterAddresses(cmd.Context()); err != nil {
				return err
			}
			if addr := firstListening(cmd.Context(), a.Origin.Addresses); addr != "" && !f.force {
				return fmt.Errorf("an old node answers at %s: recover from its disk, see RECOVERY.md, or stop it for "+
					"good; use --force if another program has that address now", addr)
			}
			if err := os.Mkdir(f.out, 0o700); err != nil {
				return fmt.Errorf("--out: %w; name a new directory", err)
			}
			res, err := f.write(cmd.Context(), a)
			if err != nil {
				return errors.Join(err, os.RemoveAll(f.out))
			}
			return output.Result(cmd, f.asJSON, res, "%s", f.text(res))
		},
	}
	f.add(cmd, p)
	cmd.Flags().StringSliceVar(&f.hosts, "hosts", nil,
		"addresses of the new machines, for node1, node2 ... (required)"+natHelp)
	flagset.RequireString(cmd, &f.out, "out", "directory to create (required)")
	cmd.Flags().BoolVar(&f.force, "force", false, "ignore old addresses at which another program listens")
	return cmd
}

// firstListening returns the first address that accepts a connection, or "".
func firstListening(ctx context.Context, addrs []string) string {
	dialer, found := net.Dialer{Timeout: 3 * time.Second}, make([]string, len(addrs))
	var dials sync.WaitGroup
	for i, addr := range addrs {
		dials.Go(func() {
			if conn, err := dialer.DialContext(ctx, "tcp", addr); err == nil {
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
	Backup *verifiedArchive `json:"backup"`
	*config.Restored
}

// write fills the directory out. The origin comes last, so an interrupted run leaves nothing to recover from.
func (f *restoreFlags) write(ctx context.Context, a *openedArchive) (res restoreResult, err error) {
	template, err := f.program.Template(&a.Bundle)
	if err != nil {
		return res, err
	}
	if res.Restored, err = f.program.Restore(&a.Bundle, template, f.hosts, f.out); err != nil {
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
	a.export = io.TeeReader(a.export, file)
	res.Backup, err = f.verify(ctx, a, f.out)
	if err := errors.Join(err, file.Close()); err != nil {
		return res, err
	}
	return res, writeJSONFile(filepath.Join(dir, restoredOrigin), a.Origin)
}

func (f *restoreFlags) text(res restoreResult) string {
	var b strings.Builder
	p, v := f.program, res.Backup
	fmt.Fprintf(&b, "%s\nLost: all blocks from height %d on, and all changes of keys, tokens and config after the "+
		"backup.\n", v, v.To+1)
	if v.From > 1 {
		fmt.Fprintf(&b, "Lost: the blocks below %d and their receipts. The state has their effects.\n", v.From)
	}
	fmt.Fprintf(&b, "A rotation of the processor key after the backup needs the root key: clients refuse the new "+
		"cluster\nuntil the root key has replaced its processor key (KEYS.md).\n%s\n"+
		"Install the package on the new machines, and copy their files. On an old machine, first move its\n"+
		"config, data_dir and state_dir away: the copy would destroy its keys.\n", output.Lines("Note: ", res.Notes))
	var hosts []string
	for i, peer := range res.Peers {
		host, _, _ := net.SplitHostPort(peer.Addr)
		hosts = append(hosts, host)
		fmt.Fprintf(&b, "  ssh root@%s test ! -e %s/config.json && scp -pr %s/. root@%[1]s:%[2]s/\n", host,
			p.ConfigDir(), filepath.Join(f.out, res.Peers[i].ID))
	}
	start := fmt.Sprintf("systemctl enable --now %s %[1]s-backup.timer", p.Name)
	fmt.Fprintf(&b, "  scp -pr %s root@%s:\n", filepath.Join(f.out, restoredDir), hosts[0])
	if len(hosts) > 1 {
		fmt.Fprintf(&b, "Start the nodes on %s:\n  %s\n", strings.Join(hosts[1:], ", "), start)
	}
	fmt.Fprintf(&b, "Then run on %s:\n  %s recover start --chain-id %s --restored %s &&\n    %s && rm -r %[4]s\n",
		hosts[0], p.Name, v.ChainID, restoredDir, start)
	return b.String()
}
