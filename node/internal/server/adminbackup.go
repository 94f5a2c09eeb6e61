package server

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// Backups is the part of an [Operator] that backup and restore use. Package archive defines the data formats.
type Backups interface {
	// BackupStatus returns the information that a backup run needs, and RecordBackup records the run's result.
	BackupStatus(ctx context.Context) (adminapi.BackupStatus, error)
	RecordBackup(ctx context.Context, r adminapi.BackupRecord) error
	// ExportState writes an archive that contains the latest final block and its state. It requires a leader.
	ExportState(ctx context.Context, w io.Writer) error
	// ExportHistory writes a range of final blocks in the history format of package archive. If the range is larger
	// than 32 MiB, it writes only the most recent 32 MiB.
	ExportHistory(ctx context.Context, w io.Writer, blocks block.HeightRange) error
}

// getBackup handles GET /backup.
func (a *Admin) getBackup(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	status, err := o.BackupStatus(r.Context())
	return a.router.reply(w, status, err)
}

// postBackup handles POST /backup, which records the result of a backup run.
func (a *Admin) postBackup(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	var record adminapi.BackupRecord
	if err := a.readJSON(w, r, &record); err != nil {
		return err
	}
	return a.router.reply(w, struct{}{}, o.RecordBackup(r.Context(), record))
}

// getBackupState handles GET /backup/state. It streams an archive of the latest state.
func (a *Admin) getBackupState(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	return a.stream(w, func(out io.Writer) error { return o.ExportState(r.Context(), out) })
}

// getHistory handles GET /history?from=H&to=H. It streams that range of blocks (see [Backups.ExportHistory]).
func (a *Admin) getHistory(w http.ResponseWriter, r *http.Request) error {
	o, notMember := a.operator()
	from, badFrom := heightParam(r.URL.Query(), "from")
	to, badTo := heightParam(r.URL.Query(), "to")
	if err := cmp.Or(notMember, badFrom, badTo); err != nil {
		return err
	}
	return a.stream(w, func(out io.Writer) error {
		return o.ExportHistory(r.Context(), out, block.HeightRange{From: from, To: to})
	})
}

// postHistory handles POST /history. It responds once the blocks in the request body have been imported, which may
// take hours.
func (a *Admin) postHistory(w http.ResponseWriter, r *http.Request) error {
	a.router.setReadDeadline(w, time.Time{})
	imported, err := a.backend.ImportHistory(r.Context(), r.Body)
	return a.router.reply(w, imported, err)
}
