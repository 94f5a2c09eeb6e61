// Package reload applies a changed config to a running node. [config.Reloadable] lists the keys that can change; all
// other changes are only reported, and take effect at the next start.
package reload

import (
	"bytes"
	"crypto/tls"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/driver"
)

// Node contains the methods that *processor.Node and *replica.Replica both support while running.
type Node interface {
	SetRateLimit(perSecond, burst int)
	SetTokens(tokens settings.Tokens)
	SetCertificate(cert tls.Certificate) error
	SetUpgradeTo(version string)
	SetPendingRestart(changes []string)
	SetRestartError(err error)
	CheckChain(next *fullnode.Config) error
}

// Log controls the log level of the node process. It is implemented by processLog in node/cli/runcmd.
type Log interface {
	// SetLevel applies a valid value of log.level.
	SetLevel(level string)
}

// Reloader tracks the settings that a node is running with, and applies changes to them. It is not safe for concurrent
// use.
type Reloader struct {
	binary *operator.Binary
	file   string
	log    Log
	values map[string]string // effective value of each key; keys that need a restart keep their old value
	files  config.Node       // as loaded at startup, except that Tokens and TLS follow reloads
	// election is the election section at startup, except that its sizes follow the list of peers.
	election config.Election

	pending restartTracker
	checked checkedFiles
}

// New returns a Reloader for a node that was started with files, loaded from the config file at path.
func New(b *operator.Binary, path string, files *config.Node, log Log) *Reloader {
	binary := *b
	binary.Program = b.ReusingGenesis(files)
	return &Reloader{
		binary: &binary, file: path, log: log, values: files.Config.Values(), files: *files,
		pending: newRestartTracker(), election: files.Config.Election,
	}
}

// Apply rereads the node's files and applies the changed settings to the running node n. It returns the keys that it
// applied and the keys that require a restart. If the files are invalid, nothing changes.
func (r *Reloader) Apply(n Node) (adminapi.ReloadResult, error) {
	none := adminapi.ReloadResult{Changed: []string{}, Restart: []string{}}
	next, err := r.binary.Open(r.file)
	if err == nil {
		err = r.checkExposure(next.Config)
	}
	if err == nil {
		err = host.SyncFiles(r.file, next.Config)
	}
	if err != nil {
		return none, err
	}
	// Check expiry only for a new certificate. If the certificate in use has expired, the operator must still be able
	// to reload other settings, such as tokens.
	newCertificate := next.TLS != nil &&
		(r.files.TLS == nil || !reflect.DeepEqual(next.TLS.Certificate, r.files.TLS.Certificate))
	if newCertificate {
		if err := settings.ValidityOf(next.TLS).Check(time.Now()); err != nil {
			return none, err
		}
	}

	// The files are valid. From here on, a setting that cannot be applied is reported as requiring a restart.
	r.followPeers(next.Config)
	d := r.diffConfig(next)
	c := next.Config
	if d.markApplied("log.level") {
		r.log.SetLevel(c.Log.Level)
	}
	if processor, ok := n.(*processor.Node); ok {
		if err := r.applyToProcessor(processor, d, next); err != nil {
			return none, err
		}
	}
	// There is nothing to apply: the commands that use these sections read the file themselves.
	d.markApplied("backup", "object_store")
	if d.markApplied("api.rate_limit", "api.rate_burst") {
		n.SetRateLimit(c.API.RateLimit, c.API.RateBurst)
	}
	if d.markApplied("upgrade.to") {
		n.SetUpgradeTo(c.Upgrade.To)
	}
	if d.markApplied("api.auth") {
		n.SetTokens(next.Tokens)
		r.files.Tokens = next.Tokens
	}
	if newCertificate && r.files.TLS != nil {
		if err := n.SetCertificate(*next.TLS); err != nil {
			return none, err
		}
		r.files.TLS = next.TLS
		d.unapplied["api.tls_cert"] = true
		d.markApplied("api.tls_cert", "api.tls_key")
	}
	slices.Sort(d.applied)
	done := adminapi.ReloadResult{
		Changed: d.applied,
		Restart: append([]string{}, slices.Sorted(maps.Keys(d.unapplied))...),
	}
	r.recordReload(done.Restart, d.next)
	r.ReportPendingRestart(n)
	for _, v := range r.binary.EnvVars(c) {
		if v.Key != "" {
			done.Overridden = append(done.Overridden, v.Name)
		}
	}
	return done, nil
}

