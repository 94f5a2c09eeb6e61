package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/peer"
)

// PeerKeys is a file in state_dir with the node keys that the cluster has replaced since this node's config file was
// written. The configuration of the cluster has them, too, but a node with an empty data folder has no configuration.
type PeerKeys struct {
	disk blockstore.FS
	id   string // of the node
	path string // "" if there is no file
	// Replaced maps a key of the config file to the member's present key.
	Replaced map[block.Key]block.Key
}

// ReadPeerKeys reads the file of the node id in the folder dir of a disk. With dir "" there is none.
func ReadPeerKeys(disk blockstore.FS, dir, id string) (*PeerKeys, error) {
	k := &PeerKeys{disk: disk, id: id}
	if dir == "" {
		return k, nil
	}
	k.path = filepath.Join(dir, id+".peers.json")
	raw, err := blockstore.ReadFile(disk, k.path)
	if errors.Is(err, os.ErrNotExist) {
		return k, nil
	}
	if err == nil {
		err = json.Unmarshal(raw, &k.Replaced)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is unreadable; delete it, and the node writes it again: %w", k.path, err)
	}
	return k, nil
}

// Apply returns the peers of a config file with their present keys. The entry of the node itself stays as it is.
func (k *PeerKeys) Apply(configured []peer.Peer) []peer.Peer {
	peers := slices.Clone(configured)
	for i, p := range peers {
		if now, ok := k.Replaced[block.Key(p.PublicKey)]; ok && p.ID != k.id {
			peers[i].PublicKey = now[:]
		}
	}
	return peers
}

// KeepKeys brings the file up to date about once a second, until ctx ends.
func (p *PeerList) KeepKeys(ctx context.Context) {
	k := p.keys
	tick := time.NewTicker(markerEvery)
	defer tick.Stop()
	written := k.Replaced
	for failed := false; k.path != "" && ctx.Err() == nil; {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
		now := p.replacedKeys()
		if maps.Equal(now, written) {
			continue
		}
		text, _ := json.MarshalIndent(now, "", "  ") // cannot fail for this type
		err := blockstore.ReplaceFile(k.disk, k.path, string(text)+"\n")
		if err == nil {
			written = now
		} else if !failed {
			p.log.Error().Err(err).Msg("with an empty data folder this node would not know the new keys of its peers")
		}
		failed = err != nil
	}
}

// replacedKeys compares the keys of the config file with those that may connect.
func (p *PeerList) replacedKeys() map[block.Key]block.Key {
	replaced := map[block.Key]block.Key{}
	for _, configured := range p.Configured() {
		for _, allowed := range p.Allowed() {
			if allowed.ID == configured.ID && !allowed.PublicKey.Equal(configured.PublicKey) {
				replaced[block.Key(configured.PublicKey)] = block.Key(allowed.PublicKey)
			}
		}
	}
	return replaced
}
