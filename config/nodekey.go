package config

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
)

// nextSuffix ends the name of the file with a node's next key.
const nextSuffix = ".next"

// ProtectLike returns plain as it is, or encrypted with the node's passphrase if the file at path is encrypted.
func (c *Config) ProtectLike(path string, plain []byte) ([]byte, error) {
	model, err := readSecret(path)
	if err != nil || !Encrypted(model) {
		return plain, err
	}
	phrase, err := c.Keys.Passphrase.read(c.dir)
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

// SetNodeKey replaces the key file of a node, and then its public key in the config file at path. Nothing else in that
// file changes.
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
	return c.writeOwnKey(path, key)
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
	return c.writeOwnKey(path, key)
}

// writeOwnKey replaces the node's own public key in the text of its config file.
func (c *Config) writeOwnKey(path string, key ed25519.PrivateKey) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	self, _ := c.Self()
	old := regexp.MustCompile("(?i)" + regexp.QuoteMeta(self.PublicKey))
	if len(old.FindAll(text, 2)) != 1 {
		return fmt.Errorf("%s must have the key %s exactly once", path, self.PublicKey)
	}
	if next := old.ReplaceAllLiteral(text, []byte(publicHex(key))); !bytes.Equal(next, text) {
		return rewriteFile(path, next)
	}
	return nil
}

// rewriteFile replaces the content of a file in one step. The file keeps its mode and its owner.
func rewriteFile(path string, data []byte) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := replaceFile(path, data, info.Mode().Perm()); err != nil {
		return err
	}
	// The umask may have removed bits of the mode.
	return errors.Join(os.Chmod(path, info.Mode().Perm()), KeepOwner(path, info))
}