// checkExposure returns an error if next would expose the node, either at its next start or right away. A reload can
// remove the tokens, but the listeners and TLS stay as they are.
func (r *Reloader) checkExposure(next *config.Config) error {
	if err := next.CheckExposure(); err != nil {
		return err
	}
	running := *r.files.Config
	running.API.Auth = next.API.Auth
	running.Insecure = running.Insecure || next.Insecure
	return running.CheckExposure()
}

// applyToProcessor applies the settings that only a processor can change.
func (r *Reloader) applyToProcessor(n *processor.Node, d *configDiff, next *config.Node) error {
	cfg := processor.NewConfig(next)
	if d.unapplied["peers"] {
		if err := n.SetPeers(cfg.Peers); err == nil {
			d.markApplied("peers")
		} else if !errors.Is(err, driver.ErrPeersChanged) {
			return err
		}
	}
	if d.markApplied("limits.growth_rate", "limits.growth_burst") {
		n.SetGrowthLimit(cfg.Limits.GrowthRate, cfg.Limits.GrowthBurst)
	}
	if d.markApplied("sync.rate") {
		n.SetSyncRate(cfg.Sync.Rate)
	}
	if d.markApplied("backup.to") {
		n.SetBackedUp(cfg.BackedUp)
	}
	if d.markApplied("backup.recipient") {
		n.SetBackupRecipient(cfg.BackupRecipient)
	}
	return nil
}

// configDiff tracks the config keys whose values on disk differ from those of the running node.
type configDiff struct {
	current, next map[string]string
	unapplied     map[string]bool // changed keys that have not been applied
	applied       []string
}

// changedFiles reports, for each config key that names a file, whether the file's contents differ between old and next.
// [Reloader.Apply] compares the certificate itself.
func changedFiles(old, next *config.Node) map[string]bool {
	changed := map[string]bool{
		"keys.node":      !bytes.Equal(next.NodeKey, old.NodeKey),
		"keys.app":       !bytes.Equal(next.AppKey, old.AppKey),
		"keys.processor": !bytes.Equal(next.ProcessorKey, old.ProcessorKey),
		"keys.token":     next.Token != old.Token,
		"api.ca_file":    !next.RootCAs.Equal(old.RootCAs),
		"api.auth":       !reflect.DeepEqual(next.Tokens, old.Tokens),
		"genesis_file":   !reflect.DeepEqual(next.Genesis, old.Genesis),
		// The default SQLite file follows data_dir, whose change is reported by itself.
		"index.database": next.Database != old.Database && next.Config.Index.Database != "",
		"index.webhooks": !slices.EqualFunc(next.WebhookSecrets, old.WebhookSecrets, bytes.Equal),
	}
	for _, n := range []*config.Node{old, next} {
		for key := range n.WalletKeys {
			changed[key] = !reflect.DeepEqual(next.WalletKeys[key], old.WalletKeys[key])
		}
	}
	return changed
}

func (r *Reloader) diffConfig(next *config.Node) *configDiff {
	d := &configDiff{
		current: r.values, next: next.Config.Values(), applied: []string{}, unapplied: changedFiles(&r.files, next),
	}
	for key, value := range d.next {
		d.unapplied[key] = d.unapplied[key] || d.current[key] != value
	}
	maps.DeleteFunc(d.unapplied, func(_ string, differs bool) bool { return !differs })
	return d
}

// markApplied marks the given keys, or whole sections, as applied, and reports whether any of them had changed. It
// considers only keys in [config.Reloadable], so that it cannot disagree with the config reference, which is generated
// from the same list.
func (d *configDiff) markApplied(names ...string) (changed bool) {
	for _, key := range config.Reloadable() {
		section, _, _ := strings.Cut(key, ".")
		if d.unapplied[key] && (slices.Contains(names, key) || slices.Contains(names, section)) {
			delete(d.unapplied, key)
			d.current[key] = d.next[key]
			d.applied = append(d.applied, key)
			changed = true
		}
	}
	return changed
}
