package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/cli/internal/host"
)

// ConfigReport is the result of a successful [Node.CheckConfig].
type ConfigReport struct {
	OK      bool           `json:"ok"`
	ChainID string         `json:"chain_id"`
	Config  *config.Config `json:"config"`
	// Warnings describes settings that are valid but may be unintended.
	Warnings []string `json:"warnings"`
	Comparison
}

// CheckConfig returns an error if the node could not start with its files, or could not work with the other running
// members. If user is not empty, file access is checked as that user instead of the user of the node's systemd unit.
// If local is true, no other node is contacted.
func (n *Node) CheckConfig(ctx context.Context, user string, local bool) (*ConfigReport, error) {
	files, err := n.Binary.LoadForStart(n.ConfigFile)
	if err != nil {
		return nil, err
	}
	genesis, genesisWarnings, err := n.Binary.checkBlockZero(ctx, files)
	if err != nil {
		return nil, fmt.Errorf("genesis %s: %w", files.Config.Paths().Genesis, err)
	}
	if err := n.Binary.checkCompatible(ctx, files); err != nil {
		return nil, err
	}
	conversion, err := n.Binary.checkConversion(ctx, files)
	if err != nil {
		return nil, err
	}
	// Reject an expired certificate here. The node itself would still start, because it can vote without the API.
	if files.TLS != nil {
		if err := settings.ValidityOf(files.TLS).Check(time.Now()); err != nil {
			return nil, fmt.Errorf("%w: renew %s", err, files.Config.Paths().TLSCert)
		}
	}
	if _, err := host.CheckAccess(ctx, n.ConfigFile, files.Config, user); err != nil {
		return nil, err
	}
	if err := host.SyncFiles(n.ConfigFile, files.Config); err != nil {
		return nil, err
	}
	var others Comparison
	if !local && !files.Config.IsReplica() {
		others = n.compareWithCluster(ctx, files, genesis)
	}
	if err := errors.Join(others.fatal...); err != nil {
		return nil, fmt.Errorf("%s conflicts with the running cluster: %w", n.ConfigFile, err)
	}
	outdated := n.Binary.OutdatedPeers(n.ConfigFile)
	return &ConfigReport{
		OK: true, ChainID: files.Genesis.ChainID, Config: files.Config, Comparison: others,
		Warnings: append(n.Binary.configWarnings(files), slices.Concat(genesisWarnings, conversion, outdated)...),
	}, nil
}

// configWarnings describes the node's settings that are valid but may be unintended.
func (b *Binary) configWarnings(n *config.Node) []string {
	warnings := append([]string{}, n.AccessWarnings()...)
	for _, v := range b.EnvVars(n.Config) {
		warnings = append(warnings, v.String())
	}
	if c := n.Config; c.Keys.Passphrase != "" && !c.IsReplica() {
		for _, path := range []string{c.Paths().NodeKey, c.Paths().ProcessorKey} {
			if data, err := os.ReadFile(path); err == nil && !config.IsEncrypted(data) {
				warnings = append(warnings, "keys.passphrase is set, but "+path+" is not encrypted")
			}
		}
	}
	// The store itself is not checked, because any access to a hung NFS mount blocks. A backup run reports its errors.
	if b := n.Config.Backup; (b.To == "") != (b.Recipient == "") {
		warnings = append(warnings, "backups are disabled unless both backup.to and backup.recipient are set")
	}
	for _, path := range n.Config.Files() {
		if s := n.Config.Service(); s.Unit != "" && host.IsWithin(path, s.CredentialsDir()) {
			warnings = append(warnings, fmt.Sprintf("%s is a copy that systemd makes when the unit starts, so a "+
				"reload cannot update it: put the file in %s", path, n.Config.Resolve("keys")))
		}
	}
	return warnings
}

// SetOptions are the options of [Binary.SetConfig].
type SetOptions struct {
	// Force validates only the values, and not whether the node could start with them on this machine.
	Force bool
	// DryRun reports the changes without making them.
	DryRun bool
}

