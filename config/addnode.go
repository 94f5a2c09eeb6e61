package config

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/settings"
)

// JoinOptions are the options of [Program.Join].
type JoinOptions struct {
	// Like is the config.json of a node of the cluster. The process must be able to read that node's files.
	Like string
	// ID and Host are those of the new node. Its ports are those of Like's node.
	ID, Host string
	// Out is the directory to write. It is created if necessary and must be empty.
	Out string
	// Replace allows an id that Like has among its peers. The new node takes the place of that peer.
	Replace bool
	// ReuseAddress allows an address that another peer has. The new config lacks that peer.
	ReuseAddress bool
	// ProcessorKey is the content of the file with the processor key. The default is that of Like's node.
	ProcessorKey []byte
	// Peers and PeerList, if not nil, are the nodes that the cluster admits now, and their gossip addresses. They
	// replace the lists of Like.
	Peers    []Peer
	PeerList []string
}

// JoinResult has the values for `member add`.
type JoinResult struct {
	Config    string `json:"config"`
	ID        string `json:"id"`
	PublicKey string `json:"public_key"`
	Gossip    string `json:"gossip_addr"`
	Peer      string `json:"peer_addr"`
	// Needs has the files and the passphrase that the config names, and that are not in the new directory. It also
	// names a config that only its owner may read.
	Needs []string `json:"needs,omitempty"`
}

// Join writes the files of a node that joins an existing cluster: a copy of Like's config with the new node among the
// peers, a new node key, and copies of genesis and of all shared keys. Encrypted keys stay encrypted. Join
// returns an error for a directory that is not empty. After an error it removes what it wrote.
func (p Program) Join(opts JoinOptions) (*JoinResult, error) {
	like, err := p.Load(opts.Like)
	if err != nil {
		return nil, err
	}
	file, err := p.read(opts.Like)
	if err != nil {
		return nil, err
	}
	self, _ := like.Self()
	gossip := like.Raftify.Gossip()
	if opts.Peers != nil {
		like.Peer.Peers, like.Raftify.PeerList = slices.Clone(opts.Peers), slices.Clone(opts.PeerList)
	}
	if i := slices.IndexFunc(like.Peer.Peers, func(p Peer) bool { return p.ID == opts.ID }); i >= 0 && opts.Replace &&
		opts.ID != like.ID {
		like.dropPeer(i)
	} else if i >= 0 || opts.ID == like.ID {
		return nil, &settings.FieldError{
			Field: "id", Value: opts.ID, Want: "an id that no peer of " + opts.Like + " has",
		}
	}
	if err := checkHost("host", opts.Host); err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(gossip) // Load has checked it
	if i := slices.Index(like.Raftify.PeerList, net.JoinHostPort(opts.Host, port)); i >= 0 && opts.ReuseAddress &&
		like.Peer.Peers[i].ID != like.ID {
		like.dropPeer(i)
	}
	if err := prepareOut(opts.Out); err != nil {
		return nil, err
	}
	res, err := like.join(file, opts, self.Addr, gossip)
	if err != nil {
		return nil, errors.Join(err, clearOut(opts.Out))
	}
	return res, nil
}

func (c *Config) dropPeer(i int) {
	c.Peer.Peers = slices.Delete(c.Peer.Peers, i, i+1)
	c.Raftify.PeerList = slices.Delete(c.Raftify.PeerList, i, i+1)
}

