package config

import (
	"cmp"
	"crypto/ed25519"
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

// NewNode is a node whose files [Program.Join] writes.
type NewNode struct {
	ID string
	// Host is HOST or HOST:PORT, where PORT is the gossip port. Without PORT a node that replaces a peer keeps the
	// ports of that peer, and any other node gets those of Like's node. Without Host it keeps the peer's host, too.
	Host string
	// Out is the directory to write. It is created if necessary and must be empty.
	Out string
}

// JoinOptions are the options of [Program.Join].
type JoinOptions struct {
	// Like is the config.json of a node of the cluster. The process must be able to read that node's files.
	Like  string
	Nodes []NewNode
	// Replace allows an id that Like has among its peers. The new node takes the place of that peer.
	Replace bool
	// ProcessorKey is the content of the file with the processor key. The default is that of Like's node.
	ProcessorKey []byte
	// Peers and PeerList, if not nil, are the nodes that the cluster admits now, and their gossip addresses. They
	// replace the lists of Like.
	Peers    []Peer
	PeerList []string
}

// JoinResult describes a new node. It has the values that the cluster needs to admit the node.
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

// Join writes the files of nodes that join an existing cluster. Each node gets a copy of Like's config with all new
// nodes among the peers, a new node key, and copies of genesis and of all shared keys. Encrypted keys stay encrypted.
// Join returns an error for a directory that is not empty. After an error it removes what it wrote.
func (p Program) Join(opts JoinOptions) ([]JoinResult, error) {
	like, err := p.Load(opts.Like)
	if err != nil {
		return nil, err
	}
	self, member := like.Self()
	if !member {
		return nil, errors.New("a replica is no member of the cluster: use the config of a processor")
	}
	if opts.Peers != nil {
		like.Peer.Peers, like.Raftify.PeerList = slices.Clone(opts.Peers), slices.Clone(opts.PeerList)
	}
	// All nodes are listed before the first config is written, because each config must have the others.
	joiners, err := like.listJoiners(opts, self.Addr)
	if err != nil {
		return nil, err
	}
	var written []JoinResult
	for _, j := range joiners {
		next, err := p.read(opts.Like)
		if err == nil {
			err = prepareOut(j.out)
		}
		if err == nil {
			err = like.writeJoiner(next, &j, opts.ProcessorKey)
			written = append(written, j.JoinResult)
		}
		if err != nil {
			return nil, errors.Join(err, RemoveFiles(written))
		}
	}
	return written, nil
}

// RemoveFiles removes the files that [Program.Join] has written, so that it can write the same directories again.
func RemoveFiles(nodes []JoinResult) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, clearOut(filepath.Dir(n.Config)))
	}
	return err
}

// joiner is a new node whose files are not written yet.
type joiner struct {
	JoinResult
	key ed25519.PrivateKey
	out string
}

// listJoiners gives each new node a key and addresses, and adds it to the peers of c. ownPeerAddr is the peer address
// of c's node.
func (c *Config) listJoiners(opts JoinOptions, ownPeerAddr string) ([]joiner, error) {
	var joiners []joiner
	for _, n := range opts.Nodes {
		host, gossip, peer := n.Host, c.Raftify.Gossip(), ownPeerAddr
		i := slices.IndexFunc(c.Peer.Peers, func(p Peer) bool { return p.ID == n.ID })
		switch {
		case slices.ContainsFunc(joiners, func(j joiner) bool { return j.ID == n.ID }):
			return nil, &settings.FieldError{Field: "id", Value: n.ID, Want: "each id once"}
		case n.ID == c.ID, i >= 0 && !opts.Replace:
			return nil, &settings.FieldError{Field: "id", Value: n.ID, Want: "an id that no node of the cluster has"}
		case i >= 0:
			gossip, peer = c.Raftify.PeerList[i], c.Peer.Peers[i].Addr
			host = cmp.Or(host, gossip)
			c.Peer.Peers = slices.Delete(c.Peer.Peers, i, i+1)
			c.Raftify.PeerList = slices.Delete(c.Raftify.PeerList, i, i+1)
		}
		j := joiner{key: NewKey(), out: n.Out}
		j.JoinResult = JoinResult{Config: filepath.Join(n.Out, "config.json"), ID: n.ID, PublicKey: publicHex(j.key)}
		var err error
		if j.Gossip, err = c.freeGossipAddr(host, gossip); err != nil {
			return nil, err
		}
		j.Peer = moveAddr(peer, gossip, j.Gossip)
		c.Peer.Peers = append(c.Peer.Peers, Peer{ID: j.ID, Addr: j.Peer, PublicKey: j.PublicKey})
		c.Raftify.PeerList = append(c.Raftify.PeerList, j.Gossip)
		joiners = append(joiners, j)
	}
	return joiners, nil
}

