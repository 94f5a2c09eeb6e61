package main

import (
	"cmp"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"reflect"
	"strings"
	"time"

	"github.com/cometbft/cometbft/crypto"
	_ "github.com/cometbft/cometbft/crypto/encoding" // registers the types of keys for cmtjson
	cmtjson "github.com/cometbft/cometbft/libs/json"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/duration"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// config is the configuration file of one machine. Relative paths are resolved against the file's directory.
type config struct {
	// ID is this machine's ID in Peers.
	ID string `json:"id"`
	// Peers lists all machines, including this machine. It is optional in a single-machine cluster.
	Peers []settings.Peer `json:"peers,omitempty"`
	// Listen is the host:port on which the signer accepts connections from the other machines. It defaults to this
	// machine's address in Peers.
	Listen   string         `json:"listen,omitempty"`
	Election electionConfig `json:"election,omitzero"`
	// NodeKey is the path of the key that identifies this machine, a hex-encoded Ed25519 seed. It is optional in a
	// single-machine cluster.
	NodeKey string `json:"node_key"`
	DataDir string `json:"data_dir"`
	// Metrics is the host:port on which /metrics is served for Prometheus. If it is empty, metrics are not served.
	Metrics string        `json:"metrics"`
	Chains  []chainConfig `json:"chains"`

	path     string
	text     []byte // raw contents of the config file
	raftify  driver.Config
	nodeKey  ed25519.PrivateKey
	peerKeys map[core.NodeID]ed25519.PublicKey
}

// electionConfig is baton's election section. Its JSON encoding omits the keys that have their default values.
type electionConfig settings.Election

func defaultElection() electionConfig { return electionConfig(settings.DefaultElection()) }

// IsZero reports whether the whole section can be omitted.
func (e electionConfig) IsZero() bool { return e == defaultElection() }

// MarshalJSON implements [json.Marshaler].
func (e electionConfig) MarshalJSON() ([]byte, error) {
	changed := map[string]any{}
	defaults := reflect.ValueOf(defaultElection())
	for field, value := range reflect.ValueOf(e).Fields() {
		if !value.Equal(defaults.FieldByIndex(field.Index)) {
			changed[strictjson.KeyOf(field)] = value.Interface()
		}
	}
	return json.Marshal(changed)
}

type chainConfig struct {
	ID string `json:"chain_id"`
	// Node is the address at which a CometBFT node listens for this signer. See parseNodeAddress for the format.
	Node string `json:"node"`
	// Sentries are the addresses of additional nodes to sign for. A node accepts only one signer, so no other machine
	// may list the same nodes.
	Sentries []string `json:"sentries,omitempty"`
	// RPC lists the CometBFT RPC endpoints, such as http://127.0.0.1:26657, that the signer watches for votes by
	// another signer. The import command trusts the first entry.
	RPC []string `json:"rpc,omitempty"`
	// Key is the path of the validator's priv_validator_key.json. All machines use the same key.
	Key string `json:"key"`
	// MaxSilence is how long the validator may go without signing before the status reports a problem, such as "2m".
	// The default is 30 seconds.
	MaxSilence string `json:"max_silence,omitempty"`

	nodes      []nodeAddress
	rpcs       []rpcClient
	key        crypto.PrivKey
	maxSilence time.Duration
}

const (
	defaultMaxSilence = 30 * time.Second
	// soloAddr is the address of a single machine whose config lists no peers.
	soloAddr = "127.0.0.1:7000"
)

func loadConfig(path string) (*config, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	return parseConfig(data, path)
}

// parseConfig parses and validates data, the contents of the config file at path.
func parseConfig(data []byte, path string) (*config, error) {
	c, err := decodeConfig(data)
	if err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	c.path = path
	if err := c.complete(filepath.Dir(path)); err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	return c, nil
}

// decodeConfig decodes the contents of a config file, without validating its values or resolving its paths.
func decodeConfig(data []byte) (*config, error) {
	c := &config{text: data, Election: defaultElection()}
	return c, strictjson.Decode(data, c)
}

// encode returns the contents of a config file for c.
func (c *config) encode() ([]byte, error) {
	text, err := json.MarshalIndent(c, "", "  ")
	return append(text, '\n'), err
}

// complete validates the config, resolves its paths against dir and loads the keys. It reports all errors at once.
func (c *config) complete(dir string) error {
	var errs []error
	add := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if err := c.completeCluster(); err != nil {
		errs = append(errs, err)
	} else if len(c.Peers) > 1 || c.NodeKey != "" {
		errs = append(errs, c.loadNodeKey(dir))
	}
	if c.DataDir == "" {
		add("data_dir is missing")
	}
	c.DataDir = resolvePath(dir, c.DataDir)
	if c.Metrics != "" {
		if _, _, err := net.SplitHostPort(c.Metrics); err != nil {
			add("invalid metrics address %q: must be host:port", c.Metrics)
		}
	}
	if len(c.Chains) == 0 || len(c.Chains) > signstate.MaxChains {
		add("chains has %d entries: must have 1 to %d", len(c.Chains), signstate.MaxChains)
	}
	ids, endpoints := map[string]bool{}, map[string]bool{}
	for i := range c.Chains {
		ch := &c.Chains[i]
		for _, err := range ch.complete(dir) {
			add("chains[%d]: %w", i, err)
		}
		if ids[ch.ID] {
			add("chains[%d]: duplicate chain_id", i)
		}
		ids[ch.ID] = true
		for _, n := range ch.nodes {
			endpoint := strings.Replace(n.endpoint, "localhost:", "127.0.0.1:", 1)
			if endpoints[endpoint] {
				add("chains[%d]: node address %s is listed twice; each address can serve only one chain ID", i,
					n.endpoint)
			}
			endpoints[endpoint] = true
			if n.scheme == schemeNoise && c.NodeKey == "" {
				add("chains[%d]: a noise:// address requires node_key to be set", i)
			}
		}
	}
	return errors.Join(errs...)
}

// completeCluster validates the keys that the signer shares with baton, and derives the driver's settings from them.
func (c *config) completeCluster() error {
	election := settings.Election(c.Election)
	var problems settings.Problems
	problems.CheckID("id", c.ID)
	if len(c.Peers) > 0 {
		settings.CheckPeers(&problems, c.ID, c.Peers)
	}
	settings.CheckListen(&problems, c.Listen)
	election.Check(&problems, max(len(c.Peers), 1))
	if err := errors.Join(problems...); err != nil {
		return err
	}

	var peers []core.Peer
	addr := soloAddr
	c.peerKeys = map[core.NodeID]ed25519.PublicKey{}
	for _, p := range c.Peers {
		id := core.NodeID(p.ID)
		peers = append(peers, core.Peer{ID: id, Addr: p.Addr})
		c.peerKeys[id], _ = hex.DecodeString(p.PublicKey) // validated above
		if p.ID == c.ID {
			addr = p.Addr
		}
	}
	if len(peers) == 0 {
		peers = []core.Peer{{ID: core.NodeID(c.ID), Addr: addr}}
	}
	c.raftify = election.DriverConfig(c.ID, cmp.Or(c.Listen, addr), peers)
	c.raftify.ListedOnly = true
	// The signer never calls [driver.Node.Suspect], so baton's short lease would not speed up a failover.
	c.raftify.Timing.Lease = c.raftify.Timing.MinElection
	return nil
}

// complete validates one chain's config, parses its addresses and loads its validator key.
func (c *chainConfig) complete(dir string) (errs []error) {
	add := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.ID == "" || len(c.ID) > signstate.MaxChainID {
		add("chain_id %q must be 1 to %d bytes long", c.ID, signstate.MaxChainID)
	}
	for _, text := range append([]string{c.Node}, c.Sentries...) {
		if n, err := parseNodeAddress(text); err != nil {
			add("node %q: %w", text, err)
		} else {
			c.nodes = append(c.nodes, n)
		}
	}
	for i, text := range c.RPC {
		if r, err := parseRPCURL(text); err != nil {
			add("rpc[%d]: %w", i, err)
		} else {
			c.rpcs = append(c.rpcs, r)
		}
	}
	var err error
	c.maxSilence, err = duration.Parse(cmp.Or(c.MaxSilence, defaultMaxSilence.String()))
	if err != nil || c.maxSilence <= 0 {
		add(`invalid max_silence %q: must be a positive duration, such as "2m"`, c.MaxSilence)
	}
	c.Key = resolvePath(dir, c.Key)
	if c.key, err = loadKey(c.Key); err != nil {
		add("key: %w", err)
	}
	return errs
}

// files returns the paths of the config file and of the key files that it refers to.
func (c *config) files() []string {
	paths := []string{c.path}
	if c.NodeKey != "" {
		paths = append(paths, resolvePath(filepath.Dir(c.path), c.NodeKey))
	}
	for i := range c.Chains {
		paths = append(paths, c.Chains[i].Key)
	}
	return paths
}

// loadNodeKey loads the key with which this machine authenticates itself (R3). Its errors never contain private key
// material.
func (c *config) loadNodeKey(dir string) error {
	if c.NodeKey == "" {
		return errors.New("node_key is missing: use `baton-validator init` to generate keys and configs")
	}
	text, err := textfile.Read(resolvePath(dir, c.NodeKey))
	if err != nil {
		return fmt.Errorf("node_key: %w", err)
	}
	seed, err := hex.DecodeString(strings.TrimSpace(string(text)))
	if err != nil || len(seed) != ed25519.SeedSize {
		return fmt.Errorf("node_key: %s must contain 64 hex digits", c.NodeKey)
	}
	c.nodeKey = ed25519.NewKeyFromSeed(seed)
	public := c.nodeKey.Public().(ed25519.PublicKey)
	if len(c.Peers) == 0 {
		c.peerKeys[c.raftify.ID] = public
	} else if !c.peerKey(c.raftify.ID).Equal(public) {
		return fmt.Errorf("node_key has the public key %x, which does not match the entry for %q in peers", public,
			c.ID)
	}
	return nil
}

func (c *config) peerKey(id core.NodeID) ed25519.PublicKey { return c.peerKeys[id] }

func resolvePath(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// selectChain returns the config of the chain with the given ID. id may be empty if only one chain is configured.
func (c *config) selectChain(id string) (chainConfig, error) {
	if id == "" && len(c.Chains) > 1 {
		return chainConfig{}, errors.New("the config contains several chains: select a chain with --chain-id")
	}
	for _, o := range c.Chains {
		if id == "" || o.ID == id {
			return o, nil
		}
	}
	return chainConfig{}, fmt.Errorf("chain %q is not in the config", id)
}

// keyFile is the format of CometBFT's priv_validator_key.json.
type keyFile struct {
	Address crypto.Address `json:"address"`
	PubKey  crypto.PubKey  `json:"pub_key"`
	PrivKey crypto.PrivKey `json:"priv_key"`
}

func encodeKey(key crypto.PrivKey) ([]byte, error) {
	return cmtjson.MarshalIndent(keyFile{key.PubKey().Address(), key.PubKey(), key}, "", "  ")
}

// loadKey reads a priv_validator_key.json. Its errors never contain the key.
func loadKey(path string) (crypto.PrivKey, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	var file keyFile
	if cmtjson.Unmarshal(data, &file) != nil || file.PrivKey == nil || file.PubKey == nil {
		return nil, fmt.Errorf("%s is not a valid priv_validator_key.json", path)
	}
	if !file.PrivKey.PubKey().Equals(file.PubKey) {
		return nil, fmt.Errorf("%s: pub_key does not match priv_key", path)
	}
	// Every machine signs the same bytes and must produce an identical signature, so reject key types whose signatures
	// are not deterministic.
	one, err := file.PrivKey.Sign([]byte("test"))
	two, again := file.PrivKey.Sign([]byte("test"))
	if err := errors.Join(err, again); err != nil {
		return nil, fmt.Errorf("%s: failed to create a test signature: %w", path, err)
	}
	if string(one) != string(two) {
		return nil, fmt.Errorf("%s: key type %s is not supported because its signatures are not deterministic", path,
			file.PrivKey.Type())
	}
	return file.PrivKey, nil
}
