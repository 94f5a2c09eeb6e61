package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/admin/recovery"
)

const (
	// Suffix ends the name of each archive.
	Suffix = ".backup"

	nameTime   = "20060102T150405.000Z"
	partSuffix = ".part"
	// abandonedAfter is the time without a write after which an incomplete file is removed.
	abandonedAfter = 24 * time.Hour
)

// Name returns the name of an archive with a range of blocks. Nodes have no backup key, so the name has all that
// [Prune] needs.
func (m *Manifest) Name(from, to block.Height) string {
	return fmt.Sprintf("%s_%s_blocks-%d-%d_cluster-%d-%x%s", m.Time.UTC().Format(nameTime), m.Node,
		from, to, recovery.FormedIn(m.Origin.Cluster), m.Origin.Cluster[:4], Suffix)
}

var namePattern = regexp.MustCompile(
	`^[0-9T.]{19}Z_([^/]+)_blocks-\d+-(\d{1,19})_cluster-((\d{1,19})-[0-9a-f]{8})\.backup$`)

// entry is a parsed name.
type entry struct {
	name, node, cluster string
	formed, height      uint64
}

// list returns the archives of a store, the best one first: by cluster, then by height, then by time.
func list(ctx context.Context, store archive.Objects) (all []entry, err error) {
	err = store.List(ctx, "", func(name string) error {
		if m := namePattern.FindStringSubmatch(name); m != nil {
			height, _ := strconv.ParseUint(m[2], 10, 64) // 19 digits fit
			formed, _ := strconv.ParseUint(m[4], 10, 64)
			all = append(all, entry{name: name, node: m[1], cluster: m[3], formed: formed, height: height})
		}
		return nil
	})
	slices.SortFunc(all, func(a, b entry) int {
		return cmp.Or(cmp.Compare(b.formed, a.formed), cmp.Compare(b.height, a.height), cmp.Compare(b.name, a.name))
	})
	return all, err
}

// Newest returns the name of the archive with the most blocks of the last cluster. It returns an error if the clusters
// have not followed one another: the store then has two chains, or two histories.
func Newest(ctx context.Context, store archive.Objects) (string, error) {
	all, err := list(ctx, store)
	if err != nil || len(all) == 0 {
		return "", cmp.Or(err, errors.New("there is no archive"))
	}
	best := all[0]
	for _, e := range all {
		if e.cluster != best.cluster && (e.formed == best.formed || e.name > best.name) {
			return "", fmt.Errorf("two clusters have written archives, %s and %s: name one archive, or move those "+
				"of the abandoned cluster away", best.name, e.name)
		}
	}
	return best.name, nil
}

// Later returns the names of the archives that were begun after an archive.
func Later(ctx context.Context, store archive.Objects, m *Manifest) (names []string, err error) {
	all, err := list(ctx, store)
	for _, e := range all {
		if e.name > m.Time.Add(time.Millisecond).UTC().Format(nameTime) {
			names = append(names, e.name)
		}
	}
	return names, err
}

// Put stores an archive, and reads it back. It removes an archive that differs then.
func Put(ctx context.Context, store archive.Objects, name string, r io.Reader) error {
	written, stored := sha256.New(), sha256.New()
	if _, err := store.Put(ctx, name, io.TeeReader(r, written)); err != nil {
		return err
	}
	back, err := store.Open(ctx, name)
	if err == nil {
		_, err = io.Copy(stored, back)
		err = errors.Join(err, back.Close())
	}
	if err == nil && !bytes.Equal(written.Sum(nil), stored.Sum(nil)) {
		err = errors.New("the stored bytes differ")
	}
	if err != nil {
		return errors.Join(fmt.Errorf("read %s back: %w", name, err), store.Delete(ctx, name))
	}
	return nil
}

// Prune removes the archives beyond the best keep, and returns their names. It considers only those of the node and
// the cluster that have written the archive newest, and removes none that is better. So neither a faulty node nor
// another history displaces a good archive.
func Prune(ctx context.Context, store archive.Objects, newest string, keep int) ([]string, error) {
	removed := []string{}
	all, err := list(ctx, store)
	own := slices.IndexFunc(all, func(e entry) bool { return e.name == newest })
	if err != nil || own < 0 {
		return removed, cmp.Or(err, fmt.Errorf("%s is not listed", newest))
	}
	for i, e := range all {
		if e.node != all[own].node || e.cluster != all[own].cluster {
			continue
		}
		if keep--; keep < 0 && i > own {
			if err := store.Delete(ctx, e.name); err != nil {
				return removed, err
			}
			removed = append(removed, e.name)
		}
	}
	return removed, nil
}

// Dir is a directory as [archive.Objects], for names without slashes. It is never created: a missing directory may be
// on a volume that is not mounted.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// List implements [archive.Objects].
func (d Dir) List(_ context.Context, prefix string, each func(name string) error) error {
	entries, err := os.ReadDir(string(d))
	for _, e := range entries {
		if err == nil && strings.HasPrefix(e.Name(), prefix) {
			err = each(e.Name())
		}
	}
	return err
}

// Put implements [archive.Objects]. It also removes the incomplete files that killed processes have left.
func (d Dir) Put(ctx context.Context, name string, r io.Reader) (int64, error) {
	dir, err := os.Open(string(d))
	if err != nil {
		return 0, fmt.Errorf("%w: mount the volume, or create the directory", err)
	}
	defer dir.Close()                      //nolint:errcheck // only synced
	_ = d.List(ctx, "", d.removeAbandoned) // another node may be faster
	f, err := os.OpenFile(d.path(name+partSuffix), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, err
	}
	n, err := io.Copy(f, r)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), d.path(name))
	}
	if err != nil {
		return n, errors.Join(err, os.Remove(f.Name()))
	}
	return n, dir.Sync()
}

func (d Dir) removeAbandoned(name string) error {
	if whole, part := strings.CutSuffix(name, partSuffix); !part || !namePattern.MatchString(whole) {
		return nil
	}
	if info, err := os.Stat(d.path(name)); err != nil || time.Since(info.ModTime()) < abandonedAfter {
		return err
	}
	return os.Remove(d.path(name))
}

// Open implements [archive.Objects].
func (d Dir) Open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

// Delete implements [archive.Objects].
func (d Dir) Delete(_ context.Context, name string) error { return os.Remove(d.path(name)) }