// freeGossipAddr returns the gossip address for a [NewNode.Host], or an error if a peer of c has that address. The
// default port is that of model.
func (c *Config) freeGossipAddr(given, model string) (string, error) {
	host, port, err := net.SplitHostPort(given)
	if err != nil {
		host, port = given, strconv.Itoa(portOf(model))
	}
	if err := checkHost("host", host); err != nil {
		return "", err
	}
	addr := net.JoinHostPort(host, port)
	if err := checkAddr(addr, true); err != nil {
		return "", &settings.FieldError{Field: "host", Value: given, Want: err.Error()}
	}
	for i, taken := range c.Raftify.PeerList {
		if canonicalAddr(taken) == canonicalAddr(addr) {
			return "", fmt.Errorf("%s has the address %s: remove that node first, or name another host, or the first "+
				"of other ports as HOST:PORT", c.Peer.Peers[i].ID, addr)
		}
	}
	return addr, nil
}

// moveAddr returns another address of a node whose gossip address changes from one address to another. The port keeps
// its distance from the gossip port, so that the nodes of one machine do not collide.
func moveAddr(addr, from, to string) string {
	host, _, _ := net.SplitHostPort(to)
	return net.JoinHostPort(host, strconv.Itoa(portOf(addr)+portOf(to)-portOf(from)))
}

// portOf returns the port of a valid address.
func portOf(addr string) int {
	_, text, _ := net.SplitHostPort(addr)
	port, _ := strconv.Atoi(text)
	return port
}

// writeJoiner writes the files of j, and sets j.Needs. next is c without the environment, which belongs to this machine
// or to this command.
func (c *Config) writeJoiner(next *Config, j *joiner, processorKey []byte) error {
	next.ID = j.ID
	next.Raftify.ID = j.ID
	next.Raftify.BindAddr, _, _ = net.SplitHostPort(j.Gossip)
	next.Raftify.BindPort = portOf(j.Gossip)
	next.Raftify.AdvertiseAddr = ""
	next.Raftify.PeerList = c.Raftify.PeerList
	next.Peer.Peers = c.Peer.Peers
	next.Peer.Advertise = ""
	next.Peer.Listen = j.Peer
	next.API.Listen = moveAddr(c.API.Listen, c.Raftify.Gossip(), j.Gossip)
	if c.Sync.Listen != "" {
		next.Sync.Listen = moveAddr(c.Sync.Listen, c.Raftify.Gossip(), j.Gossip)
	}
	n := len(next.Peer.Peers)
	next.Raftify.MaxNodes, next.Raftify.Expect = max(c.Raftify.MaxNodes, n), min(max(c.Raftify.Expect, n/2+1), n)
	next.GenesisFile = genesisName
	next.Keys.Node = "keys/node.json"
	next.Keys.Processor = "keys/processor.json"
	keys := filepath.Join(j.out, "keys")
	if err := os.Mkdir(keys, 0o700); err != nil {
		return err
	}
	copies := map[string]string{c.Paths().ProcessorKey: filepath.Join(keys, "processor.json")}
	if path, ok := strings.CutPrefix(c.Raftify.Encrypt, filePrefix); ok {
		next.Raftify.Encrypt = filePrefix + "keys/gossip.key"
		copies[c.Resolve(path)] = filepath.Join(keys, "gossip.key")
	}
	next.Keys.Bridge = c.Keys.Bridge
	next.Keys.App = c.Keys.App
	next.Keys.Token = c.Keys.Token
	for name, path := range map[string]*string{
		bridgeKeyFile: &next.Keys.Bridge, "keys/app.json": &next.Keys.App, "keys/token": &next.Keys.Token,
	} {
		if _, err := os.Stat(c.Resolve(*path)); err == nil && *path != "" {
			copies[c.Resolve(*path)] = filepath.Join(j.out, name)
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
		return err
	}
	var errs []error
	for from, to := range copies {
		data, err := c.readSecret(from)
		if from == c.Paths().ProcessorKey && processorKey != nil {
			data = processorKey
		}
		if err == nil {
			err = writeNew(to, data, 0o600)
		}
		errs = append(errs, err)
	}
	for from, name := range public {
		data, err := readBounded(from, maxGenesisBytes)
		if err == nil {
			err = writeNew(filepath.Join(j.out, name), data, 0o644)
		}
		errs = append(errs, err)
	}
	own, err := c.ProtectLike(c.Paths().NodeKey, EncodeKey(j.key))
	errs = append(errs, err, writeNew(filepath.Join(keys, "node.json"), own, 0o600),
		writeNew(j.Config, text, next.fileMode()))
	j.Needs = next.needs()
	return errors.Join(errs...)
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
