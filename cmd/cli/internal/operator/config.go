package operator

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-ha/baton/cmd/cli/internal/host"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/settings"
)

// ConfigReport is the result of [Node.CheckConfig] for files with which the node can start.
type ConfigReport struct {
	OK      bool           `json:"ok"`
	ChainID string         `json:"chain_id"`
	Config  *config.Config `json:"config"`
	// Warnings name the settings that are valid, and may not be what the operator wants.
	Warnings []string `json:"warnings"`
	Comparison
}

// CheckConfig returns an error if the node could not start with its files, or could not work with the other members
// that run. A user that is not empty replaces the user of the node's unit. With local no other node is asked.
func (n *Node) CheckConfig(ctx context.Context, user string, local bool) (*ConfigReport, error) {
	files, err := n.Binary.OpenNode(n.ConfigFile)
	if err != nil {
		return nil, err
	}
	genesis, genesisWarnings, err := n.Binary.checkBlockZero(ctx, files)
	if err != nil {
		return nil, fmt.Errorf("genesis %s: %w", files.Config.Paths().Genesis, err)
	}
	// The node itself starts with an expired certificate, because its vote does not depend on the API.
	if files.TLS != nil {
		if err := settings.ValidityOf(files.TLS).Check(time.Now()); err != nil {
			return nil, fmt.Errorf("%w: renew %s", err, files.Config.Paths().TLSCert)
		}
	}
	if _, err := host.CheckAccess(ctx, n.Binary.Name, n.ConfigFile, files.Config, user); err != nil {
		return nil, err
	}
	var others Comparison
	if !local && !files.Config.Replica() {
		others = n.compareWithCluster(ctx, files, genesis)
	}
	if err := errors.Join(others.fatal...); err != nil {
		return nil, fmt.Errorf("%s does not fit the running cluster: %w", n.ConfigFile, err)
	}
	return &ConfigReport{
		OK: true, ChainID: files.Genesis.ChainID, Config: files.Config, Comparison: others,
		Warnings: append(n.Binary.configWarnings(files), genesisWarnings...),
	}, nil
}

// configWarnings returns the settings of a node that are valid, and may not be what the operator wants.
func (b *Binary) configWarnings(n *config.Node) []string {
	warnings := append([]string{}, n.AccessWarnings()...)
	for _, v := range b.Variables(n.Config) {
		warnings = append(warnings, v.String())
	}
	if c := n.Config; c.Keys.Passphrase != "" && !c.Replica() {
		for _, path := range []string{c.Paths().NodeKey, c.Paths().ProcessorKey} {
			if data, err := os.ReadFile(path); err == nil && !config.Encrypted(data) {
				warnings = append(warnings, "keys.passphrase is set, but "+path+" is not encrypted")
			}
		}
	}
	// The store itself is not checked, because any access to a hung NFS mount blocks. A backup run reports its errors.
	if b := n.Config.Backup; (b.To == "") != (b.Recipient == "") {
		warnings = append(warnings, "no backup is made without both backup.to and backup.recipient")
	}
	for _, path := range n.Config.Files() {
		if s := n.Config.Service(); s.Unit != "" && host.Below(path, s.CredentialsDir()) {
			warnings = append(warnings, fmt.Sprintf("%s is a copy from the start of the unit, which no reload renews: "+
				"put the file into %s", path, n.Config.Resolve("keys")))
		}
	}
	return warnings
}

// SetConfig changes several keys of a config file, or none of them. pairs has each key followed by its value, as
// [config.Config.Set] takes them. Without force, SetConfig also refuses a result with which the node could not start on
// this machine. The warnings name the environment variables that override the changed keys.
func (b *Binary) SetConfig(ctx context.Context, file string, pairs []string, force bool,
) (warnings []string, err error) {
	var next *config.Config
	old, _ := b.Load(file) // nil for a file that is to be corrected
	change := func(c *config.Config) (err error) {
		for pair := range slices.Chunk(pairs, 2) {
			err = errors.Join(err, c.Set(pair[0], pair[1]))
		}
		return err
	}
	check := func(c *config.Config) error {
		next = c
		if force {
			return nil
		}
		return b.checkChange(ctx, file, old, c)
	}
	if err := b.Edit(file, change, check); err != nil {
		return nil, err
	}
	for _, v := range b.Variables(next) {
		if v.Key != "" && slices.Contains(pairs, v.Key) {
			warnings = append(warnings, v.String())
		}
	}
	return warnings, nil
}

// checkChange returns an error if the node could not start with the config next, or would leave its files behind. old
// may be nil.
func (b *Binary) checkChange(ctx context.Context, file string, old, next *config.Config) error {
	if _, err := b.openFiles(file, next); err != nil {
		return err
	}
	var errs []error
	if next.Service().Unit != "" { // other files may be for another machine
		_, err := host.CheckAccess(ctx, b.Name, file, next, "")
		errs = append(errs, err)
	}
	hasState := func(c *config.Config) bool {
		files, _ := filepath.Glob(filepath.Join(c.Paths().MetaDir, old.ID+".*"))
		return len(files) > 0
	}
	if old != nil && old.HasData() && !next.HasData() {
		errs = append(errs, fmt.Errorf("the data is in %s: stop the node, and move it first", old.Paths().DataDir))
	}
	if old != nil && hasState(old) && !hasState(next) {
		errs = append(errs, fmt.Errorf("the node needs its files %s/%s.*: stop it, and move them first",
			old.Paths().MetaDir, old.ID))
	}
	return errors.Join(errs...)
}
