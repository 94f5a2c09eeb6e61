package cli

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/internal/supervise"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
)

// reloader reloads the config of a running node. It is safe for concurrent use.
type reloader struct {
	program *program
	file    string
	gate    *logGate
	log     zerolog.Logger
	parent  *supervise.Parent

	mu         sync.Mutex
	n          *node.Node
	now        *config.Node // current settings; those that need a restart keep their old values
	gossipKeys [][]byte     // current gossip keys, from the files or from a request
}

// Keys that can change while a node runs.
const (
	keyLevel     = "log.level"
	keyPeers     = "peer.peers"
	keyPeerList  = "raftify.peer_list"
	keyEncrypt   = "raftify.encrypt"
	keyRateLimit = "api.rate_limit"
	keyRateBurst = "api.rate_burst"
	keyChainRate = "limits.chain_bytes"
	keyChainMore = "limits.chain_burst"
	keySyncRate  = "sync.rate"
	keyUpgradeTo = "upgrade.to"
	keyTLSCert   = "api.tls_cert"
	keyTLSKey    = "api.tls_key"
)

// reload reads the files again, applies the settings that can change, and logs and returns the changed keys.
func (r *reloader) reload(_ context.Context, req wire.ReloadRequest) (wire.Reloaded, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	select {
	case <-r.n.Started():
		_ = r.parent.Reloading()
		defer func() { _ = r.parent.Ready() }()
	default: // a node that is not ready must not report that it is
	}
	done, err := r.apply(req)
	if err != nil {
		r.log.Error().Str("why", oneLine(err)).Msg("config not reloaded, nothing has changed")
		return done, api.NotReloadable(oneLine(err))
	}
	r.log.Log().Str(zerolog.LevelFieldName, zerolog.InfoLevel.String()).
		Strs("changed", done.Changed).Strs("restart", done.Restart).Msg("config reloaded: " + reloadText(done))
	return done, nil
}

func (r *reloader) apply(req wire.ReloadRequest) (wire.Reloaded, error) {
	none := wire.Reloaded{Changed: []string{}, Restart: []string{}}
	next, err := r.program.Open(r.file)
	if err != nil {
		return none, err
	}
	gossipKeys := r.gossipKeys
	if !reflect.DeepEqual(next.GossipKeys, r.now.GossipKeys) {
		gossipKeys = next.GossipKeys
	}
	if req.GossipKeys != nil {
		if gossipKeys, err = decodeGossipKeys(req.GossipKeys); err != nil {
			return none, err
		}
	}
	cfg, err := nodeConfig(next, zerolog.Nop())
	if err != nil {
		return none, err
	}

	// From here on, invalid files cause no more errors. Settings that cannot change now need a restart.
	old, now := settings(r.now.Config), settings(next.Config)
	changed, restart := map[string]bool{}, map[string]bool{}
	for key := range now {
		if !reflect.DeepEqual(old[key], now[key]) {
			restart[key] = true
		}
	}
	if !bytes.Equal(next.NodeKey, r.now.NodeKey) {
		restart["keys.node"] = true
	}
	if !bytes.Equal(next.AppKey, r.now.AppKey) {
		restart["keys.app"] = true
	}
	if !bytes.Equal(next.ProcessorKey, r.now.ProcessorKey) {
		restart["keys.processor"] = true
	}
	if !reflect.DeepEqual(next.Genesis, r.now.Genesis) {
		restart["genesis_file"] = true
	}
	applied := func(keys ...string) {
		for _, key := range keys {
			if restart[key] {
				delete(restart, key)
				changed[key] = true
			}
		}
	}
	if restart[keyLevel] {
		level, format := next.Config.Log.Level, r.now.Config.Log.Format
		r.gate.set(level)
		_ = r.parent.Level(level, format)
		r.now.Config.Log.Level = level
		applied(keyLevel)
	}
	if restart[keyPeers] || restart[keyPeerList] {
		err := r.n.SetPeers(cfg.Peer.Peers, cfg.Raftify.Peers)
		switch {
		case err == nil:
			r.now.Config.Peer.Peers, r.now.Config.Raftify.PeerList = next.Config.Peer.Peers,
				next.Config.Raftify.PeerList
			applied(keyPeers, keyPeerList)
		case !errors.Is(err, node.ErrOtherPeers):
			return none, err
		}
	}
	if !reflect.DeepEqual(gossipKeys, r.gossipKeys) {
		restart[keyEncrypt] = true
		if len(gossipKeys) > 0 && r.n.SetGossipKeys(gossipKeys) == nil {
			r.gossipKeys = gossipKeys
			applied(keyEncrypt)
		}
	} else if reflect.DeepEqual(next.GossipKeys, r.now.GossipKeys) || reflect.DeepEqual(next.GossipKeys, r.gossipKeys) {
		delete(restart, keyEncrypt) // the same keys in another form
	}
	r.now.GossipKeys = next.GossipKeys
	if restart[keyRateLimit] || restart[keyRateBurst] {
		r.n.SetRateLimit(next.Config.API.RateLimit, next.Config.API.RateBurst)
		r.now.Config.API.RateLimit, r.now.Config.API.RateBurst = next.Config.API.RateLimit, next.Config.API.RateBurst
		applied(keyRateLimit, keyRateBurst)
	}
	if restart[keyChainRate] || restart[keyChainMore] {
		from, to := &next.Config.Limits, &r.now.Config.Limits
		r.n.SetChainLimit(from.ChainBytes, from.ChainBurst)
		to.ChainBytes, to.ChainBurst = from.ChainBytes, from.ChainBurst
		applied(keyChainRate, keyChainMore)
	}
	if restart[keySyncRate] {
		r.n.SetSyncRate(next.Config.Sync.Rate)
		r.now.Config.Sync.Rate = next.Config.Sync.Rate
		applied(keySyncRate)
	}
	if restart[keyUpgradeTo] {
		r.n.SetUpgradeTo(next.Config.Upgrade.To)
		r.now.Config.Upgrade.To = next.Config.Upgrade.To
		applied(keyUpgradeTo)
	}
	if next.TLS != nil && r.now.TLS != nil && !sameCertificate(next, r.now) {
		if err := r.n.SetCertificate(*next.TLS); err != nil {
			return none, err
		}
		r.now.TLS = next.TLS
		r.now.Config.API.TLSCert, r.now.Config.API.TLSKey = next.Config.API.TLSCert, next.Config.API.TLSKey
		restart[keyTLSCert] = true
		applied(keyTLSCert, keyTLSKey)
	}
	return wire.Reloaded{Changed: sorted(changed), Restart: sorted(restart)}, nil
}

func sameCertificate(a, b *config.Node) bool {
	return slices.EqualFunc(a.TLS.Certificate, b.TLS.Certificate, bytes.Equal)
}

func sorted(set map[string]bool) []string {
	list := slices.Sorted(maps.Keys(set))
	if list == nil {
		list = []string{}
	}
	return list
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

// settings returns the values of a config by full key. A list is one value.
func settings(c *config.Config) map[string]any {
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
