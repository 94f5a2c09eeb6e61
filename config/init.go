package config

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

// ErrNotEmpty is returned by Init and Join for a folder that is not empty.
var ErrNotEmpty = errors.New("folder is not empty")

// portsPerNode is the distance between the ports of two nodes on one address.
const portsPerNode = 10

const genesisName = "genesis.json"

// InitOptions are the options of [Program.Init].
type InitOptions struct {
	// Out is the folder to write. It is created if necessary and must be empty.
	Out string
	// Nodes is the number of nodes. The default is the number of Hosts, or 3 without Hosts.
	Nodes int
	// ChainID is the chain id. The default is the name of the program and 8 random hex digits.
	ChainID string
	// ChainVersion is the code version that executes block 1. The default is the version of the built-in ledger.
	ChainVersion string
	// Hosts has one address or host name for each node. By default all nodes are on 127.0.0.1.
	Hosts []string
	// Systemd writes the folders for the systemd units of the package. nodeI is the content of [Program.ConfigDir] on
	// its host, or of its folder nodeI without Hosts. It has its own genesis.json, and all data is under
	// [Program.StateDir].
	Systemd bool
	// BasePort is the first port. The default is 7000.
	BasePort int
	// Fund has the initial balances in decimal, by public key in hex and asset.
	Fund map[string]map[string]string
	// App is the section of the application in genesis.json, a JSON object. Nil means none.
	App json.RawMessage
	// Check, if not nil, checks the genesis before it is written, for example that the application accepts it.
	Check func(g *chain.Genesis) error
	// Listeners and Approvers are the sizes of the K-of-N key sets in Out/listeners and Out/approvers.
	// [Program.AddBridge] replaces these keys by keys that the contract of a bridge can verify.
	Listeners, Approvers KofN
	// Root is the size of the set of root keys in Out/roots. The default is 1/1. RootKeys are public keys that were
	// made elsewhere. They take the place of generated ones, and Root.N must be their number.
	Root     KofN
	RootKeys []chain.PublicKey
	// Submitters is the number of keys that pay for transactions of a bridge. Each has a folder of its own:
	// Out/submitter1/keys and so on.
	Submitters int
	// Replicas is the number of replicas, in the folders replicaI.
	Replicas int
	// Now is the creation time of the chain. The default is the current time.
	Now time.Time
	// Rand is the source of the keys. The default is the system's secure source. Only tests set it.
	Rand io.Reader
}

// KofN is a quorum of K out of N keys.
type KofN struct{ K, N int }

// ParseKofN parses K/N, with 1 <= K <= N <= 64.
func ParseKofN(text string) (KofN, error) {
	left, right, _ := strings.Cut(text, "/")
	k, errK := strconv.Atoi(left)
	n, errN := strconv.Atoi(right)
	if errK != nil || errN != nil || k < 1 || k > n || n > maxNodes {
		return KofN{}, fmt.Errorf("%q is not a quorum such as 2/3: want K/N with 1 <= K <= N <= %d", text, maxNodes)
	}
	return KofN{K: k, N: n}, nil
}

// InitResult lists what Init wrote.
type InitResult struct {
	Dir     string   `json:"dir"`
	ChainID string   `json:"chain_id"`
	Configs []string `json:"configs"`  // path of each node's config.json, those of replicas last
	APIURLs []string `json:"api_urls"` // URL of each node's API, in the same order
	// Roots is the folder with the root keys, "" if they were made elsewhere.
	Roots string `json:"roots,omitempty"`
}

// Init writes a new cluster: genesis.json, and nodeI/config.json and nodeI/keys for each node I. The files pass
// [Program.Open]. Key files have mode 0600, in folders of mode 0700. Init returns an error for a folder that is not
// empty. After an error it removes what it wrote.
func (p Program) Init(opts InitOptions) (*InitResult, error) {
	opts, err := opts.complete(p)
	if err != nil {
		return nil, err
	}
	if err := prepareOut(opts.Out); err != nil {
		return nil, err
	}
	res, err := (&layout{InitOptions: opts, program: p}).write()
	if err != nil {
		return nil, errors.Join(err, clearOut(opts.Out))
	}
	return res, nil
}

