package keyring

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

var (
	// ErrWrongKey is returned when the configured processor key is not one of the chain's processor keys.
	ErrWrongKey = errors.New("processor key does not belong to this chain")
	// ErrKeyMissing is returned when a key is not in the ring and no connected member has supplied it. The signer
	// returns it immediately, whereas [Ring.Fetch] first asks the other members.
	ErrKeyMissing = errors.New("neither this node nor a connected member has the processor key")
)

// fetchTimeout bounds one request to a member.
const fetchTimeout = 2 * time.Second

// Config configures a [Ring].
type Config struct {
	// Key is the processor key from the node's config. From is the first height that it signs if it was installed by a
	// rotation, or 0 if it is the genesis key.
	Key  ed25519.PrivateKey
	From block.Height
	// The keyring file is stored in [Config.Dir] on [Config.Disk], named after the node ID and encrypted with a key
	// derived from [Config.NodeKey]. If [Config.Dir] is empty, nothing is stored.
	Disk    blockstore.FS
	Dir, ID string
	NodeKey ed25519.PrivateKey
}

// Members requests keys from the other members. It is implemented by [peerapi.Client].
type Members interface {
	Connected() []string
	// FetchKey requests the private half of key from member id. It returns nil if the member does not have it.
	FetchKey(ctx context.Context, id string, key block.Key) (ed25519.PrivateKey, error)
}

// Ring holds a node's private processor keys. It is safe for concurrent use.
type Ring struct {
	cfg     Config
	members atomic.Pointer[Members]
	// state is the current set of keys. It is read without holding mu, because the owner loop needs it for signing and
	// must not wait for a file write.
	state atomic.Pointer[ringState]

	mu     sync.Mutex // serializes changes
	stored *ringState // what the file contains, or the configured key if there is no file
}

// ringState is the decrypted content of the keyring file. It is immutable once it has been published in [Ring.state].
type ringState struct {
	Keys []ed25519.PrivateKey `json:"keys"` // newest first
	// Revoked lists the public keys that were revoked by a rotation that the offline root keys authorized. It may
	// include keys whose private half is not in the ring.
	Revoked []block.Key `json:"revoked"`
	// Current is the key that signed the chain's latest signed block, and From is the first height that it signs.
	Current block.Key    `json:"present"`
	From    block.Height `json:"from"`
	// Serial is the serial number of the latest root-key grant that [Ring.ApplySigners] has applied. A grant authorizes
	// a key rotation, and each grant signed by the root keys has a higher serial number.
	Serial uint64 `json:"serial"`

	replaced chan struct{} // closed when the next value is published
}

func (s *ringState) find(key block.Key) int {
	return slices.IndexFunc(s.Keys, func(k ed25519.PrivateKey) bool { return block.KeyOf(k) == key })
}

// FromKey returns an in-memory ring that contains a single key.
func FromKey(key ed25519.PrivateKey) *Ring { return newRing(Config{Key: key}, nil) }

// Open returns a ring that contains the configured key and the keys in the keyring file, if the file exists. Errors
// include the file's path.
func Open(cfg Config) (*Ring, error) {
	c, err := cfg.read()
	if err != nil {
		return nil, err
	}
	return newRing(cfg, c), nil
}

func newRing(cfg Config, c *ringState) *Ring {
	if c == nil {
		c = &ringState{Current: block.KeyOf(cfg.Key), From: cfg.From}
	}
	if c.find(block.KeyOf(cfg.Key)) < 0 {
		c.Keys = slices.Insert(c.Keys, 0, cfg.Key)
	}
	c.replaced = make(chan struct{})
	r := &Ring{cfg: cfg, stored: c}
	r.state.Store(c)
	return r
}

// Connect sets the members that are asked for missing keys.
func (r *Ring) Connect(m Members) { r.members.Store(&m) }

// Key returns the private key for a public key, or nil if it is not in the ring.
func (r *Ring) Key(key block.Key) ed25519.PrivateKey {
	c := r.state.Load()
	if i := c.find(key); i >= 0 {
		return c.Keys[i]
	}
	return nil
}

