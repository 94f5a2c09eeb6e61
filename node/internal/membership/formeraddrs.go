package membership

import (
	"cmp"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// maxFormerAddrs is the number of former addresses that a node keeps, in addition to those in its config file. Each
// costs a connection attempt per second.
const maxFormerAddrs = 16

// FormerAddr is an address at which the cluster no longer has a node, because the node was removed, replaced or moved.
type FormerAddr struct {
	Addr string `json:"addr"`
	// Since is the Unix time at which a member noticed the change. It decides which address is forgotten first.
	Since int64 `json:"since"`
}

// FormerAddrs lists the former addresses of a cluster. A machine that was removed while it was down still holds the
// chain and the processor key, and may know none of the current members. They keep polling its address, so that it
// cannot be recovered beside the running cluster (internals/recovery.md F1).
//
// The list has its own file in meta_dir, which a release that does not know the list leaves alone. FormerAddrs is safe
// for concurrent use.
type FormerAddrs struct {
	file PeersFile

	mu      sync.Mutex
	list    []FormerAddr // latest first
	offered []FormerAddr // received from other members since the last update

	saved []FormerAddr // the content of the file; only save uses it
}

// FormerPath returns the path of the file that contains the [FormerAddrs].
func (f PeersFile) FormerPath() string { return filepath.Join(f.Dir, f.ID+".former.json") }

// ReadFormer returns the former addresses that the node has stored next to the peers file.
func (f PeersFile) ReadFormer() (*FormerAddrs, error) {
	former := &FormerAddrs{file: f}
	err := f.readJSON(f.FormerPath(), &former.saved)
	former.list = former.saved
	return former, err
}

// List returns the former addresses, latest first. The caller must not modify the slice.
func (f *FormerAddrs) List() []FormerAddr {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.list
}

// ContainsAddr reports whether list contains addr.
func ContainsAddr(list []FormerAddr, addr string) bool {
	return slices.ContainsFunc(list, func(x FormerAddr) bool { return isSameAddr(x.Addr, addr) })
}

func isSameAddr(a, b string) bool { return settings.CanonicalAddr(a) == settings.CanonicalAddr(b) }

// Offer takes note of another member's list, which [PeerList.Persist] then merges into this list. That is how a new
// member learns of the machines that were removed before it joined.
func (f *FormerAddrs) Offer(list []FormerAddr) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, x := range list {
		if isValidAddr(x.Addr) && !ContainsAddr(f.offered, x.Addr) && len(f.offered) < maxOfferedAddrs {
			f.offered = append(f.offered, x)
		}
	}
}

// maxOfferedAddrs limits the memory that other nodes can occupy with [FormerAddrs.Offer].
const maxOfferedAddrs = 16 * maxFormerAddrs

// update adds the addresses that the cluster has given up between the member lists before and now, and drops those
// that it uses again. It also adds the addresses in the config file whose nodes now does not admit, because nothing
// else remembers a node that was removed while this node was down, or under an earlier release.
func (f *FormerAddrs) update(before, now StoredPeers, configured []peer.Peer) {
	var gone []string
	for _, old := range before.Peers {
		switch x, _ := now.Find(old.ID); {
		case old.Removed:
			gone = append(gone, old.Configured)
		case !now.Admits(old.ID, old.Key):
			gone = append(gone, old.Peer, old.Admitted)
		case x.Admitted != old.Admitted:
			gone = append(gone, old.Admitted)
		}
	}
	for _, p := range configured {
		if !now.Admits(p.ID, block.Key(p.PublicKey)) {
			gone = append(gone, p.Addr)
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	seconds := time.Now().Unix()
	found := slices.Concat(f.list, f.offered)
	for _, addr := range gone {
		found = append(found, FormerAddr{addr, seconds})
	}
	var list []FormerAddr
	for _, x := range found {
		if x.Addr != "" && !now.Uses(x.Addr) && !ContainsAddr(list, x.Addr) {
			list = append(list, FormerAddr{x.Addr, min(x.Since, seconds)})
		}
	}
	slices.SortFunc(list, func(a, b FormerAddr) int {
		return cmp.Or(cmp.Compare(b.Since, a.Since), cmp.Compare(a.Addr, b.Addr))
	})
	f.list, f.offered = nil, nil
	for i, x := range list {
		inConfig := func(p peer.Peer) bool { return isSameAddr(p.Addr, x.Addr) }
		if i < maxFormerAddrs || slices.ContainsFunc(configured, inConfig) {
			f.list = append(f.list, x)
		}
	}
}

// save writes the list to its file if it has changed.
func (f *FormerAddrs) save() error {
	list := f.List()
	if slices.Equal(list, f.saved) {
		return nil
	}
	err := f.file.writeJSON(f.file.FormerPath(), list)
	if err == nil {
		f.saved = list
	}
	return err
}
