package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// StoredPeers lists the nodes that one cluster configuration admits, with their keys and last known addresses. The
// zero value means that there is no configuration. Values are immutable.
type StoredPeers struct {
	Version core.ConfigVersion `json:"version"`
	Peers   []StoredPeer       `json:"peers"`
}

// StoredPeer is the stored admission of one node: its id, key and address.
type StoredPeer struct {
	ID string `json:"id"`
	// Key is zero after `member remove`. A node that was left out of a disaster recovery is marked as Removed but
	// keeps its key.
	Key     block.Key `json:"key,omitzero"`
	Removed bool      `json:"removed,omitempty"`
	Peer    string    `json:"peer_addr,omitempty"`
	// Admitted and Configured are the peer addresses that the admission and the config file contained when this entry
	// was stored. If either changes later, the new address replaces Peer.
	Admitted   string `json:"admitted_addr,omitempty"`
	Configured string `json:"configured_addr,omitempty"`
}

// PeersOf returns the admissions in cfg as StoredPeers. configured lists the peers from the config file, and may be
// nil.
func PeersOf(cfg core.Configuration, configured []peer.Peer) StoredPeers {
	s := StoredPeers{Version: cfg.Version}
	for _, a := range cfg.Admissions {
		x := StoredPeer{ID: string(a.ID), Removed: true, Configured: addrOf(configured, string(a.ID))}
		if info, err := peerapi.DecodeAdmission(a.Info); err == nil {
			x.Key = block.Key(info.Key)
			x.Removed = a.State == core.AdmissionRemoved
			x.Peer, x.Admitted = info.PeerAddr, info.PeerAddr
			if info.Listed && x.Configured != "" {
				x.Peer = x.Configured
			}
		}
		s.Peers = append(s.Peers, x)
	}
	return s
}

func addrOf(peers []peer.Peer, id string) string {
	if i := slices.IndexFunc(peers, func(p peer.Peer) bool { return p.ID == id }); i >= 0 {
		return peers[i].Addr
	}
	return ""
}

// Find returns the entry for node id, and whether it exists.
func (s StoredPeers) Find(id string) (StoredPeer, bool) {
	if i := slices.IndexFunc(s.Peers, func(x StoredPeer) bool { return x.ID == id }); i >= 0 {
		return s.Peers[i], true
	}
	return StoredPeer{}, false
}

// Admits reports whether s admits node id with the given key.
func (s StoredPeers) Admits(id string, key block.Key) bool {
	x, found := s.Find(id)
	return found && !x.Removed && x.Key == key
}

// Uses reports whether addr is the admitted or the last known address of a node that s admits.
func (s StoredPeers) Uses(addr string) bool {
	return slices.ContainsFunc(s.Peers, func(x StoredPeer) bool {
		return !x.Removed && (isSameAddr(x.Peer, addr) || isSameAddr(x.Admitted, addr))
	})
}

// withAddresses returns a copy of s that reuses the last known addresses from earlier, for each node whose key and
// configured addresses have not changed. A config file that has merely adopted the last known address is no change.
func (s StoredPeers) withAddresses(earlier StoredPeers) StoredPeers {
	s.Peers = slices.Clone(s.Peers)
	for i, x := range s.Peers {
		if old, _ := earlier.Find(x.ID); old.Key == x.Key && old.Admitted == x.Admitted &&
			(old.Configured == x.Configured || old.Peer == x.Configured) {
			s.Peers[i].Peer = old.Peer
		}
	}
	return s
}

// overlay overlays s on base. It drops the peers in base whose id or key appears in s, and adds the nodes that s
// admits. The entry for self in base is always kept. configured lists the peers from the config file.
func (s StoredPeers) overlay(base []peer.Peer, self peer.Peer, configured []peer.Peer) []peer.Peer {
	out := slices.DeleteFunc(slices.Clone(base), func(p peer.Peer) bool {
		return p.ID != self.ID && slices.ContainsFunc(s.Peers, func(x StoredPeer) bool {
			return x.ID == p.ID || x.Key == block.Key(p.PublicKey)
		})
	})
	for _, x := range s.Peers {
		if x.Removed || x.ID == self.ID || slices.Equal(x.Key[:], self.PublicKey) {
			continue
		}
		if now := addrOf(configured, x.ID); now != x.Configured && now != "" {
			x.Peer = now
		}
		out = append(out, peer.Peer{ID: x.ID, Addr: x.Peer, PublicKey: x.Key[:]})
	}
	return out
}

// isAuthoritative reports whether s is the sole authority on which nodes self may join, which is the case if s contains
// self's current key. It returns false if s is empty, or if the node has been given a new key since s was stored.
func (s StoredPeers) isAuthoritative(self peer.Peer) bool {
	local, _ := s.Find(self.ID)
	return slices.Equal(local.Key[:], self.PublicKey)
}