// Current returns the chain's current processor key, and the first height that it signs. [Ring.ApplySigners] updates
// the result only once the ring contains the new key, so it may lag behind the chain.
func (r *Ring) Current() (ed25519.PrivateKey, block.Height) {
	c := r.state.Load()
	return r.Key(c.Current), c.From
}

// Keys returns all keys in the ring, newest first, with the revoked keys moved to the end.
func (r *Ring) Keys() []ed25519.PrivateKey {
	var valid, revoked []ed25519.PrivateKey
	for _, key := range r.state.Load().Keys {
		if r.IsRevoked(block.KeyOf(key)) {
			revoked = append(revoked, key)
		} else {
			valid = append(valid, key)
		}
	}
	return append(valid, revoked...)
}

// IsRevoked reports whether key was revoked by a later rotation that the offline root keys authorized. Such a key may
// have been stolen, so its holder must not be able to halt the cluster or take part in a recovery (K6).
func (r *Ring) IsRevoked(key block.Key) bool { return slices.Contains(r.state.Load().Revoked, key) }

// AwaitRevoked blocks until key is revoked and returns true. It returns false if ctx is canceled first.
func (r *Ring) AwaitRevoked(ctx context.Context, key block.Key) bool {
	for {
		c := r.state.Load()
		if slices.Contains(c.Revoked, key) {
			return true
		}
		select {
		case <-c.replaced:
		case <-ctx.Done():
			return false
		}
	}
}

// Serial returns the serial number of the latest key rotation authorized by the root keys that the ring has applied, or
// 0 if there is none.
func (r *Ring) Serial() uint64 { return r.state.Load().Serial }

// Add adds a key and returns once it is durable. A key rotation waits until the voters have added the new key, so that
// a crash cannot leave committed blocks that no node can sign (K4). If Add returns an error, the key is held only in
// memory.
func (r *Ring) Add(key ed25519.PrivateKey) error {
	return r.update(func(c *ringState) {
		if c.find(block.KeyOf(key)) < 0 {
			c.Keys = slices.Insert(c.Keys, 0, key)
		}
	})
}

// ApplySigners updates the current key and the set of revoked keys from s, the chain's list of processor keys as of a
// final block. It also retries an earlier failed write of the keyring file.
func (r *Ring) ApplySigners(s block.Signers) error {
	latest := s.Latest()
	return r.update(func(c *ringState) {
		if c.find(latest.PublicKey) < 0 {
			// The ring does not have the latest key yet. Revoking the older keys now would leave the node without any
			// valid key.
			return
		}
		if latest.Serial < c.Serial {
			// The list is outdated: it lacks a rotation by the root keys that the ring has already applied (see
			// [Ring.HasNewerGrant]). Ignore it, because a revoked key must never become the current key again (K6).
			return
		}
		c.Current = latest.PublicKey
		c.From = latest.From
		if latest.Serial > c.Serial {
			// The root keys have authorized a new rotation, which revokes all earlier keys (K6). That includes keys
			// that exist only in the ring, such as the key from a failed rotation. Start by marking every known key as
			// revoked; the code below restores the keys that are still valid.
			c.Revoked = []block.Key{s.First}
			for _, r := range s.Rotations {
				c.Revoked = append(c.Revoked, r.PublicKey)
			}
			for _, key := range c.Keys {
				if _, listed := s.Find(block.KeyOf(key)); !listed {
					c.Revoked = append(c.Revoked, block.KeyOf(key))
				}
			}
		}
		// Remove the valid keys from the revoked list. They are the key that the root keys last authorized and all keys
		// after it, which share the latest serial number.
		//
		// Do this on every call, because the ring may have received such a key, and marked it as revoked, before the
		// key appeared in s.
		c.Revoked = slices.DeleteFunc(slices.Clone(c.Revoked), func(key block.Key) bool {
			named, listed := s.Find(key)
			return listed && named.Serial == latest.Serial
		})
		c.Serial = latest.Serial
	})
}

// HasNewerGrant reports whether the ring has applied a key rotation, authorized by the root keys, that is missing from
// s. In that case, either the node is still catching up or the rotation was lost in a disaster recovery.
func (r *Ring) HasNewerGrant(s block.Signers) bool { return s.Latest().Serial < r.Serial() }

