package config

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/shellquote"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// maxKeyBytes is the maximum size of a key file.
const maxKeyBytes = 16 << 10

// Key file types. [KeyTypeWallet] is the type used by Ethereum wallets, and by listeners, approvers and submitters.
const (
	KeyType       = "ed25519"
	KeyTypeWallet = "secp256k1"
)

var (
	// ErrKeyReadable is returned when a file that contains a secret is readable by other users. Mode 0440 is accepted
	// if this process or the node's [Service] is a member of the file's group.
	ErrKeyReadable = errors.New("key file is readable by other users")
	// ErrKeyMismatch is returned when the public key in a key file does not match its private key.
	ErrKeyMismatch = errors.New("public_key does not match private_key")
)

// keyFile is the JSON format of a key file.
type keyFile struct {
	Type       string `json:"type"`
	PublicKey  string `json:"public_key"`
	PrivateKey string `json:"private_key"` // 32 bytes in hex; for Ed25519, the seed
	// From is the first height signed by a rotated processor key. It is 0 for the key in the genesis file.
	From block.Height `json:"from,omitempty"`
}

// DecodeKey decodes a key file of type [KeyType]. The error never contains any of the private key.
func DecodeKey(data []byte) (ed25519.PrivateKey, error) {
	f, err := decodeKeyFile(data, KeyType)
	if err != nil {
		return nil, err
	}
	key := ed25519.NewKeyFromSeed(f.private)
	if !bytes.Equal(f.public, PublicKey(key)) {
		return nil, ErrKeyMismatch
	}
	return key, nil
}

// EncodeKey returns the content of key's file, which includes the private key.
func EncodeKey(key ed25519.PrivateKey) []byte {
	return EncodeProcessorKey(key, 0)
}

// EncodeProcessorKey is like EncodeKey, but for a rotated processor key that signs blocks starting at height from.
func EncodeProcessorKey(key ed25519.PrivateKey, from block.Height) []byte {
	return encodeKeyFile(KeyType, keyPair{PublicKey(key), key.Seed(), from})
}

// DecodeWalletKey decodes a key file of type [KeyTypeWallet]. The error never contains any of the private key.
func DecodeWalletKey(data []byte) (*ethsig.PrivateKey, error) {
	f, err := decodeKeyFile(data, KeyTypeWallet)
	if err != nil {
		return nil, err
	}
	key, err := ethsig.NewPrivateKey(f.private)
	if err != nil {
		return nil, &settings.FieldError{
			Field: "private_key", Value: "(hidden)", Want: "the 64 hex digits of a private key",
		}
	}
	if account := chain.EVMAccount(key.Address()); !bytes.Equal(f.public, account[:]) {
		return nil, ErrKeyMismatch
	}
	return key, nil
}

// EncodeWalletKey returns the content of key's file, which includes the private key.
func EncodeWalletKey(key *ethsig.PrivateKey) []byte {
	account := chain.EVMAccount(key.Address())
	return encodeKeyFile(KeyTypeWallet, keyPair{public: account[:], private: key.Bytes()})
}

// DecodeAccountKey decodes a key file of either type.
func DecodeAccountKey(data []byte) (client.PrivateKey, error) {
	if key, err := DecodeWalletKey(data); err == nil {
		return key, nil
	}
	return DecodeKey(data)
}

// keyPair is the content of a key file.
type keyPair struct {
	public, private []byte
	from            block.Height
}

func decodeKeyFile(data []byte, typ string) (keyPair, error) {
	if len(data) > maxKeyBytes {
		return keyPair{}, fmt.Errorf("%w: at most %d bytes", ErrTooLarge, maxKeyBytes)
	}
	var f keyFile
	if err := strictjson.Decode(data, &f); err != nil {
		return keyPair{}, err
	}
	if f.Type != typ {
		return keyPair{}, &settings.FieldError{Field: "type", Value: f.Type, Want: typ}
	}
	private, err := hex.DecodeString(f.PrivateKey)
	if err != nil || len(private) != privateKeyBytes {
		return keyPair{}, &settings.FieldError{Field: "private_key", Value: "(hidden)", Want: "64 hex digits"}
	}
	public, err := ParsePublicKey(f.PublicKey)
	if err != nil {
		return keyPair{}, &settings.FieldError{Field: "public_key", Value: f.PublicKey, Want: "64 hex digits"}
	}
	return keyPair{public, private, f.From}, nil
}

// privateKeyBytes is the length of a private key of both types. A private Ed25519 key is stored as its seed.
const privateKeyBytes = 32

func encodeKeyFile(typ string, k keyPair) []byte {
	f := keyFile{typ, hex.EncodeToString(k.public), hex.EncodeToString(k.private), k.from}
	data, err := json.MarshalIndent(f, "", "  ")
	invariant(err == nil, "key file: %v", err)
	return append(data, '\n')
}

// PublicKey returns the public key of key.
func PublicKey(key ed25519.PrivateKey) ed25519.PublicKey {
	return ed25519.PublicKey(key[ed25519.PrivateKeySize-ed25519.PublicKeySize:])
}

// LoadKey reads the key file at path. It returns [ErrKeyReadable] if other users can read the file. An encrypted file
// in a node's keys directory is decrypted with the passphrase configured for that node. The environment variable for
// keys.passphrase, such as BATON_KEYS_PASSPHRASE, takes precedence.
func (p Program) LoadKey(path string) (ed25519.PrivateKey, error) {
	return p.secrets(path).key(path)
}

// LoadAccountKey is like [Program.LoadKey], but accepts both Ed25519 and wallet keys.
func (p Program) LoadAccountKey(path string) (client.PrivateKey, error) {
	return readKey(p.secrets(path), path, DecodeAccountKey)
}

// LoadWalletKey is like [Program.LoadKey], but reads a key file of type [KeyTypeWallet].
func (p Program) LoadWalletKey(path string) (*ethsig.PrivateKey, error) {
	return p.secrets(path).walletKey(path)
}

// WriteKey writes key to a new file with mode 0600 and syncs it. If path already exists, it leaves the file alone and
// returns an error that matches [os.ErrExist].
func WriteKey(path string, key ed25519.PrivateKey) error {
	return writeNew(path, EncodeKey(key), 0o600)
}

// private reports whether only the node can read a file. Mode 0440 is allowed in two cases. Secret managers use it to
// share a file with the node's group, and systemd protects credentials with an ACL whose mask shows up as that mode.
func (s Service) private(path string, info os.FileInfo) bool {
	if mode := info.Mode().Perm(); mode != 0o440 {
		return mode&0o077 == 0
	}
	if dir := os.Getenv(credentialsDir); dir != "" && filepath.Dir(path) == filepath.Clean(dir) {
		return true
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	return ok && s.hasGroup(int(owner.Gid))
}

// readSecret reads a small file that only the node may read, without decrypting it.
func (c *Config) readSecret(path string) ([]byte, error) {
	return c.service.readPrivate(path, maxKeyBytes)
}

func (s Service) readPrivate(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	defer f.Close() //nolint:errcheck // only read from
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("key file %s: not a regular file", path)
	}
	if mode := info.Mode().Perm(); !s.private(path, info) {
		return nil, fmt.Errorf("%w: %s has mode %04o; run chmod 600 %s", ErrKeyReadable, path, mode,
			shellquote.Path(path))
	}
	return readAll(f, path, limit)
}

// secrets returns a reader for the secret files that c refers to.
func (c *Config) secrets() *secrets { return &secrets{config: c} }
