package keyring

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

const filePurpose = "baton/keyring/v1"

// Path returns the path of the keyring file. The file name includes a prefix of the node's public key, so that a node
// whose key is replaced starts with no file instead of failing on a file that it cannot decrypt.
func (c *Config) Path() string {
	return filepath.Join(c.Dir, fmt.Sprintf("%s.%.8s.keys", c.ID, block.KeyOf(c.NodeKey).String()))
}

// Exists reports whether dir contains a keyring file for node id, regardless of which node key encrypts it.
func Exists(disk blockstore.FS, dir, id string) bool {
	names, _ := disk.List(dir) // treat a missing directory as empty
	return slices.ContainsFunc(names, func(name string) bool {
		return strings.HasPrefix(name, id+".") && strings.HasSuffix(name, ".keys")
	})
}

// cipher returns the cipher that encrypts the keyring file. Its key is derived from the node key, so the file alone is
// useless to an attacker.
func (c *Config) cipher() (cipher.AEAD, error) {
	secret, err := hkdf.Key(sha256.New, c.NodeKey.Seed(), nil, filePurpose, 32)
	if err != nil {
		return nil, err
	}
	b, err := aes.NewCipher(secret)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(b)
}

// read returns the content of the file, or nil if there is no file.
func (c *Config) read() (*ringState, error) {
	if c.Dir == "" {
		return nil, nil
	}
	raw, err := blockstore.ReadFile(c.Disk, c.Path())
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the processor keys: %w", err)
	}
	got, err := c.decode(string(raw))
	if err != nil {
		return nil, fmt.Errorf("key file %s is corrupt (%w); move the file aside, so that the node fetches the "+
			"processor keys from the other members", c.Path(), err)
	}
	return got, nil
}

func (c *Config) decode(text string) (*ringState, error) {
	_, line, _ := strings.Cut(text, "\n")
	sealed, err := hex.DecodeString(strings.TrimSpace(line))
	if err != nil {
		return nil, err
	}
	aead, err := c.cipher()
	if err != nil {
		return nil, err
	}
	plain, err := aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return nil, err
	}
	got := &ringState{}
	return got, json.Unmarshal(plain, got)
}

func (c *Config) write(now *ringState) error {
	if c.Dir == "" {
		return errors.New("cannot store processor keys: meta_dir is not set")
	}
	aead, err := c.cipher()
	if err != nil {
		return err
	}
	plain, _ := json.Marshal(now) // cannot fail for these types
	text := fmt.Sprintf("the processor keys of %s, encrypted for its node key %s\n%x\n", c.ID, block.KeyOf(c.NodeKey),
		aead.Seal(nil, nil, plain, nil))
	if err := blockstore.ReplaceFile(c.Disk, c.Path(), text); err != nil {
		return fmt.Errorf("store the processor keys: %w", err)
	}
	return nil
}
