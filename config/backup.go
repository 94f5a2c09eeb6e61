package config

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/settings"
)

// Backup is the backup section, for `baton backup`. The node itself does not use it.
type Backup struct {
	// To is an existing directory, or s3://BUCKET/PREFIX. All nodes of a chain may have the same one.
	To string `json:"to"`
	// Recipient is the public key for which archives are encrypted: age1..., as `baton key backup` prints it.
	Recipient string `json:"recipient"`
	// Keep is the number of this node's archives that are kept.
	Keep int `json:"keep" unit:"archives"`
}

func (b *Backup) validate(p *settings.Problems) {
	if _, err := age.ParseX25519Recipient(b.Recipient); err != nil && b.Recipient != "" {
		p.Add("backup.recipient", "(hidden)", "the public key that `key backup` prints: age1...")
	}
	p.InRange("backup.keep", b.Keep, 1, 100_000)
}

// NewBackupKey generates the content of a backup key file, which is an identity file of age, and its recipient.
func NewBackupKey() (data []byte, recipient string) {
	key, err := age.GenerateX25519Identity()
	invariant(err == nil, "backup key: %v", err)
	return fmt.Appendf(nil, "# recipient: %s\n%s\n", key.Recipient(), key), key.Recipient().String()
}

// LoadBackupKey is [Program.LoadKey] for a file of [NewBackupKey].
func (p Program) LoadBackupKey(path string) ([]age.Identity, error) {
	return readKey(p.secrets(path), path, decodeBackupKey)
}

func decodeBackupKey(data []byte) ([]age.Identity, error) {
	keys, err := age.ParseIdentities(bytes.NewReader(data))
	if err != nil {
		return nil, errors.New("not a file of `key backup`") // err may quote the file
	}
	return keys, nil
}

// Bundle has the files from which [Program.Restore] writes new processors. Its secrets are not encrypted, because the
// passphrase may be lost with the machine. It has no node key and no gossip key.
type Bundle struct {
	Config    json.RawMessage `json:"config"`
	Genesis   []byte          `json:"genesis"`
	Processor []byte          `json:"processor"` // the key file
	// Files has the other files that the config names, by their path in a restored directory.
	Files map[string][]byte `json:"files"`
	// Private is true if other users could not read the config file.
	Private bool `json:"private,omitempty"`
	// Notes are those of [Restored].
	Notes []string `json:"notes"`
}

// bundledFile is a setting that may name a file of a [Bundle].
type bundledFile struct {
	setting *string
	prefix  string // precedes the path in the setting
	name    string // path in a restored directory
}

func (c *Config) bundledFiles() []bundledFile {
	return []bundledFile{
		{&c.Keys.Bridge, "", bridgeKeyFile},
		{&c.Keys.App, "", "keys/app.json"},
		{&c.Keys.Token, "", "keys/token"},
		{&c.API.Auth, "", "tokens"},
		{&c.API.TLSCert, "", "tls.crt"},
		{&c.API.TLSKey, "", "keys/tls.key"},
		{&c.ObjectStore.CAFile, "", "object-store-ca.crt"},
		{&c.ObjectStore.SecretKey, filePrefix, "keys/object-store.key"},
		{&c.Index.Database, filePrefix, "keys/database"},
	}
}

func isSecretName(name string) bool { return filepath.Dir(name) == "keys" }

// Bundle reads the files of a processor. key is the processor key that signs from the height from on.
func (n *Node) Bundle(key ed25519.PrivateKey, from block.Height) (b Bundle, err error) {
	c, secrets := *n.Config, n.Config.secrets()
	// A key file with a first height never begins a chain (PROTOCOL R26).
	b = Bundle{Processor: EncodeProcessorKey(key, max(from, 1)), Files: map[string][]byte{}}
	if b.Genesis, err = readBounded(c.Paths().Genesis, maxGenesisBytes); err != nil {
		return b, err
	}
	for _, f := range c.bundledFiles() {
		path, isPath := strings.CutPrefix(*f.setting, f.prefix)
		if !isPath || path == "" || f.name == bridgeKeyFile && n.BridgeKey == nil {
			continue
		}
		if isSecretName(f.name) {
			b.Files[f.name], err = secrets.read(c.Resolve(path))
		} else {
			b.Files[f.name], err = readBounded(c.Resolve(path), maxTokensBytes)
		}
		if err != nil {
			return b, err
		}
	}
	c.Raftify.Encrypt = filePrefix + "keys/gossip.key"
	b.Notes = c.restoreNotes(Program{Name: c.program}.StateDir())
	// All users may read a restored config, so it gets no secret that the operator has kept out of the file.
	defaults := DefaultConfig()
	for _, v := range (Program{Name: c.program}).Variables(n.Config) {
		if slices.Contains([]string{"app", "index.database", "bridges"}, v.Key) {
			c.fields()[v.Key].Set(defaults.fields()[v.Key])
			b.Notes = append(b.Notes, c.ID+" had the variable "+v.Name+", which is in no backup")
		}
	}
	c.Roles = []string{RoleProcessor}
	b.Config = c.Encode()
	b.Private = c.private
	return b, nil
}

