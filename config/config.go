package config

import (
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Config is the config.json of one node. Make one with [DefaultConfig] or [Program.Load]. It is a plain value; copies
// share its slices.
type Config struct {
	// ID is the id of the node in the cluster. It must be in peer.peers.
	ID string `json:"id"`
	// Roles are the roles of the node: processor, api, indexer, listener, approver or submitter. A node without the
	// role processor is a replica.
	Roles []string `json:"roles"`
	// Upstream are the URLs of the APIs of processors. Only a node without the role processor has them.
	Upstream []string `json:"upstream"`
	// DataDir is the directory of the chain. It may be a mount point. If it is deleted, the node joins the cluster as a
	// new node.
	DataDir string `json:"data_dir"`
	// MetaDir is the directory for the node's metadata: small files that must survive the loss of data_dir, such as
	// the marker that detects a stale copy of the data (PROTOCOL.md R26) and rotated processor keys. If it is empty,
	// the directory that contains config.json is used.
	MetaDir string `json:"meta_dir"`
	// GenesisFile is the path of genesis.json.
	GenesisFile string `json:"genesis_file"`
	// Keys are the paths of the private keys.
	Keys Keys `json:"keys"`
	// Raftify configures the leader election. It has the keys of a raftify.json.
	Raftify Raftify `json:"raftify"`
	// Lead is "last" on a small or far machine: it votes, and leads only while no healthy node can. Otherwise it is
	// "any".
	Lead string `json:"lead"`
	// Peer configures the connections between members.
	Peer PeerLink `json:"peer"`
	// API configures the HTTP API.
	API settings.API `json:"api"`
	// Log configures the log on stderr.
	Log Log `json:"log"`
	// Limits bounds the resources for clients and peers.
	Limits settings.Limits `json:"limits"`
	// State configures how the state is stored.
	State settings.State `json:"state"`
	// Retention configures how many blocks are kept.
	Retention settings.Retention `json:"retention"`
	// Scrub configures the search for damaged data.
	Scrub settings.Scrub `json:"scrub"`
	// Sync configures how the node fetches data from others and serves it.
	Sync settings.Sync `json:"sync"`
	// ObjectStore is the store for the s3:// URLs of backups. It has the S3 API, and missing values come
	// from the standard AWS environment. The node itself does not use it.
	ObjectStore ObjectStore `json:"object_store" reload:"yes"`
	// Backup configures `baton backup`.
	Backup Backup `json:"backup" reload:"yes"`
	// Timing overrides the durations that follow from raftify.performance. It must be the same on all nodes.
	Timing Timing `json:"timing"`
	// Upgrade configures the switch to another version of the application.
	Upgrade Upgrade `json:"upgrade"`
	// App is for the application's work beside the chain (node.Worker). The application defines its keys. It has no
	// effect on the chain.
	App Section `json:"app"`
	// Bridges configures how listeners, approvers and submitters reach the external chains.
	Bridges []Bridge `json:"bridges"`
	// Index configures the SQL database of the chain.
	Index Index `json:"index"`

	dir     string // absolute directory of config.json, or "" if the config does not come from a file
	program string // the name of the program that has read the file
	service Service
	private bool // other users may not read the file
}

// The roles of a node. A node without the role processor is a replica: it follows the chain and serves the API, without
// a vote. It needs Upstream and Sync.Sources, and the sections raftify and peer have no effect on it.
const (
	// RoleProcessor is the role of a node that executes transactions, stores blocks and votes.
	RoleProcessor = "processor"
	// RoleAPI is the role of a replica that only serves the API.
	RoleAPI = "api"
	// RoleIndexer is the role of a replica that writes the chain into an SQL database. See [Index].
	RoleIndexer = "indexer"
	// RoleListener, RoleApprover and RoleSubmitter are the roles of package node/modules/bridge. They need Bridges and
	// a key.
	RoleListener  = "listener"
	RoleApprover  = "approver"
	RoleSubmitter = "submitter"
)

// HasRole reports whether the node has a role.
func (c *Config) HasRole(role string) bool { return slices.Contains(c.Roles, role) }

// Replica reports whether the node has no vote. See [RoleProcessor].
func (c *Config) Replica() bool { return len(c.Roles) > 0 && !c.HasRole(RoleProcessor) }

// Keys is the keys section: the files with private keys.
type Keys struct {
	// Node is the file of the node's own key, which authenticates it to its peers.
	Node string `json:"node"`
	// Processor is the file of the key that signs blocks. All processors have the same one.
	Processor string `json:"processor"`
	// App is the file of the key that signs the transactions of the application's own work. It may be empty.
	App string `json:"app"`
	// Bridge is the file of the key with which processors sign payments of the bridges. All processors have the same
	// one. It is not used on a chain without bridges.
	Bridge string `json:"bridge"`
	// Listener is the file of the key for the role listener.
	Listener string `json:"listener"`
	// Approver is the file of the key for the role approver.
	Approver string `json:"approver"`
	// Submitter is the file of the key for the role submitter.
	Submitter string `json:"submitter"`
	// Token is the file of the bearer token that the node sends to upstream, sync.sources and api.indexers. It may be
	// empty.
	Token string `json:"token"`
	// Passphrase is the source of the passphrase for encrypted key files, including the gossip key's: file:PATH,
	// env:NAME or credential:NAME.
	Passphrase Passphrase `json:"passphrase"`
}

// Raftify is the raftify section, with the keys of a raftify.json.
type Raftify struct {
	// ID is the id in the election. It must be empty or equal to the node's id.
	ID string `json:"id"`
	// MaxNodes is the largest number of nodes that the cluster may have.
	MaxNodes int `json:"max_nodes" unit:"nodes"`
	// Expect is the number of nodes that form the cluster: those with the smallest ids. It must be more than half of
	// raftify.peer_list.
	Expect int `json:"expect" unit:"nodes"`
	// Encrypt is the gossip key in hex (16, 24 or 32 bytes), or file:PATH of a file that has it. During a change of the
	// key it has several keys, separated by commas or newlines: the first encrypts, and the others are accepted. A
	// reload replaces the keys, but switching encryption on or off needs a restart.
	Encrypt string `json:"encrypt" reload:"yes"`
	// Performance multiplies the durations of the election. 1 is the fastest.
	Performance int `json:"performance" unit:"factor"`
	// LogLevel is the lowest level that the election logs: DEBUG, INFO, WARN or ERR.
	LogLevel string `json:"log_level"`
	// BindAddr is the gossip address to listen on, without a port.
	BindAddr string `json:"bind_addr"`
	// BindPort is the TCP and UDP port of gossip.
	BindPort int `json:"bind_port" unit:"port"`
	// AdvertiseAddr is the gossip address for the other nodes, with or without a port. Empty means
	// raftify.bind_addr.
	AdvertiseAddr string `json:"advertise_addr"`
	// PeerList has the gossip addresses of all nodes with their ports, in the order of peer.peers. A reload applies
	// only new addresses of other nodes.
	PeerList []string `json:"peer_list" reload:"yes"`
	// KickAfter is how long a voter must be silent before it may be demoted. "0" and "off" mean never.
	KickAfter settings.Duration `json:"kick_after"`
}

// PeerLink is the peer section: the TLS connections between members.
type PeerLink struct {
	// Listen is the address and port to listen on.
	Listen string `json:"listen"`
	// Advertise is the address for the other nodes. Empty means the node's entry in peer.peers.
	Advertise string `json:"advertise"`
	// Peers has all nodes of the cluster, including this one. A reload applies only new addresses of other nodes.
	Peers []Peer `json:"peers" reload:"yes"`
}

// Peer is one node of the cluster.
type Peer struct {
	// ID is the id of the node.
	ID string `json:"id"`
	// Addr is the address and port for connections of members.
	Addr string `json:"addr"`
	// PublicKey is the node's public key, 64 hex digits.
	PublicKey string `json:"public_key"`
}

// Log is the log section.
type Log struct {
	// Level is the lowest level that is logged: trace, debug, info, warn or error.
	Level string `json:"level" reload:"yes"`
	// Format is console or json.
	Format string `json:"format"`
}

// The values of Config.Lead.
const (
	LeadAny  = "any"
	LeadLast = "last"
)

// Upgrade is the upgrade section.
type Upgrade struct {
	// To is the version of the application that the leader proposes by itself, if the chain does not run it. It may be
	// empty.
	To string `json:"to" reload:"yes"`
}

// ObjectStore is the object_store section: a store with the S3 API. Missing values come from the standard AWS
// environment.
type ObjectStore struct {
	// Endpoint is the URL of the store. The default scheme is https, and the default store is Amazon S3. If the host
	// begins with the bucket, as in BUCKET.s3.example.com, requests use virtual-hosted addressing.
	Endpoint string `json:"endpoint"`
	// Region is the region of the bucket.
	Region string `json:"region"`
	// AccessKey is the id of the access key.
	AccessKey string `json:"access_key"`
	// SecretKey is file:PATH of a file whose first line is the secret of the access key. Only its owner may read the
	// file.
	SecretKey string `json:"secret_key"`
	// CAFile is a PEM file with the certificate authorities for the store. The default is those of the system.
	CAFile string `json:"ca_file"`
}

// Timing is the timing section, which must be the same on all nodes. 0 means the value that follows from
// raftify.performance.
type Timing struct {
	// Heartbeat is the interval of the leader's heartbeats. "0s" means the value that follows from
	// raftify.performance.
	Heartbeat settings.Duration `json:"heartbeat"`
	// ElectionTimeout is the shortest time without a leader before a node campaigns. The duration of leases follows
	// from it. "0s" means the value that follows from raftify.performance.
	ElectionTimeout settings.Duration `json:"election_timeout"`
}

// DefaultConfig returns the defaults. The result is not valid, because ids, keys, addresses and peers have no defaults.
func DefaultConfig() Config {
	s := settings.Default()
	s.API.Listen = "127.0.0.1:7002"
	return Config{
		Roles:       []string{RoleProcessor},
		Upstream:    []string{},
		DataDir:     defaultDataDir,
		GenesisFile: "../genesis.json",
		Keys:        Keys{Node: "keys/node.json", Processor: "keys/processor.json", Bridge: bridgeKeyFile},
		Raftify: Raftify{
			MaxNodes:    5,
			Expect:      1,
			Performance: 1,
			LogLevel:    "WARN",
			BindAddr:    "127.0.0.1",
			BindPort:    7000,
			KickAfter:   settings.Duration(10 * time.Minute),
		},
		Lead:      LeadAny,
		Peer:      PeerLink{Listen: "127.0.0.1:7001"},
		API:       s.API,
		Log:       Log{Level: "info", Format: "console"},
		Limits:    s.Limits,
		State:     s.State,
		Retention: s.Retention,
		Scrub:     s.Scrub,
		Sync:      s.Sync,
		Backup:    Backup{Keep: 30},
		Bridges:   []Bridge{},
		Index:     Index{Webhooks: []Webhook{}},
	}
}

// Sections returns the sections that the parts of a node read.
func (c *Config) Sections() settings.Sections {
	s := settings.Sections{
		API: c.API, Limits: c.Limits, State: c.State, Retention: c.Retention, Scrub: c.Scrub, Sync: c.Sync,
	}
	s.Sync.PreferBlocks = c.HasRole(RoleIndexer)
	return s
}

// Dir returns the absolute directory of config.json, or "" if c does not come from a file.
func (c *Config) Dir() string { return c.dir }

// Service returns the unit that runs the config file.
func (c *Config) Service() Service { return c.service }

// Resolve returns the absolute form of a path in c. Relative paths are relative to the directory of config.json.
func (c *Config) Resolve(path string) string { return resolve(c.dir, path) }

// resolve returns path as seen from the directory dir. "" is the working directory.
func resolve(dir, path string) string {
	if filepath.IsAbs(path) || dir == "" {
		return path
	}
	return filepath.Join(dir, path)
}

// Paths has the resolved paths of a config.
type Paths struct {
	DataDir      string // directory of the chain
	MetaDir      string // directory of the marker of PROTOCOL.md R26
	Genesis      string // file genesis.json
	NodeKey      string // file of the node's own key
	ProcessorKey string // file of the key that signs blocks
	AppKey       string // file of the key for the application's own work, or ""
	TLSCert      string // file of the API's certificate, or ""
	TLSKey       string // file of the certificate's key, or ""
}

// Paths resolves all paths in c.
func (c *Config) Paths() Paths {
	p := Paths{
		DataDir:      c.Resolve(c.DataDir),
		MetaDir:      c.dir,
		Genesis:      c.Resolve(c.GenesisFile),
		NodeKey:      c.Resolve(c.Keys.Node),
		ProcessorKey: c.Resolve(c.Keys.Processor),
	}
	if c.Keys.App != "" {
		p.AppKey = c.Resolve(c.Keys.App)
	}
	if c.MetaDir != "" {
		p.MetaDir = c.Resolve(c.MetaDir)
	}
	if c.API.TLSCert != "" {
		p.TLSCert, p.TLSKey = c.Resolve(c.API.TLSCert), c.Resolve(c.API.TLSKey)
	}
	return p
}

// Files returns the resolved paths of all files that c names for a node to read. Some may not exist.
func (c *Config) Files() (paths []string) {
	k := &c.Keys
	names := []string{
		c.GenesisFile, k.Node, k.Processor, k.App, k.Bridge, k.Listener, k.Approver, k.Submitter, c.API.TLSCert,
		c.API.TLSKey, c.API.Auth, k.Token,
	}
	secrets := []string{c.Raftify.Encrypt, string(k.Passphrase), c.Index.Database}
	for _, w := range c.Index.Webhooks {
		secrets = append(secrets, w.Secret)
	}
	for _, secret := range secrets {
		if isFile(secret) {
			names = append(names, strings.TrimPrefix(secret, filePrefix))
		}
	}
	for _, name := range names {
		if name != "" {
			paths = append(paths, c.Resolve(name))
		}
	}
	return paths
}

// RaftTiming returns the durations of the election: those of raftify.performance, overridden by the timing section,
// with short leases.
func (c *Config) RaftTiming() core.Timing {
	t := driver.TimingOf(c.Raftify.Performance)
	if c.Timing.Heartbeat != 0 {
		t.Heartbeat = c.Timing.Heartbeat.Std()
	}
	if c.Timing.ElectionTimeout != 0 {
		t.MinElection = c.Timing.ElectionTimeout.Std()
	}
	return driver.ShortLease(t)
}

// GossipPeers returns the ids of Peer.Peers with the gossip addresses of Raftify.PeerList. Both lists have the same
// order.
func (c *Config) GossipPeers() []core.Peer {
	peers := make([]core.Peer, 0, len(c.Peer.Peers))
	for i, p := range c.Peer.Peers {
		if i < len(c.Raftify.PeerList) {
			peers = append(peers, core.Peer{ID: core.NodeID(p.ID), Addr: c.Raftify.PeerList[i]})
		}
	}
	return peers
}

// Self returns this node's entry in Peer.Peers, and false if there is none.
func (c *Config) Self() (Peer, bool) {
	i := slices.IndexFunc(c.Peer.Peers, func(p Peer) bool { return p.ID == c.ID })
	if i < 0 {
		return Peer{}, false
	}
	return c.Peer.Peers[i], true
}
