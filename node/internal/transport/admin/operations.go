package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// The paths that the admin socket serves. A path that ends in a slash is followed by a name.
const (
	PathStatus      = "/status"
	PathInspect     = "/inspect/"
	PathProfile     = "/debug/pprof/"
	PathReload      = "/reload"
	PathBootstrap   = "/bootstrap"
	PathMembers     = "/members"
	PathTransfer    = "/leader/transfer"
	PathPause       = "/pause"
	PathDisabled    = "/disabled"
	PathKeys        = "/keys"
	PathPrepare     = "/keys/prepare"
	PathRotate      = "/keys/rotate"
	PathUpgrade     = "/upgrade"
	PathRehearse    = "/upgrade/rehearse"
	PathExport      = "/export"
	PathBackup      = "/backup"
	PathBackupState = "/backup/state"
	PathHistory     = "/history"
	PathAcceptLoss  = "/history/accept-loss"
)

// Status returns the node's status.
func (c Client) Status(ctx context.Context) (api.Status, error) {
	return get[api.Status](ctx, c, PathStatus)
}

// Cluster returns the node's view of the cluster, from the public API that the socket also serves.
func (c Client) Cluster(ctx context.Context) (api.Cluster, error) {
	return get[api.Cluster](ctx, c, "/v1/cluster")
}

// Inspect collects diagnostics on a topic from the node and all its peers.
func (c Client) Inspect(ctx context.Context, topic adminapi.Topic) ([]adminapi.Inspection, error) {
	return get[[]adminapi.Inspection](ctx, c, PathInspect+string(topic))
}

// Profile passes a pprof profile of the node to read. seconds is the duration of a CPU profile or trace, and must be
// shorter than c.Timeout.
func (c Client) Profile(ctx context.Context, name string, seconds int, read func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	path := fmt.Sprintf("%s%s?seconds=%d", PathProfile, url.PathEscape(name), seconds)
	return c.stream(ctx, http.MethodGet, path, nil, read)
}

// Reload makes the node apply its changed config.
func (c Client) Reload(ctx context.Context) (adminapi.ReloadResult, error) {
	return post[adminapi.ReloadResult](ctx, c, PathReload, nil)
}

// Bootstrap allows a new chain to start for the first time.
func (c Client) Bootstrap(ctx context.Context) error {
	_, err := post[struct{}](ctx, c, PathBootstrap, nil)
	return err
}

// Members returns the members of the cluster.
func (c Client) Members(ctx context.Context) (adminapi.Members, error) {
	return get[adminapi.Members](ctx, c, PathMembers)
}

// ChangeMembers applies a membership change, and returns the resulting members.
func (c Client) ChangeMembers(ctx context.Context, req adminapi.MemberRequest) (adminapi.Members, error) {
	return post[adminapi.Members](ctx, c, PathMembers, req)
}

// TransferLeadership makes the voter to the leader, or the most suitable voter if to is empty.
func (c Client) TransferLeadership(ctx context.Context, to string) (api.Leader, error) {
	return post[api.Leader](ctx, c, PathTransfer, adminapi.TransferRequest{To: to})
}

// Pause suspends automatic membership changes for the duration d. A duration of 0 resumes them.
func (c Client) Pause(ctx context.Context, d time.Duration) (adminapi.PauseResult, error) {
	return post[adminapi.PauseResult](ctx, c, PathPause, adminapi.PauseRequest{DurationMs: d.Milliseconds()})
}

// Disable changes the set of disabled message types, and returns the new set.
func (c Client) Disable(ctx context.Context, req adminapi.DisableRequest) (adminapi.Disabled, error) {
	return post[adminapi.Disabled](ctx, c, PathDisabled, req)
}

// PrepareRotation generates a new processor key on the node, and returns a request to switch to it. The current
// processor key signs the request, unless forRoot is true, in which case the root keys must sign it.
func (c Client) PrepareRotation(ctx context.Context, forRoot bool) (adminapi.RotationRequest, error) {
	return post[adminapi.RotationRequest](ctx, c, PathPrepare, adminapi.PrepareRequest{Root: forRoot})
}

// RotateProcessor switches the chain to the processor key in a signed request, and returns all its processor keys.
func (c Client) RotateProcessor(ctx context.Context, req adminapi.RotationRequest) (api.Keys, error) {
	return post[api.Keys](ctx, c, PathRotate, req)
}

// UpgradeStatus returns the chain's past versions and the pending proposal.
func (c Client) UpgradeStatus(ctx context.Context) (api.Upgrade, error) {
	return get[api.Upgrade](ctx, c, PathUpgrade)
}

// Upgrade proposes or cancels an upgrade.
func (c Client) Upgrade(ctx context.Context, req adminapi.UpgradeRequest) (adminapi.UpgradeResult, error) {
	return post[adminapi.UpgradeResult](ctx, c, PathUpgrade, req)
}

// RehearseUpgrade re-executes the latest blocks with another code version, and reports how the results differ.
func (c Client) RehearseUpgrade(ctx context.Context, req adminapi.RehearsalRequest) (adminapi.Rehearsal, error) {
	return post[adminapi.Rehearsal](ctx, c, PathRehearse, req)
}

// BackupStatus returns the information that a backup run needs.
func (c Client) BackupStatus(ctx context.Context) (adminapi.BackupStatus, error) {
	return get[adminapi.BackupStatus](ctx, c, PathBackup)
}

// RecordBackup records the result of a backup run.
func (c Client) RecordBackup(ctx context.Context, r adminapi.BackupRecord) error {
	_, err := post[struct{}](ctx, c, PathBackup, r)
	return err
}

// ExportState writes an archive of the latest final block and its state to w.
func (c Client) ExportState(ctx context.Context, w io.Writer) error {
	return c.download(ctx, PathBackupState, w)
}

// ExportHistory writes a range of final blocks to w, in the history format of package archive.
func (c Client) ExportHistory(ctx context.Context, w io.Writer, blocks block.HeightRange) error {
	return c.download(ctx, fmt.Sprintf("%s?from=%d&to=%d", PathHistory, blocks.From, blocks.To), w)
}

// ImportHistory sends old blocks to the node, in the history format of package archive.
func (c Client) ImportHistory(ctx context.Context, blocks io.Reader) (res adminapi.ImportedHistory, err error) {
	err = c.stream(ctx, http.MethodPost, PathHistory, blocks, func(r io.Reader) error {
		return json.NewDecoder(r).Decode(&res)
	})
	return res, err
}

// AcceptLoss records that the blocks that no member stores are permanently lost. It returns the height that follows the
// latest missing block.
func (c Client) AcceptLoss(ctx context.Context) (block.Height, error) {
	return post[block.Height](ctx, c, PathAcceptLoss, nil)
}
