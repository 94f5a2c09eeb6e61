package driver

import (
	"errors"
	"fmt"
	"slices"
)

// errNoKeyring is returned when the node has no gossip key, or uses a node key instead.
var errNoKeyring = errors.New("the node has no gossip key")

// InstallKey adds a gossip key to a running node. The node accepts peers that authenticate with any of its keys, but
// continues to use the old key itself. Rotating a cluster's key without downtime takes three steps:
//
//  1. InstallKey(new) on every node,
//  2. UseKey(new) on every node,
//  3. RemoveKey(old) on every node.
//
// Complete each step on all nodes before you start the next. Update each node's [Config.Encrypt] and
// [Config.EncryptAlso] at every step too, because a node reverts to those keys when it restarts. A key must be 16, 24
// or 32 bytes long.
func (n *Node) InstallKey(key []byte) error {
	return n.changeKeys("install key", (*identity).installKey, key)
}

// UseKey makes this node authenticate with a previously installed key. See [Node.InstallKey].
func (n *Node) UseKey(key []byte) error { return n.changeKeys("use key", (*identity).useKey, key) }

// RemoveKey removes a key, so that this node no longer exchanges messages with peers that use it. The key that this
// node currently uses cannot be removed. See [Node.InstallKey].
func (n *Node) RemoveKey(key []byte) error {
	return n.changeKeys("remove key", (*identity).removeKey, key)
}

func (n *Node) changeKeys(operation string, change func(*identity, []byte) error, key []byte) error {
	err := errNoKeyring
	if g, ok := n.liveness().(*gossip); ok && n.opt.NodeKey == nil {
		err = change(g.identity, key)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", operation, err)
	}
	return nil
}

func (i *identity) installKey(gossipKey []byte) error {
	if !isValidKeySize(len(gossipKey)) {
		return fmt.Errorf("the key has %d bytes: must be 16, 24 or 32", len(gossipKey))
	}
	pair, err := i.newKeyPair(deriveTLSKey(gossipKey))
	if err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.findKey(gossipKey) == nil {
		i.installed = append(i.installed, pair)
	}
	return nil
}

func (i *identity) useKey(gossipKey []byte) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	pair := i.findKey(gossipKey)
	if pair == nil {
		return errors.New("the key is not installed")
	}
	i.current = pair
	return nil
}

func (i *identity) removeKey(gossipKey []byte) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	pair := i.findKey(gossipKey)
	if pair == i.current {
		return errors.New("the key is in use")
	}
	i.installed = slices.DeleteFunc(i.installed, func(k *keyPair) bool { return k == pair })
	return nil
}

// findKey returns the key pair for an installed gossip key, or nil. The caller must hold i.mu.
func (i *identity) findKey(gossipKey []byte) *keyPair {
	public := deriveTLSKey(gossipKey).Public()
	for _, pair := range i.installed {
		if pair.public.Equal(public) {
			return pair
		}
	}
	return nil
}
