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
	// ErrWrongKey is returned when the processor key of the config is not one of the chain's.
	ErrWrongKey = errors.New("processor key is not the chain's")
	// ErrMissing is returned when a key is not in the ring, and no connected member has supplied it. The signer returns
	// it at once, and [Ring.Fetch] after it has asked the members.
	ErrMissing = errors.New("neither this node nor a connected member has the processor key")
)

// askTimeout bounds one request to a member.
const askTimeout = 2 * time.Second

// Config has the settings of a Ring.
type Config struct {
	// Key is the processor key of the config. From is the first height that it signs if it comes from a rotation, and 0
	// if it is the key of the genesis file.
	Key  ed25519.PrivateKey
	From block.Height
	// The file is in the directory Dir of Disk. It is named after the node ID, and encrypted for NodeKey. Without Dir
	// nothing is stored.
	Disk    blockstore.FS
	Dir, ID string
	NodeKey ed25519.PrivateKey
}

// Members are the other members: *peerapi.Client.
type Members interface {
	Connected() []string
	// AskKey returns a private key, nil if the member lacks it.
	AskKey(ctx context.Context, id string, key block.Key) (ed25519.PrivateKey, error)
}

// Ring has the processor keys of a node. It is safe for concurrent use.
type Ring struct {
	cfg     Config
	members atomic.Pointer[Members]
	// now is read without the lock, because the owner loop signs and must not wait for a write of the file.
	now atomic.Pointer[content]

	mu     sync.Mutex // one change at a time
	stored *content   // equal to the file, or to the config if there is no file
}

// content is the content of the file. A published value is never modified.
type content struct {
	Keys []ed25519.PrivateKey `json:"keys"` // the newest first
	// Revoked has the public keys that the root keys have revoked, also those whose private key the ring lacks.
	Revoked []block.Key `json:"revoked"`
	// Present is the key that signs the newest final block, and From its first height.
	Present block.Key    `json:"present"`
	From    block.Height `json:"from"`
	// Serial is the serial of the newest grant of the root keys that the ring has followed.
	Serial uint64 `json:"serial"`

	replaced chan struct{} // closed when the next value is published
}

func (c *content) find(key block.Key) int {
	return slices.IndexFunc(c.Keys, func(k ed25519.PrivateKey) bool { return block.KeyOf(k) == key })
}

// Of returns a ring with one key and no file.
func Of(key ed25519.PrivateKey) *Ring { return newRing(Config{Key: key}, nil) }

// Open reads the file, if there is one. The error names the file.
func Open(cfg Config) (*Ring, error) {
	c, err := cfg.read()
	if err != nil {
		return nil, err
	}
	return newRing(cfg, c), nil
}

func newRing(cfg Config, c *content) *Ring {
	if c == nil {
		c = &content{Present: block.KeyOf(cfg.Key), From: cfg.From}
	}
	if c.find(block.KeyOf(cfg.Key)) < 0 {
		c.Keys = slices.Insert(c.Keys, 0, cfg.Key)
	}
	c.replaced = make(chan struct{})
	r := &Ring{cfg: cfg, stored: c}
	r.now.Store(c)
	return r
}

// Connect sets the members that are asked for missing keys.
func (r *Ring) Connect(m Members) { r.members.Store(&m) }

// Key returns a private key, nil if the ring lacks it.
func (r *Ring) Key(key block.Key) ed25519.PrivateKey {
	c := r.now.Load()
	if i := c.find(key); i >= 0 {
		return c.Keys[i]
	}
	return nil
}

// Present returns the newest key of the chain that the ring has, as of the last [Ring.Follow], and its first height.
func (r *Ring) Present() (ed25519.PrivateKey, block.Height) {
	c := r.now.Load()
	return r.Key(c.Present), c.From
}

// Keys returns all keys, the newest first, and those that the root keys have revoked last.
func (r *Ring) Keys() []ed25519.PrivateKey {
	var valid, revoked []ed25519.PrivateKey
	for _, key := range r.now.Load().Keys {
		if r.Revoked(block.KeyOf(key)) {
			revoked = append(revoked, key)
		} else {
			valid = append(valid, key)
		}
	}
	return append(valid, revoked...)
}

// Revoked reports whether the root keys have granted another key after this one. Such a key may be stolen, so its
// holder must not be able to halt the cluster or to take part in a recovery (K6).
func (r *Ring) Revoked(key block.Key) bool { return slices.Contains(r.now.Load().Revoked, key) }

