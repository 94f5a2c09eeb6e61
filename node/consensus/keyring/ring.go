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
	// ErrMissing is returned when neither this node nor a connected member has a key.
	ErrMissing = errors.New("neither this node nor a connected member has the processor key")
)

// askTimeout bounds one request to a member.
const askTimeout = 2 * time.Second

// Config has the settings of a Ring.
type Config struct {
	// Key is the processor key of the config. From is the first height that it signs, if it is a later key than the one
	// of the genesis file, otherwise 0.
	Key  ed25519.PrivateKey
	From block.Height
	// The file is in the directory Dir of Disk, and belongs to the node ID with NodeKey. Without Dir nothing is stored.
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
	now     atomic.Pointer[content] // signing never waits for the disk

	mu     sync.Mutex // one change at a time
	stored *content   // equal to the file, or to the config if there is no file
}

// content is the content of the file. A published value is never modified.
type content struct {
	Keys []ed25519.PrivateKey `json:"keys"` // the newest first
	// Revoked may also have keys that the ring lacks.
	Revoked []block.Key `json:"revoked"`
	// Present is the key that signs the newest final block, and From its first height.
	Present block.Key    `json:"present"`
	From    block.Height `json:"from"`
	// Serial is that of the newest grant of the root keys.
	Serial uint64 `json:"serial"`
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

// Revoked reports whether the root keys have granted another key after this one (PROTOCOL K6).
func (r *Ring) Revoked(key block.Key) bool { return slices.Contains(r.now.Load().Revoked, key) }

// Serial returns the serial of the newest grant of the root keys that the ring has followed, 0 without one.
func (r *Ring) Serial() uint64 { return r.now.Load().Serial }

// Add adds a key and returns when it is durable. After an error the key is in memory only.
func (r *Ring) Add(key ed25519.PrivateKey) error {
	return r.change(func(c *content) {
		if c.find(block.KeyOf(key)) < 0 {
			c.Keys = slices.Insert(c.Keys, 0, key)
		}
	})
}

// Follow records which key is the present one and which keys are revoked, according to a final state. It also repeats a
// write that has failed. A node that lacks all valid keys revokes none, and a revoked key never becomes the present one
// again.
func (r *Ring) Follow(s block.Signers) error {
	newest := s.Newest()
	return r.change(func(c *content) {
		if c.find(newest.PublicKey) < 0 || newest.Serial < c.Serial { // see Outdated
			return
		}
		c.Present = newest.PublicKey
		c.From = newest.From
		if newest.Serial > c.Serial {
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
		// A key that was not listed at that time may be that of a later rotation.
		c.Revoked = slices.DeleteFunc(slices.Clone(c.Revoked), func(key block.Key) bool {
			named, listed := s.Find(key)
			return listed && named.Serial == newest.Serial
		})
		c.Serial = newest.Serial
	})
}

// Outdated reports whether the ring has seen a grant of the root keys that a list lacks. Then the node catches up, or a
// recovery has lost that grant.
func (r *Ring) Outdated(s block.Signers) bool { return s.Newest().Serial < r.Serial() }

// Durable reports whether the file has all changes.
func (r *Ring) Durable() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.now.Load().equal(r.stored)
}

// change publishes and stores a changed copy of the content.
func (r *Ring) change(edit func(*content)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := *r.now.Load()
	c.Keys = slices.Clone(c.Keys)
	edit(&c)
	r.now.Store(&c)
	if c.equal(r.stored) {
		return nil
	}
	if err := r.cfg.write(&c); err != nil {
		return err
	}
	r.stored = &c
	return nil
}

func (c *content) equal(o *content) bool {
	return c.Present == o.Present && c.From == o.From && c.Serial == o.Serial && len(c.Keys) == len(o.Keys) &&
		slices.Equal(c.Revoked, o.Revoked)
}

// CheckConfigured returns [ErrWrongKey] if the key of the config is not in the list of a chain at a height. A later key
// counts until the chain has reached its height, and after a recovery, which may have lost its rotation.
func (r *Ring) CheckConfigured(s block.Signers, h block.Height) error {
	key := block.KeyOf(r.cfg.Key)
	if _, listed := s.Find(key); listed || r.cfg.From > 0 && (h < r.cfg.From || s.Newest().Formed > 0) {
		return nil
	}
	return fmt.Errorf("%w: it is %s, the chain's is %s", ErrWrongKey, key, s.Newest().PublicKey)
}

// Fetch returns a private key, and asks the members once if the ring lacks it. It returns [ErrMissing].
func (r *Ring) Fetch(ctx context.Context, key block.Key) (ed25519.PrivateKey, error) {
	if private := r.Key(key); private != nil {
		return private, nil
	}
	if members := r.members.Load(); members != nil {
		for _, id := range (*members).Connected() {
			limited, cancel := context.WithTimeout(ctx, askTimeout)
			theirs, err := (*members).AskKey(limited, id, key)
			cancel()
			if err == nil && theirs != nil && block.KeyOf(theirs) == key {
				_ = r.Add(theirs) // Follow repeats the write, and reports its error
				return theirs, nil
			}
		}
	}
	return nil, fmt.Errorf("%w %s", ErrMissing, key)
}