// ConfigChange is the result of [Binary.SetConfig].
type ConfigChange struct {
	// Changed lists the keys whose values differ from those that the file contained before.
	Changed []string `json:"changed"`
	// Restart lists the changed keys that a reload never applies.
	Restart []string `json:"restart"`
	// Warnings lists the environment variables that override the given keys.
	Warnings []string `json:"warnings"`
}

// errSkipWrite tells Edit not to write the file, after a dry run or when nothing changed. It is not a failure.
var errSkipWrite = errors.New("keep the file")

// SetConfig atomically changes one or more keys in a config file. pairs contains each key followed by its value, in
// the format that [config.Config.Set] accepts. The file is not rewritten if it already contains these values.
func (b *Binary) SetConfig(ctx context.Context, file string, pairs []string, opts SetOptions) (*ConfigChange, error) {
	result := &ConfigChange{Changed: []string{}, Restart: []string{}, Warnings: []string{}}
	old, _ := b.Load(file) // nil if the file is invalid, which this edit may be about to fix
	change := func(c *config.Config) (err error) {
		before := c.Values()
		for pair := range slices.Chunk(pairs, 2) {
			err = errors.Join(err, c.Set(pair[0], pair[1]))
		}
		result.recordDiff(before, c.Values())
		return err
	}
	check := func(next *config.Config) error {
		for _, v := range b.EnvVars(next) {
			if v.Key != "" && slices.Contains(pairs, v.Key) {
				result.Warnings = append(result.Warnings, v.String())
			}
		}
		if !opts.Force {
			if err := b.checkChange(ctx, file, old, next, opts.DryRun); err != nil {
				return err
			}
		}
		if opts.DryRun || len(result.Changed) == 0 {
			return errSkipWrite
		}
		// The new config must not become durable before the files that it refers to.
		if err := host.SyncFiles(file, next); err != nil && !opts.Force {
			return err
		}
		return nil
	}
	if err := b.Edit(file, change, check); err != nil && !errors.Is(err, errSkipWrite) {
		return nil, err
	}
	return result, nil
}

// recordDiff records the differences between two results of [config.Config.Values].
func (c *ConfigChange) recordDiff(before, after map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(after)) {
		if before[key] == after[key] {
			continue
		}
		c.Changed = append(c.Changed, key)
		if !slices.Contains(config.Reloadable(), key) {
			c.Restart = append(c.Restart, key)
		}
	}
}

// checkChange returns an error if the node could not start with the config next, or if next points data_dir or
// meta_dir away from the node's existing files. old may be nil. A dry run skips the access check, because that check
// changes the owner of new key files.
func (b *Binary) checkChange(ctx context.Context, file string, old, next *config.Config, dryRun bool) error {
	if _, err := b.openFiles(file, next); err != nil {
		return err
	}
	var errs []error
	if old == nil || old.CheckExposure() == nil { // an exposed config may be repaired in several steps
		errs = append(errs, next.CheckExposure())
	}
	if next.Service().Unit != "" && !dryRun { // a config without a unit may be meant for another machine
		_, err := host.CheckAccess(ctx, file, next, "")
		errs = append(errs, err)
	}
	if next.Service().Unit != "" && (old == nil || old.Backup.To != next.Backup.To) {
		errs = append(errs, host.CheckBackupDir(next))
	}
	hasState := func(c *config.Config) bool {
		files, _ := filepath.Glob(filepath.Join(c.Paths().MetaDir, old.ID+".*"))
		return len(files) > 0
	}
	if old != nil && old.HasData() && !next.HasData() {
		errs = append(errs, fmt.Errorf("the node's data is still in %s: move the directory first, while the node is "+
			"stopped", old.Paths().DataDir))
	}
	if old != nil && hasState(old) && !hasState(next) {
		errs = append(errs, fmt.Errorf("the node needs its files %s/%s.*: move the files first, while the node is "+
			"stopped", old.Paths().MetaDir, old.ID))
	}
	return errors.Join(errs...)
}
