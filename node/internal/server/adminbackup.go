package server

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// Backups is the part of an [Operator] that backups and restores use. The formats are those of package archive.
type Backups interface {
	// BackupStatus returns what a run of a backup needs to know, and RecordBackup takes its result.
	BackupStatus(ctx context.Context) (api.BackupStatus, error)
	RecordBackup(ctx context.Context, r api.BackupRecord) error
	// ExportState writes an archive with the newest final block and its state. The node needs a leader.
	ExportState(ctx context.Context, w io.Writer) error
	// ExportHistory writes a history of a range of final blocks, or of the newest 32 MiB of that range.
	ExportHistory(ctx context.Context, w io.Writer, blocks api.HeightRange) error
	// ImportHistory stores the blocks and events of a history that lead up to the lowest block of the node.
	ImportHistory(ctx context.Context, r io.Reader) (api.ImportedHistory, error)
}

// getBackup answers GET /backup.
func (a *Admin) getBackup(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	status, err := o.BackupStatus(r.Context())
	return a.router.reply(w, status, err)
}

// postBackup answers POST /backup.
func (a *Admin) postBackup(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	var record api.BackupRecord
	if err := a.readJSON(w, r, &record); err != nil {
		return err
	}
	return a.router.reply(w, struct{}{}, o.RecordBackup(r.Context(), record))
}

// getBackupState answers GET /backup/state with an archive.
func (a *Admin) getBackupState(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	return a.stream(w, func(out io.Writer) error { return o.ExportState(r.Context(), out) })
}

// getHistory answers GET /history?from=H&to=H with a history.
func (a *Admin) getHistory(w http.ResponseWriter, r *http.Request) error {
	o, notMember := a.operator()
	from, badFrom := heightParam(r.URL.Query(), "from")
	to, badTo := heightParam(r.URL.Query(), "to")
	if err := cmp.Or(notMember, badFrom, badTo); err != nil {
		return err
	}
	return a.stream(w, func(out io.Writer) error {
		return o.ExportHistory(r.Context(), out, api.HeightRange{From: from, To: to})
	})
}

// postHistory answers POST /history when the history in the body is stored, which may take hours.
func (a *Admin) postHistory(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	a.router.readDeadline(w, time.Time{})
	imported, err := o.ImportHistory(r.Context(), r.Body)
	return a.router.reply(w, imported, err)
}
