package datadir

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// ExportFile exports a range of blocks to out, which must not exist. The file appears under that name only once it is
// complete, and is durable when ExportFile returns.
func (d Dir) ExportFile(ctx context.Context, out string, r archive.Range) (archive.Summary, error) {
	return createExport(out, func(f *os.File) (archive.Summary, error) {
		s, err := d.exportOffline(ctx, f, func(w io.Writer, reader *blockstore.Reader) (archive.Summary, error) {
			signers := d.Signers(reader)
			if !r.State {
				reader, signers = archive.OpenRange(reader, r.From, signers)
			}
			return archive.Export(ctx, w, reader, signers, r)
		})
		if errors.Is(err, blockstore.ErrInUse) {
			return exportOnline(ctx, f, d.Path, r)
		}
		return s, err
	})
}

// ExportHistoryFile is like ExportFile, but writes a history file; see [archive.ExportDirHistory]. The node must be
// stopped.
func (d Dir) ExportHistoryFile(ctx context.Context, out string, r archive.Range) (archive.Summary, error) {
	return createExport(out, func(f *os.File) (archive.Summary, error) {
		return d.exportOffline(ctx, f, func(w io.Writer, reader *blockstore.Reader) (archive.Summary, error) {
			return archive.ExportDirHistory(ctx, w, reader, d.Signers(reader), r.From, r.To)
		})
	})
}

// createExport calls write with a temporary file, which it then syncs and renames to out.
func createExport(out string, write func(*os.File) (archive.Summary, error)) (s archive.Summary, err error) {
	if _, err := os.Lstat(out); err == nil {
		return s, fmt.Errorf("--out: %s exists, and may contain blocks that this node does not have: choose a new file",
			out)
	}
	f, err := os.CreateTemp(filepath.Dir(out), filepath.Base(out)+".*.part")
	if err != nil {
		return s, fmt.Errorf("--out: %w", err)
	}
	s, err = write(f)
	if err == nil {
		s.Bytes, err = f.Seek(0, io.SeekCurrent)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), out)
	}
	if err != nil {
		return s, errors.Join(err, os.Remove(f.Name()))
	}
	return s, blockstore.SyncDir(blockstore.Disk(), filepath.Dir(out))
}

// exportOffline opens the directory of a stopped node, and calls write to export it to f.
func (d Dir) exportOffline(
	ctx context.Context, f *os.File, write func(io.Writer, *blockstore.Reader) (archive.Summary, error),
) (s archive.Summary, err error) {
	reader, err := d.openOffline(ctx)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	if err := d.checkGenesis(reader); err != nil {
		return s, fmt.Errorf("%s: %w", d.Path, err)
	}
	buf := bufio.NewWriterSize(f, 1<<20)
	if s, err = write(buf, reader); err != nil {
		return s, err
	}
	return s, buf.Flush()
}

// exportOnline downloads an archive from a running node into f. It parses the archive as it arrives, to detect
// truncation.
func exportOnline(ctx context.Context, f *os.File, dataDir string, r archive.Range) (archive.Summary, error) {
	body, err := admin.Export(ctx, dataDir, uint64(r.From), uint64(r.To), r.State)
	if err != nil {
		return archive.Summary{}, err
	}
	defer body.Close() //nolint:errcheck // only read from
	download := progress.NewReader(ctx, body, "exporting")
	a, err := archive.NewReader(bufio.NewReaderSize(io.TeeReader(download, f), 1<<20))
	if err != nil {
		return archive.Summary{}, err
	}
	defer a.Close()
	s, err := a.Count()
	if err != nil {
		return s, fmt.Errorf("the node stopped sending (see its log): %w", err)
	}
	return s, nil
}