// Restored lists what [Program.Restore] wrote.
type Restored struct {
	Peers []Peer `json:"nodes"`
	// Notes name the settings that the operator must make again.
	Notes []string `json:"notes"`
}

// Restore writes the directories node1, node2 ... into out, one for each host, with new node keys and a new gossip key.
// The nodes have the ports and the settings of the bundle. They cannot begin a chain.
func (p Program) Restore(b *Bundle, hosts []string, out string) (*Restored, error) {
	c, err := p.Parse(b.Config, "", nil)
	if err != nil {
		return nil, fmt.Errorf("the config in the backup: %w", err)
	}
	res := &Restored{Notes: slices.Clone(b.Notes)}
	if c.private = b.Private; c.secret() {
		res.Notes = append(res.Notes, "each machine needs "+accessHint(p.Name))
	}
	_, peerPort, _ := net.SplitHostPort(c.Peer.Listen) // Parse has checked it
	var keys []ed25519.PrivateKey
	c.Raftify.PeerList = nil
	for i, host := range hosts {
		if err := checkHost("hosts", host); err != nil {
			return nil, err
		}
		keys = append(keys, NewKey())
		res.Peers = append(res.Peers, Peer{nodeName(i), net.JoinHostPort(host, peerPort), publicHex(keys[i])})
		c.Raftify.PeerList = append(c.Raftify.PeerList, net.JoinHostPort(host, strconv.Itoa(c.Raftify.BindPort)))
	}
	c.Peer = PeerLink{Peers: res.Peers}
	c.Raftify.ID = ""
	c.Raftify.AdvertiseAddr = ""
	c.Raftify.Expect = len(hosts)
	c.Raftify.MaxNodes = len(hosts) // as `init` does; the recovered cluster waits for no further machine
	c.Lead = LeadAny
	c.GenesisFile = genesisName
	c.Keys = DefaultConfig().Keys
	files := map[string][]byte{
		genesisName: b.Genesis, c.Keys.Processor: b.Processor, "keys/gossip.key": []byte(NewGossipKey()),
	}
	for _, f := range c.bundledFiles() {
		if data, ok := b.Files[f.name]; ok {
			files[f.name] = data
			*f.setting = f.prefix + f.name
		}
	}
	for i, host := range hosts {
		next := *c
		next.ID = res.Peers[i].ID
		next.Peer.Listen = res.Peers[i].Addr
		next.Raftify.BindAddr = host
		next.API.Listen = listenerOn(host, c.API.Listen)
		next.Sync.Listen = listenerOn(host, c.Sync.Listen)
		if err := next.Validate(); err != nil {
			return nil, err
		}
		files[c.Keys.Node] = EncodeKey(keys[i])
		if err := writeNodeDir(filepath.Join(out, next.ID), &next, files); err != nil {
			return nil, err
		}
	}
	return res, nil
}

// listenerOn moves a listener to a host, unless its address means the same on every machine.
func listenerOn(host, addr string) string {
	old, port, _ := net.SplitHostPort(addr) // an empty address stays empty
	if slices.Contains([]string{"", "0.0.0.0", "::", "localhost", "127.0.0.1", "::1"}, old) {
		return addr
	}
	return net.JoinHostPort(host, port)
}

// restoreNotes returns the notes for the config of a backup. stateDir is the directory to which the unit may write.
func (c *Config) restoreNotes(stateDir string) []string {
	notes := []string{}
	if filepath.IsAbs(c.DataDir) && !strings.HasPrefix(c.DataDir, stateDir+"/") {
		notes = append(notes, "data_dir is "+c.DataDir+": mount its disk, and run `config check` before the start")
	}
	if c.Keys.Passphrase != "" {
		notes = append(notes, "the keys of "+c.ID+" had a passphrase, and the new key files have none")
	}
	if c.API.TLSCert != "" {
		notes = append(notes, "all nodes have the TLS certificate of "+c.ID+": replace it if it lacks their names")
	}
	for _, r := range c.bridgeRoles() {
		notes = append(notes, fmt.Sprintf("%s had the role %s, whose key is in no backup", c.ID, r.role))
	}
	return notes
}

// writeNodeDir creates the directory of a processor with its files.
func writeNodeDir(dir string, c *Config, files map[string][]byte) error {
	// The service must be able to read the public files, whatever the umask is.
	err := errors.Join(os.MkdirAll(filepath.Join(dir, "keys"), 0o700), os.Chmod(dir, 0o755))
	for name, data := range files {
		path := filepath.Join(dir, name)
		if err = errors.Join(err, writeNew(path, data, 0o600)); !isSecretName(name) {
			err = errors.Join(err, os.Chmod(path, 0o644))
		}
	}
	return errors.Join(err, writeNew(filepath.Join(dir, "config.json"), c.Encode(), c.fileMode()))
}
