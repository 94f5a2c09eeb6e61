package config

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"slices"
)

// nextSuffix ends the name of the file with a node's next key.
const nextSuffix = ".next"

// ProtectLike returns plain as it is, or encrypted with the node's passphrase if the file at path is encrypted.
func (c *Config) ProtectLike(path string, plain []byte) ([]byte, error) {
	model, err := c.readSecret(path)
	if err != nil || !Encrypted(model) {
		return plain, err
	}
	phrase, err := c.passphrase()
	if err != nil {
		return nil, err
	}
	return EncryptSecret(plain, phrase)
}

// NextNodeKey returns a new node key, which it stores beside the present one until [Config.DropNextNodeKey]. If there
// is such a key already, it returns that one and true.
func (c *Config) NextNodeKey() (key ed25519.PrivateKey, resumed bool, err error) {
	path := c.Paths().NodeKey
	if key, err = c.secrets().key(path + nextSuffix); !errors.Is(err, os.ErrNotExist) {
		return key, true, err
	}
	key = NewKey()
	data, err := c.ProtectLike(path, EncodeKey(key))
	if err != nil {
		return nil, false, err
	}
	return key, false, replaceFile(path+nextSuffix, data, 0o600) // an incomplete file would stop all later calls
}

// DropNextNodeKey removes the file of [Config.NextNodeKey].
func (c *Config) DropNextNodeKey() error { return os.Remove(c.Paths().NodeKey + nextSuffix) }

// SetNodeKey replaces the key file of a node, and then its public key in the config file at path.
func (p Program) SetNodeKey(path string, key ed25519.PrivateKey) error {
	c, err := p.Load(path)
	if err != nil {
		return err
	}
	data, err := c.ProtectLike(c.Paths().NodeKey, EncodeKey(key))
	if err == nil {
		err = rewriteFile(c.Paths().NodeKey, data)
	}
	if err != nil {
		return err
	}
	return p.writeOwnKey(path, c.ID, key)
}

// FinishNodeKey completes a [Program.SetNodeKey] that was interrupted between its two files. Otherwise it does nothing.
func (p Program) FinishNodeKey(path string) error {
	c, err := p.Load(path)
	if err != nil || c.Replica() {
		return err
	}
	if _, err := os.Stat(c.Paths().NodeKey + nextSuffix); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	key, err := c.secrets().key(c.Paths().NodeKey)
	if err != nil {
		return err
	}
	return p.writeOwnKey(path, c.ID, key)
}

// writeOwnKey replaces the public key of the node id in its config file.
func (p Program) writeOwnKey(path, id string, key ed25519.PrivateKey) error {
	return p.Edit(path, func(c *Config) error {
		i := slices.IndexFunc(c.Peer.Peers, func(p Peer) bool { return p.ID == id })
		if i < 0 {
			return fmt.Errorf("peer.peers in %s lacks %s", path, id)
		}
		c.Peer.Peers[i].PublicKey = publicHex(key)
		return nil
	}, nil)
}