// AwaitRevoked returns true as soon as a key is revoked, and false if ctx ends first.
func (r *Ring) AwaitRevoked(ctx context.Context, key block.Key) bool {
	for {
		c := r.now.Load()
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

// Serial returns the serial of the newest grant of the root keys that the ring has followed, 0 without one.
func (r *Ring) Serial() uint64 { return r.now.Load().Serial }

// Add adds a key and returns when it is durable. A rotation waits for that on the voters, so that a crash cannot leave
// committed blocks that nobody can sign (K4). After an error the key is in memory only.
func (r *Ring) Add(key ed25519.PrivateKey) error {
	return r.change(func(c *content) {
		if c.find(block.KeyOf(key)) < 0 {
			c.Keys = slices.Insert(c.Keys, 0, key)
		}
	})
}

// Follow records which key is the present one and which keys are revoked, according to the list of signers of a final
// state. It also repeats a write that has failed.
func (r *Ring) Follow(s block.Signers) error {
	newest := s.Newest()
	return r.change(func(c *content) {
		if c.find(newest.PublicKey) < 0 {
			// The ring lacks the newest key. If it revoked the older ones, the node would have no valid key at all.
			return
		}
		if newest.Serial < c.Serial {
			// The list is older than a grant that the ring has seen, see Outdated. A revoked key must never become the
			// present one again (K6).
			return
		}
		c.Present = newest.PublicKey
		c.From = newest.From
		if newest.Serial > c.Serial {
			// A new grant of the root keys revokes all earlier keys: those in the list, and those that only the ring
			// has, such as the key of a rotation that failed (K6). The next statement takes the valid keys out again.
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
		// The keys of the newest grant and of the rotations after it are valid. This is checked at each call, because
		// the ring may have held such a key, and revoked it, before the list named it.
		c.Revoked = slices.DeleteFunc(slices.Clone(c.Revoked), func(key block.Key) bool {
			named, listed := s.Find(key)
			return listed && named.Serial == newest.Serial
		})
		c.Serial = newest.Serial
	})
}

// Outdated reports whether the ring has seen a grant of the root keys that a list lacks. Either the node is still
// catching up, or a recovery has lost that grant.
func (r *Ring) Outdated(s block.Signers) bool { return s.Newest().Serial < r.Serial() }

// Durable reports whether the file has all changes.
func (r *Ring) Durable() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.now.Load().equal(r.stored)
}

// change publishes a changed copy of the content, and then stores it. The change stays in memory if the write fails, so
// that a node with a full disk can still sign.
func (r *Ring) change(edit func(*content)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := *r.now.Load()
	c.Keys = slices.Clone(c.Keys)
	c.replaced = make(chan struct{})
	edit(&c)
	close(r.now.Swap(&c).replaced)
	if c.equal(r.stored) {
		return nil
	}
	if err := r.cfg.write(&c); err != nil {
		return err
	}
	r.stored = &c
	return nil
}

// equal reports whether two versions of the content are the same. Keys are only ever added, so their number is enough.
func (c *content) equal(o *content) bool {
	return c.Present == o.Present && c.From == o.From && c.Serial == o.Serial && len(c.Keys) == len(o.Keys) &&
		slices.Equal(c.Revoked, o.Revoked)
}

// CheckConfigured returns [ErrWrongKey] if the key of the config does not belong to the chain whose list of signers at
// the height h is s.
func (r *Ring) CheckConfigured(s block.Signers, h block.Height) error {
	key := block.KeyOf(r.cfg.Key)
	if _, listed := s.Find(key); listed {
		return nil
	}
	// The key of a rotation may be missing from the list for a good reason: the node has not caught up to that rotation
	// yet, or a recovery has lost it.
	if r.cfg.From > 0 && (h < r.cfg.From || s.Newest().Formed > 0) {
		return nil
	}
	return fmt.Errorf("%w: it is %s, the chain's is %s", ErrWrongKey, key, s.Newest().PublicKey)
}

// Fetch returns a private key. If the ring lacks it, Fetch asks each connected member once, and accepts only the key
// that matches the public one. It returns [ErrMissing] if no member has it.
func (r *Ring) Fetch(ctx context.Context, key block.Key) (ed25519.PrivateKey, error) {
	if private := r.Key(key); private != nil {
		return private, nil
	}
	private := r.ask(ctx, key)
	if private == nil {
		return nil, fmt.Errorf("%w %s", ErrMissing, key)
	}
	_ = r.Add(private) // Follow repeats the write, and reports its error
	return private, nil
}

// FetchEarlier asks the members for the earlier keys of a list that the ring lacks, unless they are revoked. They sign
// no block any more. But a cluster from before a recovery has no later key, and recognizes this node only by one of
// them (K6). A key that no member has stays missing.
func (r *Ring) FetchEarlier(ctx context.Context, s block.Signers) {
	listed := []block.Key{s.First}
	for _, rotation := range s.Rotations {
		listed = append(listed, rotation.PublicKey)
	}
	for _, key := range slices.Backward(listed) {
		if ctx.Err() != nil || r.Revoked(key) || r.Key(key) != nil {
			continue
		}
		if private := r.ask(ctx, key); private != nil {
			_ = r.change(func(c *content) { c.Keys = append(c.Keys, private) }) // Follow repeats the write
		}
	}
}

// ask returns the private key from the first connected member that has it, or nil.
func (r *Ring) ask(ctx context.Context, key block.Key) ed25519.PrivateKey {
	members := r.members.Load()
	if members == nil {
		return nil
	}
	for _, id := range (*members).Connected() {
		limited, cancel := context.WithTimeout(ctx, askTimeout)
		theirs, err := (*members).AskKey(limited, id, key)
		cancel()
		if err == nil && theirs != nil && block.KeyOf(theirs) == key {
			return theirs
		}
	}
	return nil
}