// IsDurable reports whether all changes to the ring have been written to the file.
func (r *Ring) IsDurable() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.Load().equal(r.stored)
}

// update applies edit to a copy of the ring's state, publishes the copy and then writes it to disk. If the write fails,
// the change remains in effect in memory, so that a node with a full disk can still sign.
func (r *Ring) update(edit func(*ringState)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := *r.state.Load()
	c.Keys = slices.Clone(c.Keys)
	c.replaced = make(chan struct{})
	edit(&c)
	close(r.state.Swap(&c).replaced)
	if c.equal(r.stored) {
		return nil
	}
	if err := r.cfg.write(&c); err != nil {
		return err
	}
	r.stored = &c
	return nil
}

// equal reports whether s and o have the same content. Keys are never removed, so comparing their number is sufficient.
func (s *ringState) equal(o *ringState) bool {
	return s.Current == o.Current && s.From == o.From && s.Serial == o.Serial && len(s.Keys) == len(o.Keys) &&
		slices.Equal(s.Revoked, o.Revoked)
}

// CheckConfiguredKey returns [ErrWrongKey] if the configured key does not belong to the chain. s is the chain's signer
// list at height h.
func (r *Ring) CheckConfiguredKey(s block.Signers, h block.Height) error {
	key := block.KeyOf(r.cfg.Key)
	if _, listed := s.Find(key); listed {
		return nil
	}
	// A key that was installed by a rotation may legitimately be missing from the list: either the node has not caught
	// up to that rotation yet, or the rotation was lost in a disaster recovery.
	if r.cfg.From > 0 && (h < r.cfg.From || s.Latest().FoundedTerm > 0) {
		return nil
	}
	return fmt.Errorf("%w: the configured key is %s, but the chain's key is %s", ErrWrongKey, key, s.Latest().PublicKey)
}

// Fetch returns the private key for a public key. If it is not in the ring, Fetch asks each connected member once, and
// accepts only a key that matches the public key. It returns [ErrKeyMissing] if no member has it.
func (r *Ring) Fetch(ctx context.Context, key block.Key) (ed25519.PrivateKey, error) {
	if private := r.Key(key); private != nil {
		return private, nil
	}
	private := r.fetchFromMembers(ctx, key)
	if private == nil {
		return nil, fmt.Errorf("%w %s", ErrKeyMissing, key)
	}
	_ = r.Add(private) // if the write fails, [Ring.ApplySigners] retries it and reports the error
	return private, nil
}

// FetchEarlierKeys requests from the other members any keys in s that are missing from the ring and have not been
// revoked. A key that no member has remains missing.
//
// Earlier keys no longer sign blocks, but they are needed to detect a split brain. If the old cluster is still running
// after a disaster recovery, it does not know the later keys, and can authenticate this node only by an earlier key
// (K6).
func (r *Ring) FetchEarlierKeys(ctx context.Context, s block.Signers) {
	listed := []block.Key{s.First}
	for _, rotation := range s.Rotations {
		listed = append(listed, rotation.PublicKey)
	}
	for _, key := range slices.Backward(listed) {
		if ctx.Err() != nil || r.IsRevoked(key) || r.Key(key) != nil {
			continue
		}
		if private := r.fetchFromMembers(ctx, key); private != nil {
			// If the write fails, [Ring.ApplySigners] retries it.
			_ = r.update(func(c *ringState) { c.Keys = append(c.Keys, private) })
		}
	}
}

// fetchFromMembers returns the private key from the first connected member that has it, or nil.
func (r *Ring) fetchFromMembers(ctx context.Context, key block.Key) ed25519.PrivateKey {
	members := r.members.Load()
	if members == nil {
		return nil
	}
	for _, id := range (*members).Connected() {
		limited, cancel := context.WithTimeout(ctx, fetchTimeout)
		theirs, err := (*members).FetchKey(limited, id, key)
		cancel()
		if err == nil && theirs != nil && block.KeyOf(theirs) == key {
			return theirs
		}
	}
	return nil
}
