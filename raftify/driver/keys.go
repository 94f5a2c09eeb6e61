package driver

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/memberlist"
)

// errNoKeyring is returned when the node has no gossip key, or uses a node key instead.
var errNoKeyring = errors.New("the node has no gossip key")

// InstallKey adds a gossip key to a running node. The node accepts messages encrypted with any of its keys, but
// continues to encrypt with the old key. Rotating a cluster's key without downtime takes three steps:
//
//  1. InstallKey(new) on every node,
//  2. UseKey(new) on every node,
//  3. RemoveKey(old) on every node.
//
// Complete each step on all nodes before you start the next. Update each node's [Config.Encrypt] and
// [Config.EncryptAlso] at every step too, because a node reverts to those keys when it restarts. A key must be 16, 24
// or 32 bytes long.
func (n *Node) InstallKey(key []byte) error {
	return n.withKeyring("install key", func(r *memberlist.Keyring) error { return r.AddKey(key) })
}

// UseKey makes a previously installed key the one that this node encrypts with. See [Node.InstallKey].
func (n *Node) UseKey(key []byte) error {
	return n.withKeyring("use key", func(r *memberlist.Keyring) error { return r.UseKey(key) })
}

// RemoveKey removes a key, so that messages encrypted with it are rejected from now on. The key currently used for
// encryption cannot be removed. See [Node.InstallKey].
func (n *Node) RemoveKey(key []byte) error {
	return n.withKeyring("remove key", func(r *memberlist.Keyring) error {
		all := r.GetKeys()
		if i := slices.IndexFunc(all, func(k []byte) bool { return bytes.Equal(k, key) }); i > 0 {
			return retainKeys(r, slices.Delete(slices.Clone(all), i, i+1))
		}
		return r.RemoveKey(key)
	})
}

// retainKeys removes every key except keys from the ring, and makes keys[0] the primary key. The ring must already
// contain all of keys. Removing a key from the middle would shift the later keys in place while other goroutines are
// using them to decrypt packets. So we first move the keys that stay to the front with [Node.UseKey], and then remove
// the others from the end.
func retainKeys(r *memberlist.Keyring, keys [][]byte) error {
	all := r.GetKeys()
	if same := slices.EqualFunc(all[:min(len(keys), len(all))], keys, bytes.Equal); !same {
		for _, k := range slices.Backward(keys) {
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
	err := errNoKeyring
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
