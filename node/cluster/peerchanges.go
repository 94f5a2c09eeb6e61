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
	"github.com/baton-ha/baton/raftify/core"
)

// PeerChanges is two files in state_dir with the node keys and the addresses that have changed since this node's config
// file was written. The configuration of the cluster has them, too, but a node with an empty data folder has no
// configuration, and the commands of a stopped node do not read it.
type PeerChanges struct {
	disk      blockstore.FS
	id        string // of the node
	path      string // "" if there are no files
	movedPath string
	// Replaced maps a key of the config file to the member's present key.
	Replaced map[block.Key]block.Key
	// Moved has the peers with other addresses, by id.
	Moved map[string]PeerMove
}

// PeerMove has the addresses of a peer that was last reached at another address than that in the config file.
type PeerMove struct {
	// Configured is the peer address in the config file. The move does not count after that address has changed.
	Configured string `json:"configured"`
	Peer       string `json:"peer"`
	Gossip     string `json:"gossip"`
}

// ReadPeerChanges reads the files of the node id in the folder dir of a disk. With dir "" there are none.
func ReadPeerChanges(disk blockstore.FS, dir, id string) (*PeerChanges, error) {
	k := &PeerChanges{disk: disk, id: id}
	if dir == "" {
		return k, nil
	}
	k.path = filepath.Join(dir, id+".peers.json")
	k.movedPath = filepath.Join(dir, id+".addresses.json")
	if err := errors.Join(k.read(k.path, &k.Replaced), k.read(k.movedPath, &k.Moved)); err != nil {
		return nil, err
	}
	return k, nil
}

func (k *PeerChanges) read(path string, into any) error {
	raw, err := blockstore.ReadFile(k.disk, path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(raw, into)
	}
	if err != nil {
		return fmt.Errorf("%s is unreadable; delete it, and the node writes it again: %w", path, err)
	}
	return nil
}

// Apply returns the peers of a config file with their present keys and addresses. The entry of the node itself stays as
// it is.
func (k *PeerChanges) Apply(configured []peer.Peer) []peer.Peer {
	peers := slices.Clone(configured)
	for i, p := range peers {
		if now, ok := k.Replaced[block.Key(p.PublicKey)]; ok && p.ID != k.id {
			peers[i].PublicKey = now[:]
		}
		if move, ok := k.Moved[p.ID]; ok && p.ID != k.id && move.Configured == p.Addr {
			peers[i].Addr = move.Peer
		}
	}
	return peers
}

// GossipAddrs returns the last known gossip addresses of the peers that have moved.
func (k *PeerChanges) GossipAddrs() map[core.NodeID]string {
	addrs := map[core.NodeID]string{}
	for id, move := range k.Moved {
		addrs[core.NodeID(id)] = move.Gossip
	}
	return addrs
}

// RecordChanges brings the files up to date about once a second, until ctx ends.
func (p *PeerList) RecordChanges(ctx context.Context) {
	k := p.changes
	tick := time.NewTicker(markerEvery)
	defer tick.Stop()
	replaced, moved := k.Replaced, k.Moved
	for failed := false; k.path != "" && ctx.Err() == nil; {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
		err := errors.Join(writeChanged(k.disk, k.path, &replaced, p.replacedKeys()),
			writeChanged(k.disk, k.movedPath, &moved, p.movedPeers(moved)))
		if err != nil && !failed {
			p.log.Error().Err(err).
				Msg("with an empty data folder this node would not know the new keys or addresses of its peers")
		}
		failed = err != nil
	}
}

// writeChanged replaces the file at path and updates written, if now differs from written.
func writeChanged[K, V comparable](disk blockstore.FS, path string, written *map[K]V, now map[K]V) error {
	if maps.Equal(now, *written) {
		return nil
	}
	text, _ := json.MarshalIndent(now, "", "  ") // cannot fail for the types of the files
	if err := blockstore.ReplaceFile(disk, path, string(text)+"\n"); err != nil {
		return err
	}
	*written = now
	return nil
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

// movedPeers compares the addresses of the config file with those at which the link has reached the peers. A peer that
// was not reached in this run keeps its entry of before.
func (p *PeerList) movedPeers(before map[string]PeerMove) map[string]PeerMove {
	moved := map[string]PeerMove{}
	maps.Copy(moved, before)
	cfg := p.applied.Load()
	if cfg == nil {
		return moved
	}
	for _, x := range p.Configured() {
		member, isMember := cfg.Member(core.NodeID(x.ID))
		switch addr := p.link.Reached(x.ID); {
		case addr == x.Addr:
			delete(moved, x.ID)
		case addr != "" && isMember:
			moved[x.ID] = PeerMove{Configured: x.Addr, Peer: addr, Gossip: member.Addr}
		}
	}
	return moved
}