// complete sets the defaults and validates the options.
func (o InitOptions) complete(program Program) (InitOptions, error) {
	if o.Nodes == 0 {
		o.Nodes = max(len(o.Hosts), 0)
		if o.Nodes == 0 {
			o.Nodes = 3
		}
	}
	if o.Root == (KofN{}) {
		o.Root = KofN{K: 1, N: max(len(o.RootKeys), 1)}
	}
	if o.BasePort == 0 {
		o.BasePort = 7000
	}
	if o.Now.IsZero() {
		o.Now = time.Now()
	}
	if o.Rand == nil {
		o.Rand = rand.Reader
	}
	if o.ChainVersion == "" {
		o.ChainVersion = chain.LedgerVersion
	}
	if o.ChainID == "" {
		var suffix [4]byte
		if _, err := io.ReadFull(o.Rand, suffix[:]); err != nil {
			return o, fmt.Errorf("generate a chain id: %w", err)
		}
		o.ChainID = string(program) + "-" + hex.EncodeToString(suffix[:])
	}
	var p settings.Problems
	p.NotEmpty("out", o.Out, "a folder to write into")
	p.InRange("nodes", o.Nodes, 1, maxNodes)
	p.ID("chain-id", o.ChainID)
	if len(o.Hosts) > 0 && len(o.Hosts) != o.Nodes {
		p.Add("hosts", strings.Join(o.Hosts, ","), "one host for each of the %d nodes", o.Nodes)
	}
	seen := map[string]bool{}
	for _, host := range o.Hosts {
		if !settings.ValidHost(host) || isWildcard(host) {
			p.Add("hosts", host, "an IP address or host name that the other nodes can reach")
		} else if seen[canonicalAddr(net.JoinHostPort(host, "1"))] {
			p.Add("hosts", host, "each host once")
		}
		seen[canonicalAddr(net.JoinHostPort(host, "1"))] = true
	}
	if given := len(o.RootKeys); o.Root.N > block.MaxRootKeys || given > 0 && given != o.Root.N {
		p.Add("root", fmt.Sprintf("%d/%d", o.Root.K, o.Root.N), "at most %d keys, and as many as root-key names",
			block.MaxRootKeys)
	}
	p.InRange("replicas", o.Replicas, 0, maxNodes)
	p.InRange("submitters", o.Submitters, 0, maxNodes)
	if last := o.lastPort(); o.BasePort < 1 || last > 65535 {
		p.Add("base-port", o.BasePort, "1 to %d, so that the last port is at most 65535", 65535-(last-o.BasePort))
	}
	for _, key := range slices.Sorted(maps.Keys(o.Fund)) {
		if _, err := ParsePublicKey(key); err != nil {
			p.Add("fund", key, "a public key of 64 hex digits before the =")
		}
		for _, asset := range slices.Sorted(maps.Keys(o.Fund[key])) {
			if amount, err := chain.ParseAmount(o.Fund[key][asset]); err != nil || amount.IsZero() {
				p.Add("fund", o.Fund[key][asset],
					"an amount after the =: a decimal integer, more than 0 and less than 2^256")
			}
		}
	}
	return o, errors.Join(p...)
}

// others is the number of nodes that are no processors: the replicas, and the roles that a bridge adds.
func (o *InitOptions) others() int { return o.Replicas + o.Listeners.N + o.Approvers.N + o.Submitters }

func (o *InitOptions) lastPort() int {
	if o.others() == 0 {
		return o.port(o.Nodes-1, portAPI)
	}
	return o.BasePort + portsPerNode*(o.Nodes+o.others()-1) + portSync
}

// The distances of the ports of a node from its first port.
const (
	portGossip = iota
	portPeer
	portAPI
	portSync
)

// port returns the port of node i, from 0, for a service.
func (o *InitOptions) port(i, offset int) int {
	if len(o.Hosts) > 0 {
		return o.BasePort + offset
	}
	return o.BasePort + portsPerNode*i + offset
}

func (o *InitOptions) addr(i, offset int) string {
	return net.JoinHostPort(o.host(i), strconv.Itoa(o.port(i, offset)))
}

func (o *InitOptions) host(i int) string {
	if len(o.Hosts) > 0 {
		return o.Hosts[i]
	}
	return "127.0.0.1"
}

// layout writes the files of a new cluster.
type layout struct {
	InitOptions
	program   Program
	processor ed25519.PrivateKey
	gossip    [32]byte
	nodes     []ed25519.PrivateKey
	peers     []Peer
	peerList  []string

	nodeConfigs []*Config // those written so far
}

