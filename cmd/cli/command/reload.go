package command

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/cmd/internal/supervise"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
)

func newReloadCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "reload", Short: "Make a running node reload its config", Args: cobra.NoArgs,
		Long: "reload applies the settings that can change while the node runs, and reads the files of the\n" +
			"tokens, the gossip keys and the API's certificate again. `man 5 baton-config` marks these\n" +
			"settings. reload prints the changed settings and those that need a restart. An invalid config\n" +
			"changes nothing.\n\n" +
			"SIGHUP and `systemctl reload` do the same, and only log the result.",
		Example: "  baton reload",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := p.Load(admin.config)
			if err != nil {
				return err
			}
			p.shareKeys(cmd.Context(), cfg.Service())
			var done api.Reloaded
			if err := admin.call(cmd.Context(), http.MethodPost, "/reload", nil, &done); err != nil {
				return err
			}
			return output.Result(cmd, admin.asJSON, done, "%s\n", reloadText(done))
		},
	}
	admin.add(cmd, p)
	return cmd
}

func reloadText(r api.Reloaded) string {
	text := "nothing changed"
	if len(r.Changed) > 0 {
		text = "changed: " + strings.Join(r.Changed, ", ")
	}
	if len(r.Restart) > 0 {
		text += "; needs a restart: " + strings.Join(r.Restart, ", ")
	}
	if len(r.Overridden) > 0 {
		text += "; the node's environment overrides the file: " + strings.Join(r.Overridden, ", ")
	}
	return text
}

// reloader reloads the config of a running processor or replica. It is safe for concurrent use.
type reloader struct {
	program *Program
	file    string
	gate    *logGate
	log     zerolog.Logger
	parent  *supervise.Parent

	mu     sync.Mutex
	server Node
	values map[string]string // by key; those that need a restart keep their old values
	files  config.Node       // as at the start, except for GossipKeys, Tokens and TLS
}

// reload reads the files again, applies the settings that can change, and logs and returns the changed keys.
func (r *reloader) reload(context.Context) (api.Reloaded, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	select {
	case <-r.server.Started():
		_ = r.parent.Reloading()
		defer func() { _ = r.parent.Ready() }()
	default: // a node that is not ready must not report that it is
	}
	done, err := r.apply()
	if err != nil {
		r.log.Error().Str("why", oneLine(err)).Msg("config not reloaded, nothing has changed")
		return done, api.Rejected(oneLine(err))
	}
	r.log.Log().Str(zerolog.LevelFieldName, zerolog.InfoLevel.String()).
		Strs("changed", done.Changed).Strs("restart", done.Restart).Msg("config reloaded: " + reloadText(done))
	return done, nil
}

func (r *reloader) apply() (api.Reloaded, error) {
	none := api.Reloaded{Changed: []string{}, Restart: []string{}}
	next, err := r.program.Open(r.file)
	if err != nil {
		return none, err
	}

	// From here on, invalid files cause no more errors. Settings that cannot change now need a restart.
	d := r.compare(next)
	c := next.Config
	if d.take("log.level") {
		r.gate.set(c.Log.Level)
		_ = r.parent.Level(c.Log.Level, r.files.Config.Log.Format)
	}
	if n, ok := r.server.(*node.Node); ok {
		if err := r.applyToProcessor(n, d, next); err != nil {
			return none, err
		}
	}
	d.take("backup", "object_store") // each command that uses them reads the file
	if d.take("api.rate_limit", "api.rate_burst") {
		r.server.SetRateLimit(c.API.RateLimit, c.API.RateBurst)
	}
	if d.take("api.auth") {
		r.server.SetTokens(next.Tokens)
		r.files.Tokens = next.Tokens
	}
	if next.TLS != nil && r.files.TLS != nil && !reflect.DeepEqual(next.TLS.Certificate, r.files.TLS.Certificate) {
		if err := r.server.SetCertificate(*next.TLS); err != nil {
			return none, err
		}
		r.files.TLS = next.TLS
		d.open["api.tls_cert"] = true
		d.take("api.tls_cert", "api.tls_key")
	}
	slices.Sort(d.taken)
	done := api.Reloaded{Changed: d.taken, Restart: append([]string{}, slices.Sorted(maps.Keys(d.open))...)}
	for _, v := range r.program.Variables(c) {
		if v.Key != "" {
			done.Overridden = append(done.Overridden, v.Name)
		}
	}
	return done, nil
}

// applyToProcessor applies the settings that only a processor can change.
func (r *reloader) applyToProcessor(n *node.Node, d *difference, next *config.Node) error {
	cfg := nodeConfig(next)
	if d.open["peer.peers"] || d.open["raftify.peer_list"] {
		if err := n.SetPeers(cfg.Peer.Peers, cfg.Raftify.Peers); err == nil {
			d.take("peer.peers", "raftify.peer_list")
		} else if !errors.Is(err, node.ErrOtherPeers) {
			return err
		}
	}
	const encrypt = "raftify.encrypt"
	if reflect.DeepEqual(next.GossipKeys, r.files.GossipKeys) {
		delete(d.open, encrypt) // the same keys, maybe in another form
	} else if d.open[encrypt] = true; len(next.GossipKeys) > 0 && n.SetGossipKeys(next.GossipKeys) == nil {
		r.files.GossipKeys = next.GossipKeys
		d.take(encrypt)
	}
	if d.take("limits.chain_bytes", "limits.chain_burst") {
		n.SetChainLimit(cfg.Limits.ChainBytes, cfg.Limits.ChainBurst)
	}
	if d.take("sync.rate") {
		n.SetSyncRate(cfg.Sync.Rate)
	}
	if d.take("upgrade.to") {
		n.SetUpgradeTo(cfg.UpgradeTo)
	}
	return nil
}

// difference has the keys in which the files differ from the running node.
type difference struct {
	current, next map[string]string
	open          map[string]bool // not applied
	taken         []string
}

func (r *reloader) compare(next *config.Node) *difference {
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

// take records the keys or whole sections as applied, and reports whether one of them has changed. It takes only keys
// of [config.Reloadable], from which the reference page is made, too.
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

// onSignal reloads for each SIGHUP and each request of the supervisor, until ctx ends. The results are only logged.
func (r *reloader) onSignal(ctx context.Context, hangups <-chan os.Signal) {
	for {
		select {
		case <-hangups:
		case <-r.parent.Reloads():
		case <-ctx.Done():
			return
		}
		_, _ = r.reload(ctx)
	}
}
