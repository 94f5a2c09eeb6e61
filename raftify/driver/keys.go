package driver

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/memberlist"
)

// ErrNoKeyring is returned when the node has no gossip key.
var ErrNoKeyring = errors.New("the node has no gossip key")

// InstallKey adds a gossip key to a running node. The node accepts messages with any of its keys, and goes on
// encrypting with the old one. A cluster changes its key without a stop in three steps:
//
//  1. InstallKey(new) on every node,
//  2. UseKey(new) on every node,
//  3. RemoveKey(old) on every node.
//
// Finish each step on all nodes before the next one. Change Config.Encrypt and Config.EncryptAlso of each node with it,
// because a restarted node uses those. A key has 16, 24 or 32 bytes.
func (n *Node) InstallKey(key []byte) error {
	return n.withKeyring("install key", func(r *memberlist.Keyring) error { return r.AddKey(key) })
}

// UseKey encrypts with an installed key from now on. See InstallKey.
func (n *Node) UseKey(key []byte) error {
	return n.withKeyring("use key", func(r *memberlist.Keyring) error { return r.UseKey(key) })
}

// RemoveKey refuses messages with a key from now on. The key that encrypts cannot be removed. See InstallKey.
func (n *Node) RemoveKey(key []byte) error {
	return n.withKeyring("remove key", func(r *memberlist.Keyring) error {
		all := r.GetKeys()
		if i := slices.IndexFunc(all, func(k []byte) bool { return bytes.Equal(k, key) }); i > 0 {
			return keepKeys(r, slices.Delete(slices.Clone(all), i, i+1))
		}
		return r.RemoveKey(key)
	})
}

// SetKeys replaces all gossip keys of the node at once, for a program that keeps them in a file. The first key
// encrypts, and the others are accepted as well. InstallKey describes how a cluster changes its key. If one of the
// keys is invalid, nothing changes.
func (n *Node) SetKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return fmt.Errorf("set keys: %w", ErrNoKeyring)
	}
	for i, k := range keys {
		if slices.ContainsFunc(keys[:i], func(other []byte) bool { return bytes.Equal(other, k) }) {
			return fmt.Errorf("set keys: key %d is a duplicate", i+1)
		}
		if !keySize(len(k)) {
			return fmt.Errorf("set keys: key %d has %d bytes: must be 16, 24 or 32", i+1, len(k))
		}
	}
	return n.withKeyring("set keys", func(r *memberlist.Keyring) error {
		for _, k := range keys {
			if err := r.AddKey(k); err != nil {
				return err
			}
		}
		return keepKeys(r, keys)
	})
}

// keepKeys removes all other keys of a ring, and encrypts with the first of keys. The ring must have all of keys. To
// remove a key from the middle, the ring would move the keys behind it while packets are being read. So the keys that
// stay are first moved to the front with UseKey, and then the others are removed from the end.
func keepKeys(r *memberlist.Keyring, keys [][]byte) error {
	all := r.GetKeys()
	if same := slices.EqualFunc(all[:min(len(keys), len(all))], keys, bytes.Equal); !same {
		order := slices.Backward(keys)
		if len(all) == len(keys) {
			order = slices.Backward(keys[:1]) // no key is removed, so the order of the rest does not matter
		}
		for _, k := range order {
			if err := r.UseKey(k); err != nil {
				return err
			}
		}
	}
	for range len(all) - len(keys) {
		all := r.GetKeys()
		if err := r.RemoveKey(all[len(all)-1]); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) withKeyring(what string, do func(*memberlist.Keyring) error) error {
	err := ErrNoKeyring
	if g, ok := n.liveness().(*gossip); ok && g.ring != nil {
		g.ringMu.Lock()
		err = do(g.ring)
		g.ringMu.Unlock()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}