func (l *layout) write() (*InitResult, error) {
	if err := l.generateKeys(); err != nil {
		return nil, err
	}
	genesis, err := l.genesis()
	if err != nil {
		return nil, err
	}
	if err := writeJSON(filepath.Join(l.Out, genesisName), genesis); err != nil {
		return nil, err
	}
	res := &InitResult{Dir: l.Out, ChainID: l.ChainID}
	if len(l.RootKeys) == 0 {
		res.Roots = filepath.Join(l.Out, "roots")
	}
	for i := range l.Nodes {
		path, err := l.writeNode(i)
		if err == nil && l.Systemd {
			err = writeJSON(filepath.Join(l.Out, nodeName(i), genesisName), genesis)
		}
		if err != nil {
			return nil, err
		}
		res.Configs = append(res.Configs, path)
		res.APIURLs = append(res.APIURLs, "http://"+l.addr(i, portAPI))
	}
	if err := l.writeSubmitters(); err != nil {
		return nil, err
	}
	for i := range l.Replicas {
		cfg := replicaConfig(numbered("replica", i), l.nodeConfigs, l.BasePort+portsPerNode*(l.Nodes+i), RoleAPI)
		path, err := l.program.writeReplica(l.Out, cfg)
		if err != nil {
			return nil, err
		}
		res.Configs, res.APIURLs = append(res.Configs, path), append(res.APIURLs, "http://"+cfg.API.Listen)
	}
	return res, nil
}

// genesis returns the genesis. It also writes the root keys, and those of the listeners and approvers.
func (l *layout) genesis() (*chain.Genesis, error) {
	g := &chain.Genesis{
		ChainID:      l.ChainID,
		ChainVersion: l.ChainVersion,
		Created:      l.Now.UTC().Truncate(time.Second),
		Processor:    chain.Processor{PublicKey: chain.PublicKey(PublicKey(l.processor))},
		Balances:     map[chain.PublicKey]map[string]chain.Amount{},
		App:          l.App,
	}
	for text, byAsset := range l.Fund {
		key, err := chain.ParsePublicKey(text)
		if err != nil {
			return nil, err
		}
		g.Balances[key] = map[string]chain.Amount{}
		for asset, amount := range byAsset {
			if g.Balances[key][asset], err = chain.ParseAmount(amount); err != nil {
				return nil, err
			}
		}
	}
	var err error
	if g.Listeners, err = l.writeQuorum("listener", l.Listeners); err != nil {
		return nil, err
	}
	if g.Approvers, err = l.writeQuorum("approver", l.Approvers); err != nil {
		return nil, err
	}
	g.Root = chain.SignerSet{Quorum: l.Root.K, PublicKeys: l.RootKeys}
	if len(l.RootKeys) == 0 {
		if g.Root, err = l.writeQuorum("root", l.Root); err != nil {
			return nil, err
		}
	}
	if err := g.Validate(); err != nil || l.Check == nil {
		return g, err
	}
	return g, l.Check(g)
}

// generateKeys generates the keys of the processors in a fixed order, and the lists that all configs share.
func (l *layout) generateKeys() error {
	var err error
	if l.processor, err = newKey(l.Rand); err != nil {
		return err
	}
	if _, err := io.ReadFull(l.Rand, l.gossip[:]); err != nil {
		return fmt.Errorf("generate the gossip key: %w", err)
	}
	for i := range l.Nodes {
		key, err := newKey(l.Rand)
		if err != nil {
			return err
		}
		l.nodes = append(l.nodes, key)
		l.peers = append(l.peers, Peer{ID: nodeName(i), Addr: l.addr(i, portPeer), PublicKey: publicHex(key)})
		l.peerList = append(l.peerList, l.addr(i, portGossip))
	}
	return nil
}

func (l *layout) writeNode(i int) (string, error) {
	dir := filepath.Join(l.Out, nodeName(i))
	keys := filepath.Join(dir, "keys")
	if err := errors.Join(os.Mkdir(dir, 0o755), os.Mkdir(keys, 0o700)); err != nil {
		return "", err
	}
	cfg := DefaultConfig()
	cfg.ID = nodeName(i)
	cfg.Raftify.MaxNodes, cfg.Raftify.Expect = l.Nodes, l.Nodes
	cfg.Raftify.Encrypt = filePrefix + "keys/gossip.key"
	cfg.Raftify.BindAddr, cfg.Raftify.BindPort = l.host(i), l.port(i, portGossip)
	cfg.Raftify.PeerList = l.peerList
	cfg.Peer.Listen, cfg.Peer.Peers = l.addr(i, portPeer), l.peers
	cfg.API.Listen = l.addr(i, portAPI)
	if l.others() > 0 {
		cfg.Sync.Listen = l.addr(i, portSync) // the others read blocks there
	}
	if l.Systemd {
		state := l.program.StateDir()
		if len(l.Hosts) == 0 {
			state = filepath.Join(state, nodeName(i))
		}
		cfg.GenesisFile = genesisName
		cfg.StateDir = state
		cfg.DataDir = filepath.Join(state, "data")
	}
	if err := cfg.Validate(); err != nil {
		return "", err
	}
	path := filepath.Join(dir, "config.json")
	l.nodeConfigs = append(l.nodeConfigs, &cfg)
	return path, errors.Join(
		WriteKey(filepath.Join(keys, "node.json"), l.nodes[i]),
		WriteKey(filepath.Join(keys, "processor.json"), l.processor),
		writeNew(filepath.Join(keys, "gossip.key"), []byte(hex.EncodeToString(l.gossip[:])+"\n"), 0o600),
		writeJSON(path, cfg.file()),
	)
}

