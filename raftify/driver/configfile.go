package driver

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/duration"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
)

const (
	maxConfigBytes = 1 << 20
	maxKeyBytes    = 4 << 10
)

// LoadConfig reads a raftify.json file and parses it with [ParseConfig]. Key file paths are relative to the directory
// that contains the file.
func LoadConfig(path string) (Config, error) {
	data, err := readFileLimited(path, maxConfigBytes)
	if err != nil {
		return Config{}, fmt.Errorf("load config: %w", err)
	}
	c, err := ParseConfig(data, filepath.Dir(path))
	if err != nil {
		return Config{}, fmt.Errorf("load config %s: %w", path, err)
	}
	return c, nil
}

// ParseConfig parses the contents of a raftify.json file and calls [Config.Complete]. It rejects unknown and duplicate
// settings. Key file paths are relative to dir. See [raftify.LoadConfig] for the file format.
func ParseConfig(data []byte, dir string) (Config, error) {
	f := configFile{KickAfter: period(DefaultConfig().DemoteAfter)}
	if err := strictjson.Decode(data, &f); err != nil {
		return Config{}, err
	}
	c := Config{
		ID: core.NodeID(f.ID), MaxNodes: f.MaxNodes, Expect: f.Expect, Performance: f.Performance, LogLevel: f.LogLevel,
		BindAddr: f.BindAddr, BindPort: f.BindPort, AdvertiseAddr: f.AdvertiseAddr,
		DemoteAfter: time.Duration(f.KickAfter),
	}
	if err := errors.Join(c.setKeys(f.Encrypt, dir), c.setPeers(f.PeerList)); err != nil {
		return Config{}, err
	}
	if err := c.Complete(); err != nil {
		return Config{}, err
	}
	return c, nil
}

// configFile is the JSON schema of raftify.json.
type configFile struct {
	ID            string     `json:"id"`
	MaxNodes      int        `json:"max_nodes"`
	Expect        int        `json:"expect"`
	Encrypt       keyStrings `json:"encrypt"`
	Performance   int        `json:"performance"`
	LogLevel      string     `json:"log_level"`
	BindAddr      string     `json:"bind_addr"`
	BindPort      int        `json:"bind_port"`
	AdvertiseAddr string     `json:"advertise_addr"`
	PeerList      []string   `json:"peer_list"`
	KickAfter     period     `json:"kick_after"`
}

// period is a [time.Duration] that is written in the format of [duration.ParseOptional].
type period time.Duration

func (period) JSONTypeName() string { return `a duration such as "10m"` }

func (d *period) UnmarshalText(text []byte) error {
	v, err := duration.ParseOptional(string(text))
	if err != nil {
		return err
	}
	*d = period(v)
	return nil
}

// keyStrings is the value of the encrypt setting, which can be a single JSON string or an array of strings.
type keyStrings []string

func (k *keyStrings) UnmarshalJSON(data []byte) error {
	var one string
	if json.Unmarshal(data, &one) == nil {
		*k = keyStrings{one}
	} else if json.Unmarshal(data, (*[]string)(k)) != nil {
		return errors.New("encrypt: want a key or an array of keys, each in hex or as file:PATH")
	}
	return nil
}

// setKeys loads the gossip keys into [Config.Encrypt] and [Config.EncryptAlso]. Its errors never include key material.
func (c *Config) setKeys(texts keyStrings, dir string) error {
	var errs []error
	for i, text := range texts {
		key, err := loadGossipKey(text, dir)
		switch {
		case err != nil:
			errs = append(errs, err)
		case i == 0:
			c.Encrypt = key
		default:
			c.EncryptAlso = append(c.EncryptAlso, key)
		}
	}
	return errors.Join(errs...)
}

// loadGossipKey decodes a hex-encoded key. If text has the form "file:PATH", it reads the key from that file.
func loadGossipKey(text, dir string) ([]byte, error) {
	if path, ok := strings.CutPrefix(text, "file:"); ok {
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		b, err := readFileLimited(path, maxKeyBytes)
		if err != nil {
			return nil, fmt.Errorf("encrypt: %w", err)
		}
		text = strings.TrimSpace(string(b))
	}
	key, err := hex.DecodeString(text)
	if err != nil {
		return nil, errors.New("encrypt: must be 32, 48 or 64 hex digits, or file:PATH for a file that contains them")
	}
	return key, nil
}

// setPeers parses peer_list into [Config.Peers]. If the entries have no ids, it also sets ID to this node's address.
func (c *Config) setPeers(list []string) error {
	withID := 0
	for _, entry := range list {
		id, addr, ok := strings.Cut(entry, "@")
		if ok {
			withID++
		} else {
			id, addr = entry, entry
		}
		c.Peers = append(c.Peers, core.Peer{ID: core.NodeID(id), Addr: addr})
	}
	if withID > 0 && withID < len(list) {
		return errors.New("peer_list: either all entries or none must have the form ID@HOST:PORT")
	}
	if withID > 0 || len(list) == 0 {
		return nil
	}
	if _, _, err := net.SplitHostPort(c.AdvertiseAddr); err != nil {
		c.BindPort = cmp.Or(c.BindPort, defaultPort)
	}
	own := c.bindAddrPort()
	if c.AdvertiseAddr != "" {
		own = c.advertiseAddr()
	} else if c.BindAddr == "" || net.ParseIP(c.BindAddr).IsUnspecified() {
		return errors.New(
			"peer_list: cannot tell from bind_addr which entry is this node: set advertise_addr to this node's entry")
	}
	if !slices.Contains(list, own) {
		return fmt.Errorf("peer_list does not contain this node's address %q: check peer_list and bind_port", own)
	}
	c.ID = core.NodeID(own)
	return nil
}

// readFileLimited reads a whole file, and returns an error if the file is larger than limit bytes.
func readFileLimited(path string, limit int64) ([]byte, error) {
	b, err := readFilePrefix(path, limit+1)
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, limit)
	}
	return b, err
}

// readFilePrefix reads up to n bytes from the start of a file.
func readFilePrefix(path string, n int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, n))
	return b, errors.Join(err, f.Close())
}