// Contacts returns the local node and the nodes that it may connect to while it has no cluster configuration
// (internals/keys.md K8).
func (s StoredPeers) Contacts(cfg peer.Config) []peer.Peer {
	if self := cfg.Self(); s.isAuthoritative(self) {
		return s.overlay([]peer.Peer{self}, self, cfg.Peers)
	}
	return s.overlay(cfg.Peers, cfg.Self(), cfg.Peers)
}

// Addrs returns the last known addresses of the nodes that have not been removed.
func (s StoredPeers) Addrs() map[core.NodeID]string {
	addrs := map[core.NodeID]string{}
	for _, x := range s.Peers {
		if !x.Removed {
			addrs[core.NodeID(x.ID)] = x.Peer
		}
	}
	return addrs
}

// PeersFile is a file in meta_dir that stores the peers of a node's latest configuration. A node with an empty data
// directory has no other copy, and commands cannot open the data directory of a running node.
type PeersFile struct {
	Disk blockstore.FS
	Dir  string // "" disables the file
	ID   string // the local node's id
}

// Path returns the path of the file.
func (f PeersFile) Path() string { return filepath.Join(f.Dir, f.ID+".peers.json") }

// Read returns the content of the file, or the zero value if there is no file.
func (f PeersFile) Read() (s StoredPeers, err error) {
	err = f.readJSON(f.Path(), &s)
	return s, err
}

// readJSON decodes the file at path into value. It leaves value alone if there is no file.
func (f PeersFile) readJSON(path string, value any) error {
	if f.Dir == "" {
		return nil
	}
	raw, err := blockstore.ReadFile(f.Disk, path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(raw, value)
	}
	if err != nil {
		return fmt.Errorf("%s is unreadable; delete it so that the node recreates it: %w", path, err)
	}
	return nil
}

func (f PeersFile) write(s StoredPeers) error { return f.writeJSON(f.Path(), s) }

func (f PeersFile) writeJSON(path string, value any) error {
	text, _ := json.MarshalIndent(value, "", "  ") // cannot fail for these types
	return blockstore.ReplaceFile(f.Disk, path, string(text)+"\n")
}

// Latest returns the peers of the latest configuration that the node has stored, either in the peers file or, if the
// node is stopped, in its data directory. configured lists the peers from its config file.
func (f PeersFile) Latest(dataDir string, configured []peer.Peer) (StoredPeers, error) {
	s, err := f.Read()
	if err != nil {
		return s, err
	}
	r, err := blockstore.OpenPreview(f.Disk, dataDir)
	if err != nil {
		return s, nil //nolint:nilerr // the directory is in use, empty or damaged
	}
	if hs, err := driver.DecodeState(r.Election()); err == nil && string(hs.ID) == f.ID && hs.Cfg.Version.Ver > 0 &&
		hs.Cfg.Version.Compare(s.Version) >= 0 {
		s = PeersOf(hs.Cfg, configured).withAddresses(s)
	}
	return s, r.Close()
}

// Persist keeps the peers file and former up to date until ctx is canceled. It writes a new configuration immediately,
// and checks for changed addresses about once per second.
func (p *PeerList) Persist(ctx context.Context, file PeersFile, former *FormerAddrs) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	written := p.stored
	for failed := false; file.Dir != "" && ctx.Err() == nil; {
		select {
		case <-tick.C:
		case <-p.changed:
		case <-ctx.Done():
		}
		now := p.currentPeers(written)
		if now.Version.Ver == 0 {
			continue
		}
		// The former addresses come first, because the new peers file no longer contains them.
		former.update(written, now, p.Configured())
		err := former.save()
		if err == nil && !reflect.DeepEqual(now, written) {
			err = file.write(now)
		}
		if err == nil {
			written = now
		} else if !failed {
			p.log.Error().Err(err).
				Msg("failed to update the peers file; if restarted with an empty data directory, this node would not " +
					"know its peers' new keys or addresses")
		}
		failed = err != nil
	}
}

// currentPeers returns the admissions in the current configuration, with the addresses at which the link has reached
// each member. Members that it has not reached keep their addresses from before.
func (p *PeerList) currentPeers(before StoredPeers) StoredPeers {
	cfg := p.applied.Load()
	s := PeersOf(*cfg, p.Configured()).withAddresses(before)
	for i, x := range s.Peers {
		member, isMember := cfg.Member(core.NodeID(x.ID))
		addr := p.link.LastDialedAddr(x.ID)
		if addr == "" || !isMember {
			continue
		}
		// memberlist announces only IP addresses. Prefer the member's host name, which outlives its IP address.
		announced := addr != x.Admitted && addr != x.Configured
		if _, err := netip.ParseAddrPort(member.Addr); announced && err != nil && member.Addr != "" {
			addr = member.Addr
		}
		s.Peers[i].Peer = addr
	}
	return s
}