// fileKeys and fileAPI are these sections without the keys that a new operator does not need.
type (
	fileKeys struct {
		Node      string `json:"node"`
		Processor string `json:"processor"`
	}
	fileAPI struct {
		Listen string `json:"listen"`
	}
	fileSync struct {
		Mode    string   `json:"mode,omitempty"`
		Listen  string   `json:"listen,omitempty"`
		Sources []string `json:"sources,omitempty"`
	}
)

// file returns c without the sections that a new operator does not need.
func (c *Config) file() any {
	return struct {
		ID          string   `json:"id"`
		Roles       []string `json:"roles"`
		DataDir     string   `json:"data_dir"`
		StateDir    string   `json:"state_dir"`
		GenesisFile string   `json:"genesis_file"`
		Keys        fileKeys `json:"keys"`
		Raftify     Raftify  `json:"raftify"`
		Peer        PeerLink `json:"peer"`
		API         fileAPI  `json:"api"`
		Sync        fileSync `json:"sync,omitzero"`
		Log         Log      `json:"log"`
	}{
		c.ID, c.Roles, c.DataDir, c.StateDir, c.GenesisFile,
		fileKeys{c.Keys.Node, c.Keys.Processor},
		c.Raftify, c.Peer,
		fileAPI{c.API.Listen},
		fileSync{Listen: c.Sync.Listen},
		c.Log,
	}
}

// writeQuorum writes the keys of one quorum to their own folder, such as listeners/listener1.json.
func (l *layout) writeQuorum(name string, q KofN) (chain.SignerSet, error) {
	set := chain.SignerSet{Quorum: q.K, PublicKeys: []chain.PublicKey{}}
	if q.N == 0 {
		return set, nil
	}
	dir := filepath.Join(l.Out, name+"s")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return set, err
	}
	for i := range q.N {
		key, err := newKey(l.Rand)
		if err != nil {
			return set, err
		}
		if err := WriteKey(filepath.Join(dir, numbered(name, i)+".json"), key); err != nil {
			return set, err
		}
		set.PublicKeys = append(set.PublicKeys, chain.PublicKey(PublicKey(key)))
	}
	return set, nil
}

// NewKey generates a key from the system's secure source.
func NewKey() (ed25519.PrivateKey, error) { return newKey(rand.Reader) }

func newKey(source io.Reader) (ed25519.PrivateKey, error) {
	var seed [ed25519.SeedSize]byte
	if _, err := io.ReadFull(source, seed[:]); err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	return ed25519.NewKeyFromSeed(seed[:]), nil
}

// NewGossipKey generates the content of a gossip key file from the system's secure source.
func NewGossipKey() (string, error) {
	var key [32]byte
	if _, err := io.ReadFull(rand.Reader, key[:]); err != nil {
		return "", fmt.Errorf("generate the gossip key: %w", err)
	}
	return hex.EncodeToString(key[:]) + "\n", nil
}

func nodeName(i int) string { return numbered("node", i) }

// numbered returns the name of the i-th, from 0.
func numbered(name string, i int) string { return name + strconv.Itoa(i+1) }

func publicHex(key ed25519.PrivateKey) string { return hex.EncodeToString(PublicKey(key)) }

func writeJSON(path string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return writeNew(path, append(data, '\n'), 0o644)
}

// prepareOut creates dir, or checks that it is empty.
func prepareOut(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		return fmt.Errorf("%s: %w (it contains %s); choose a new folder", dir, ErrNotEmpty, entries[0].Name())
	}
	return nil
}

// clearOut removes the content of dir.
func clearOut(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	return err
}
