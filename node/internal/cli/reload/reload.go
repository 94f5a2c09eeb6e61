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
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cli/host"
	"github.com/baton-ha/baton/node/internal/cli/operator"
)

// Node contains the setters that *node.Node and *node.Replica both support while running.
type Node interface {
	SetRateLimit(perSecond, burst int)
	SetTokens(tokens settings.Tokens)
	SetCertificate(cert tls.Certificate) error
	SetPendingRestart(changes []string)
}

// Log controls the log level of the node process. It is implemented by processLog in node/internal/cli/command.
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

	pending pending
}

// New returns a Reloader for a node that was started with files, loaded from the config file at path.
func New(b *operator.Binary, path string, files *config.Node, log Log) *Reloader {
	return &Reloader{
		binary: b, file: path, log: log, values: files.Config.Values(), files: *files, pending: newPending(),
	}
}

// Apply rereads the node's files and applies the changed settings to the running node n. It returns the keys that it
// applied and the keys that require a restart. If the files are invalid, nothing changes.
func (r *Reloader) Apply(n Node) (api.Reloaded, error) {
	none := api.Reloaded{Changed: []string{}, Restart: []string{}}
	next, err := r.binary.Open(r.file)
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
	d := r.compare(next)
	c := next.Config
	if d.take("log.level") {
		r.log.SetLevel(c.Log.Level)
	}
	if processor, ok := n.(*node.Node); ok {
		if err := r.applyToProcessor(processor, d, next); err != nil {
			return none, err
		}
	}
	d.take("backup", "object_store") // nothing to apply: the commands that use these sections read the file themselves
	if d.take("api.rate_limit", "api.rate_burst") {
		n.SetRateLimit(c.API.RateLimit, c.API.RateBurst)
	}
	if d.take("api.auth") {
		n.SetTokens(next.Tokens)
		r.files.Tokens = next.Tokens
	}
	if newCertificate && r.files.TLS != nil {
		if err := n.SetCertificate(*next.TLS); err != nil {
			return none, err
		}
		r.files.TLS = next.TLS
		d.open["api.tls_cert"] = true
		d.take("api.tls_cert", "api.tls_key")
	}
	slices.Sort(d.taken)
	done := api.Reloaded{Changed: d.taken, Restart: append([]string{}, slices.Sorted(maps.Keys(d.open))...)}
	r.recordReload(done.Restart, d.next)
	r.ReportPending(n)
	for _, v := range r.binary.Variables(c) {
		if v.Key != "" {
			done.Overridden = append(done.Overridden, v.Name)
		}
	}
	return done, nil
}

// applyToProcessor applies the settings that only a processor can change.
func (r *Reloader) applyToProcessor(n *node.Node, d *difference, next *config.Node) error {
	cfg := node.NewConfig(next)
	if d.open["peer.peers"] || d.open["raftify.peer_list"] {
		if err := n.SetPeers(cfg.Peer.Peers, cfg.Raftify.Peers); err == nil {
			d.take("peer.peers", "raftify.peer_list")
		} else if !errors.Is(err, node.ErrOtherPeers) {
			return err
		}
	}
	if d.take("limits.growth_rate", "limits.growth_burst") {
		n.SetChainLimit(cfg.Limits.GrowthRate, cfg.Limits.GrowthBurst)
	}
	if d.take("sync.rate") {
		n.SetSyncRate(cfg.Sync.Rate)
	}
	if d.take("backup.to") {
		n.SetBackedUp(cfg.BackedUp)
	}
	if d.take("backup.recipient") {
		n.SetBackupRecipient(cfg.BackupRecipient)
	}
	if d.take("upgrade.to") {
		n.SetUpgradeTo(cfg.UpgradeTo)
	}
	return nil
}

// difference tracks the config keys whose values on disk differ from those of the running node.
type difference struct {
	current, next map[string]string
	open          map[string]bool // changed keys that have not been applied
	taken         []string
}

func (r *Reloader) compare(next *config.Node) *difference {
	d := &difference{current: r.values, next: next.Config.Values(), taken: []string{}, open: map[string]bool{
		"keys.node":      !bytes.Equal(next.NodeKey, r.files.NodeKey),
		"keys.app":       !bytes.Equal(next.AppKey, r.files.AppKey),
		"keys.processor": !bytes.Equal(next.ProcessorKey, r.files.ProcessorKey),
		"keys.token":     next.Token != r.files.Token,
		"api.auth":       !reflect.DeepEqual(next.Tokens, r.files.Tokens),
		"genesis_file":   !reflect.DeepEqual(next.Genesis, r.files.Genesis),
	}}
	for key, value := range d.next {
		d.open[key] = d.open[key] || d.current[key] != value
	}
	maps.DeleteFunc(d.open, func(_ string, differs bool) bool { return !differs })
	return d
}

// take marks the given keys, or whole sections, as applied, and reports whether any of them had changed. It considers
// only keys in [config.Reloadable], so that it cannot disagree with the config reference, which is generated from the
// same list.
func (d *difference) take(names ...string) (changed bool) {
	for _, key := range config.Reloadable() {
		section, _, _ := strings.Cut(key, ".")
		if d.open[key] && (slices.Contains(names, key) || slices.Contains(names, section)) {
			delete(d.open, key)
			d.current[key] = d.next[key]
			d.taken = append(d.taken, key)
			changed = true
		}
	}
	return changed
}
