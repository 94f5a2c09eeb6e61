package config

import (
	"cmp"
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
	// For a machine behind NAT, "=LOCAL" follows: the address on which the node listens.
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
	// Notes name the settings that the operator has to check before the node starts.
	Notes []string `json:"notes,omitempty"`
}

// Join writes the files of nodes that join an existing cluster. Each node gets Like's config with all new nodes among
// the peers, a new node key, and copies of genesis and of all shared keys. Encrypted keys stay encrypted. A new machine
// does not get the settings that describe Like's machine: data_dir, meta_dir, lead and further roles.
// Join returns an error for a directory that is not empty. After an error it removes what it wrote.
func (p Program) Join(opts JoinOptions) ([]JoinResult, error) {
	like, err := p.Load(opts.Like)
	if err != nil {
		return nil, err
	}
	if _, member := like.Self(); !member {
		return nil, errors.New("a replica is no member of the cluster: use the config of a processor")
	}
	if opts.Peers != nil {
		like.Peer.Peers, like.Raftify.PeerList = slices.Clone(opts.Peers), slices.Clone(opts.PeerList)
	}
	// All nodes are listed before the first config is written, because each config must have the others.
	machines, err := like.listJoiners(opts)
	if err != nil {
		return nil, err
	}
	t, err := p.joinTemplate(like, opts)
	if err != nil {
		return nil, err
	}
	var written []JoinResult
	for i, n := range opts.Nodes {
		if err := prepareOut(n.Out); err != nil {
			return nil, errors.Join(err, RemoveFiles(written))
		}
		res, err := t.writeJoiner(n, machines[i])
		if written = append(written, res); err != nil {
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

// listJoiners gives each new node a key and addresses, and adds it to the peers of c.
func (c *Config) listJoiners(opts JoinOptions) ([]machine, error) {
	var machines []machine
	for _, n := range opts.Nodes {
		host, local, err := cutLocal("host", n.Host)
		if err != nil {
			return nil, err
		}
		gossipPort, peerPort := c.Raftify.BindPort, portOf(c.Peer.Listen)
		i := slices.IndexFunc(c.Peer.Peers, func(p Peer) bool { return p.ID == n.ID })
		switch {
		case slices.ContainsFunc(machines, func(m machine) bool { return m.id == n.ID }):
			return nil, &settings.FieldError{Field: "id", Value: n.ID, Want: "each id once"}
		case n.ID == c.ID, i >= 0 && !opts.Replace:
			return nil, &settings.FieldError{Field: "id", Value: n.ID, Want: "an id that no node of the cluster has"}
		case i >= 0:
			gossipPort, peerPort = portOf(c.Raftify.PeerList[i]), portOf(c.Peer.Peers[i].Addr)
			host = cmp.Or(host, c.Raftify.PeerList[i])
			c.Peer.Peers = slices.Delete(c.Peer.Peers, i, i+1)
			c.Raftify.PeerList = slices.Delete(c.Raftify.PeerList, i, i+1)
		}
		m := machine{id: n.ID, key: NewKey(), local: local}
		if m.gossip, err = c.freeGossipAddr(host, gossipPort); err != nil {
			return nil, err
		}
		m.peer = joinAddr(hostOf(m.gossip), peerPort+portOf(m.gossip)-gossipPort)
		c.Peer.Peers = append(c.Peer.Peers, m.entry())
		c.Raftify.PeerList = append(c.Raftify.PeerList, m.gossip)
		machines = append(machines, m)
	}
	return machines, nil
}

// freeGossipAddr returns the gossip address for a [NewNode.Host], or an error if a peer of c has that address.
func (c *Config) freeGossipAddr(given string, defaultPort int) (string, error) {
	host, port, err := net.SplitHostPort(given)
	if err != nil {
		host, port = given, strconv.Itoa(defaultPort)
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

// joinTemplate returns the template for new members. Its config is the file of like without the environment, which
// belongs to this machine or to this command. Only the listeners and the files are those with which like's node runs,
// because a new node must not be more open than that one.
func (p Program) joinTemplate(like *Config, opts JoinOptions) (*template, error) {
	c, err := p.read(opts.Like)
	if err != nil {
		return nil, err
	}
	c.API.Listen = like.API.Listen
	c.Sync.Listen = like.Sync.Listen
	c.Raftify.BindAddr = like.Raftify.BindAddr
	c.Raftify.BindPort = like.Raftify.BindPort
	c.Raftify.AdvertiseAddr = like.Raftify.AdvertiseAddr
	for i, f := range like.optionalFiles() {
		if f.path() != "" {
			*c.optionalFiles()[i].setting = *f.setting
		}
	}
	n := len(like.Peer.Peers)
	c.Peer.Peers = like.Peer.Peers
	c.Raftify.PeerList = like.Raftify.PeerList
	c.Raftify.MaxNodes = max(like.Raftify.MaxNodes, n)
	c.Raftify.Expect = min(max(like.Raftify.Expect, n/2+1), n)

	shared := *like
	shared.API.TLSCert = "" // it has the names of like's machine
	shared.API.TLSKey = ""
	t := &template{config: c}
	if t.files, err = shared.readOptionalFiles(like.readSecret); err != nil {
		return nil, err
	}
	paths := like.Paths()
	if t.files[genesisName], err = readBounded(paths.Genesis, maxGenesisBytes); err != nil {
		return nil, err
	}
	if t.files[processorKeyFile] = opts.ProcessorKey; opts.ProcessorKey == nil {
		if t.files[processorKeyFile], err = like.readSecret(paths.ProcessorKey); err != nil {
			return nil, err
		}
	}
	if path, ok := strings.CutPrefix(like.Raftify.Encrypt, filePrefix); ok {
		if t.files[gossipKeyFile], err = like.readSecret(like.Resolve(path)); err != nil {
			return nil, err
		}
	}
	ownKey, err := like.readSecret(paths.NodeKey)
	if err == nil && Encrypted(ownKey) {
		t.passphrase, err = like.passphrase()
	}
	return t, err
}

// writeJoiner writes the files of a new member. The result names its config after an error, too.
func (t template) writeJoiner(n NewNode, m machine) (JoinResult, error) {
	res := JoinResult{
		Config: filepath.Join(n.Out, configName), ID: m.id, PublicKey: publicHex(m.key), Gossip: m.gossip, Peer: m.peer,
	}
	like := *t.config
	t.config = &like
	if n.Host != "" {
		res.Notes = like.dropMachineSettings()
	} else {
		// The member keeps its data directory, and only its own machine knows where that is.
		res.Notes = []string{fmt.Sprintf("the new config has the settings of %s, with the data_dir %s: if the old "+
			"config of %s differs, as in data_dir, lead or listeners, set that again before the restart",
			like.ID, like.DataDir, m.id)}
	}
	c, notes, err := t.writeNode(n.Out, m)
	if err != nil {
		return res, err
	}
	res.Notes = append(res.Notes, notes...)
	res.Needs = c.needs()
	return res, nil
}

// needs returns the settings for which a new machine needs more than its directory.
func (c *Config) needs() (needs []string) {
	values := c.Values()
	for _, key := range []string{"keys.passphrase", "api.tls_cert", "api.tls_key"} {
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