// join writes the files. next is c without the environment, which belongs to this machine or to this command. The new
// node gets the ports of peerAddr and gossipAddr.
func (c *Config) join(next *Config, opts JoinOptions, peerAddr, gossipAddr string) (*JoinResult, error) {
	_, peerPort, errPeer := net.SplitHostPort(peerAddr)
	_, apiPort, errAPI := net.SplitHostPort(c.API.Listen)
	_, gossipPort, errGossip := net.SplitHostPort(gossipAddr)
	if err := errors.Join(errPeer, errAPI, errGossip); err != nil {
		return nil, err
	}
	key := NewKey()
	res := &JoinResult{
		Config: filepath.Join(opts.Out, "config.json"), ID: opts.ID, PublicKey: publicHex(key),
		Gossip: net.JoinHostPort(opts.Host, gossipPort), Peer: net.JoinHostPort(opts.Host, peerPort),
	}
	next.ID = opts.ID
	next.Raftify.ID = opts.ID
	next.Raftify.BindAddr = opts.Host
	next.Raftify.AdvertiseAddr = ""
	next.Peer.Advertise = ""
	var err error
	if next.Raftify.BindPort, err = strconv.Atoi(gossipPort); err != nil {
		return nil, fmt.Errorf("gossip port: %w", err)
	}
	next.Raftify.PeerList = append(slices.Clone(c.Raftify.PeerList), res.Gossip)
	next.Peer.Peers = append(slices.Clone(c.Peer.Peers), Peer{ID: opts.ID, Addr: res.Peer, PublicKey: res.PublicKey})
	n := len(next.Peer.Peers)
	next.Raftify.MaxNodes, next.Raftify.Expect = max(c.Raftify.MaxNodes, n), min(max(c.Raftify.Expect, n/2+1), n)
	next.Peer.Listen, next.API.Listen = res.Peer, net.JoinHostPort(opts.Host, apiPort)
	next.GenesisFile = genesisName
	next.Keys.Node = "keys/node.json"
	next.Keys.Processor = "keys/processor.json"
	keys := filepath.Join(opts.Out, "keys")
	if err := os.Mkdir(keys, 0o700); err != nil {
		return nil, err
	}
	copies := map[string]string{c.Paths().ProcessorKey: filepath.Join(keys, "processor.json")}
	if path, ok := strings.CutPrefix(c.Raftify.Encrypt, filePrefix); ok {
		next.Raftify.Encrypt = filePrefix + "keys/gossip.key"
		copies[c.Resolve(path)] = filepath.Join(keys, "gossip.key")
	}
	if _, port, err := net.SplitHostPort(c.Sync.Listen); err == nil {
		next.Sync.Listen = net.JoinHostPort(opts.Host, port)
	}
	next.Keys.Bridge = c.Keys.Bridge
	next.Keys.App = c.Keys.App
	next.Keys.Token = c.Keys.Token
	for name, path := range map[string]*string{
		bridgeKeyFile: &next.Keys.Bridge, "keys/app.json": &next.Keys.App, "keys/token": &next.Keys.Token,
	} {
		if _, err := os.Stat(c.Resolve(*path)); err == nil && *path != "" {
			copies[c.Resolve(*path)] = filepath.Join(opts.Out, name)
			*path = name
		}
	}
	public := map[string]string{c.Paths().Genesis: genesisName}
	if c.API.Auth != "" {
		next.API.Auth = "tokens"
		public[c.Resolve(c.API.Auth)] = next.API.Auth
	}
	text := next.Encode()
	if _, err := (Program{}).Parse(text, "", nil); err != nil {
		return nil, err
	}
	var errs []error
	for from, to := range copies {
		data, err := c.readSecret(from)
		if from == c.Paths().ProcessorKey && opts.ProcessorKey != nil {
			data = opts.ProcessorKey
		}
		if err == nil {
			err = writeNew(to, data, 0o600)
		}
		errs = append(errs, err)
	}
	for from, name := range public {
		data, err := readBounded(from, maxGenesisBytes)
		if err == nil {
			err = writeNew(filepath.Join(opts.Out, name), data, 0o644)
		}
		errs = append(errs, err)
	}
	own, err := c.ProtectLike(c.Paths().NodeKey, EncodeKey(key))
	errs = append(errs, err, writeNew(filepath.Join(keys, "node.json"), own, 0o600),
		writeNew(res.Config, text, next.fileMode()))
	res.Needs = next.needs()
	return res, errors.Join(errs...)
}

// needs returns the settings for which a new machine needs more than its directory.
func (c *Config) needs() (needs []string) {
	values := c.Values()
	for _, key := range []string{"keys.passphrase", "api.tls_cert", "api.tls_key", "object_store.secret_key"} {
		if values[key] != `""` {
			needs = append(needs, key+" "+values[key])
		}
	}
	if c.secret() {
		needs = append(needs, accessHint(c.program))
	}
	return needs
}

// replicaConfig returns the config of a node that is no processor. Its ports begin at basePort on this machine.
func replicaConfig(id string, processors []*Config, basePort int, roles ...string) *Config {
	cfg := DefaultConfig()
	cfg.ID, cfg.Roles = id, roles
	cfg.API.Listen = net.JoinHostPort("127.0.0.1", strconv.Itoa(basePort+portAPI))
	for _, p := range processors {
		cfg.Upstream = append(cfg.Upstream, "http://"+p.API.Listen)
		cfg.Sync.Sources = append(cfg.Sync.Sources, "http://"+p.Sync.Listen)
	}
	return &cfg
}

// writeReplica writes the directory of a node that is no processor into out, but no keys, and returns the path of its
// config.
func writeReplica(out string, cfg *Config) (string, error) {
	if err := cfg.Validate(); err != nil {
		return "", err
	}
	dir := filepath.Join(out, cfg.ID)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	path := filepath.Join(dir, "config.json")
	return path, writeNew(path, cfg.Encode(), 0o644)
}

// writeSubmitters writes the keys of the submitters, so that their operators can send gas to them.
func (l *layout) writeSubmitters() error {
	for i := range l.Submitters {
		key, err := ethsig.GenerateKey()
		if err != nil {
			return err
		}
		if err := writeRoleKey(l.Out, numbered(RoleSubmitter, i), RoleSubmitter, key); err != nil {
			return err
		}
	}
	return nil
}

// writeRoleKey writes out/ID/keys/ROLE.json.
func writeRoleKey(out, id, role string, key *ethsig.PrivateKey) error {
	keys := filepath.Join(out, id, "keys")
	return errors.Join(
		os.MkdirAll(filepath.Dir(keys), 0o755), os.MkdirAll(keys, 0o700),
		writeNew(filepath.Join(keys, role+".json"), EncodeWalletKey(key), 0o600),
	)
}
