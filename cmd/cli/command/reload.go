package command

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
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
		Use: "reload --config FILE", Short: "Make a running node reload its config", Args: cobra.NoArgs,
		Long: "reload applies the settings that can change while the node runs: log.level, the addresses of the\n" +
			"peers, the gossip keys (raftify.encrypt), api.rate_limit and api.rate_burst, limits.chain_bytes\n" +
			"and limits.chain_burst, sync.rate, upgrade.to, api.tokens, and the API's certificate. It prints the\n" +
			"changed settings and those that need a restart. An invalid config changes nothing.\n\n" +
			"SIGHUP does the same and logs the result. This command also sends the gossip keys that it reads\n" +
			"itself, because a systemd service may only see its key files as they were when it started.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := p.Load(admin.config)
			if err != nil {
				return err
			}
			keys, err := cfg.GossipKeys()
			if err != nil {
				return fmt.Errorf("%w (with SIGHUP the node reads them itself)", err)
			}
			var req api.ReloadRequest
			for _, k := range keys {
				req.GossipKeys = append(req.GossipKeys, hex.EncodeToString(k))
			}
			var done api.Reloaded
			if err := admin.call(cmd.Context(), http.MethodPost, "/reload", req, &done); err != nil {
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
	return text
}

// reloader reloads the config of a running processor or replica. It is safe for concurrent use.
type reloader struct {
	program *Program
	file    string
	gate    *logGate
	log     zerolog.Logger
	parent  *supervise.Parent

	mu         sync.Mutex
	server     Node
	values     map[string]any // by key; those that need a restart keep their old values
	files      config.Node    // as at the start, except for GossipKeys, Tokens and TLS
	gossipKeys [][]byte       // current gossip keys, from the files or from a request
}

// reload reads the files again, applies the settings that can change, and logs and returns the changed keys.
func (r *reloader) reload(_ context.Context, req api.ReloadRequest) (api.Reloaded, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	select {
	case <-r.server.Started():
		_ = r.parent.Reloading()
		defer func() { _ = r.parent.Ready() }()
	default: // a node that is not ready must not report that it is
	}
	done, err := r.apply(req)
	if err != nil {
		r.log.Error().Str("why", oneLine(err)).Msg("config not reloaded, nothing has changed")
		return done, api.Rejected(oneLine(err))
	}
	r.log.Log().Str(zerolog.LevelFieldName, zerolog.InfoLevel.String()).
		Strs("changed", done.Changed).Strs("restart", done.Restart).Msg("config reloaded: " + reloadText(done))
	return done, nil
}

func (r *reloader) apply(req api.ReloadRequest) (api.Reloaded, error) {
	none := api.Reloaded{Changed: []string{}, Restart: []string{}}
	next, err := r.program.Open(r.file)
	if err != nil {
		return none, err
	}
	gossipKeys := r.gossipKeys
	if !reflect.DeepEqual(next.GossipKeys, r.files.GossipKeys) {
		gossipKeys = next.GossipKeys
	}
	if req.GossipKeys != nil {
		if gossipKeys, err = decodeGossipKeys(req.GossipKeys); err != nil {
			return none, err
		}
	}

	// From here on, invalid files cause no more errors. Settings that cannot change now need a restart.
	d := r.compare(next)
	c := next.Config
	if d.take("log.level") {
		r.gate.set(c.Log.Level)
		_ = r.parent.Level(c.Log.Level, r.files.Config.Log.Format)
	}
	if n, ok := r.server.(*node.Node); ok {
		if err := r.applyToProcessor(n, d, next, gossipKeys); err != nil {
			return none, err
		}
	}
	if d.take("api.rate_limit", "api.rate_burst") {
		r.server.SetRateLimit(c.API.RateLimit, c.API.RateBurst)
	}
	if d.take("api.tokens") {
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
	return api.Reloaded{Changed: d.taken, Restart: append([]string{}, slices.Sorted(maps.Keys(d.open))...)}, nil
}

// applyToProcessor applies the settings that only a processor can change.
func (r *reloader) applyToProcessor(n *node.Node, d *difference, next *config.Node, gossipKeys [][]byte) error {
	cfg := nodeConfig(next)
	if d.open["peer.peers"] || d.open["raftify.peer_list"] {
		if err := n.SetPeers(cfg.Peer.Peers, cfg.Raftify.Peers); err == nil {
			d.take("peer.peers", "raftify.peer_list")
		} else if !errors.Is(err, node.ErrOtherPeers) {
			return err
		}
	}
	const encrypt = "raftify.encrypt"
	if !reflect.DeepEqual(gossipKeys, r.gossipKeys) {
		d.open[encrypt] = true
		if len(gossipKeys) > 0 && n.SetGossipKeys(gossipKeys) == nil {
			r.gossipKeys = gossipKeys
			d.take(encrypt)
		}
	} else if reflect.DeepEqual(next.GossipKeys, r.files.GossipKeys) || reflect.DeepEqual(next.GossipKeys, gossipKeys) {
		delete(d.open, encrypt) // the same keys in another form
	}
	r.files.GossipKeys = next.GossipKeys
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
	current, next map[string]any
	open          map[string]bool // not applied
	taken         []string
}

func (r *reloader) compare(next *config.Node) *difference {
	d := &difference{current: r.values, next: valuesOf(next.Config), taken: []string{}, open: map[string]bool{
		"keys.node":      !bytes.Equal(next.NodeKey, r.files.NodeKey),
		"keys.app":       !bytes.Equal(next.AppKey, r.files.AppKey),
		"keys.processor": !bytes.Equal(next.ProcessorKey, r.files.ProcessorKey),
		"keys.token":     next.Token != r.files.Token,
		"api.tokens":     !reflect.DeepEqual(next.Tokens, r.files.Tokens),
		"genesis_file":   !reflect.DeepEqual(next.Genesis, r.files.Genesis),
	}}
	for key, value := range d.next {
		d.open[key] = d.open[key] || !reflect.DeepEqual(d.current[key], value)
	}
	maps.DeleteFunc(d.open, func(_ string, differs bool) bool { return !differs })
	return d
}

// take records the keys as applied, and reports whether one of them has changed.
func (d *difference) take(keys ...string) (changed bool) {
	for _, key := range keys {
		if d.open[key] {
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
		_, _ = r.reload(ctx, api.ReloadRequest{})
	}
}

func decodeGossipKeys(texts []string) ([][]byte, error) {
	var gossipKeys [][]byte
	for _, text := range texts {
		key, err := hex.DecodeString(text)
		if err != nil {
			return nil, errors.New("gossip keys: not hex digits")
		}
		gossipKeys = append(gossipKeys, key)
	}
	if err := config.CheckSecret([]byte(strings.Join(texts, ","))); err != nil {
		return nil, fmt.Errorf("gossip keys: %w", err)
	}
	return gossipKeys, nil
}

// valuesOf returns the values of a config by full key. A list is one value.
func valuesOf(c *config.Config) map[string]any {
	flat := map[string]any{}
	var walk func(prefix string, v any)
	walk = func(prefix string, v any) {
		section, ok := v.(map[string]any)
		if !ok {
			flat[prefix] = v
			return
		}
		for key, v := range section {
			if prefix != "" {
				key = prefix + "." + key
			}
			walk(key, v)
		}
	}
	var tree map[string]any
	data, err := json.Marshal(c)
	if err == nil {
		err = json.Unmarshal(data, &tree)
	}
	if err != nil {
		panic(fmt.Sprintf("baton: invariant broken: a config cannot be encoded as JSON: %v", err))
	}
	walk("", tree)
	return flat
}
