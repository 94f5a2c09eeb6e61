package config

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/node/settings"
)

// The files that every new processor has, by their paths in its directory.
const (
	configName       = "config.json"
	genesisName      = "genesis.json"
	nodeKeyFile      = "keys/node.json"
	processorKeyFile = "keys/processor.json"
	gossipKeyFile    = "keys/gossip.key"
	tlsCertFile      = "cert.pem"
	tlsKeyFile       = "keys/key.pem"
)

// optionalFile is a setting that may name a further file of a new processor.
type optionalFile struct {
	key     string
	setting *string
	prefix  string // precedes the path in the setting
	name    string // path in the new directory, as the guides have it
}

func (c *Config) optionalFiles() []optionalFile {
	return []optionalFile{
		{"keys.bridge", &c.Keys.Bridge, "", bridgeKeyFile},
		{"keys.app", &c.Keys.App, "", "keys/app.json"},
		{"keys.token", &c.Keys.Token, "", "keys/token"},
		{"api.auth", &c.API.Auth, "", "tokens"},
		{"api.tls_cert", &c.API.TLSCert, "", tlsCertFile},
		{"api.tls_key", &c.API.TLSKey, "", tlsKeyFile},
		{"object_store.ca_file", &c.ObjectStore.CAFile, "", "object-store-ca.crt"},
		{"object_store.secret_key", &c.ObjectStore.SecretKey, filePrefix, "keys/s3"},
		{"index.database", &c.Index.Database, filePrefix, "keys/database"},
	}
}

// path returns the path in the setting, or "" if the setting names no file.
func (f optionalFile) path() string {
	if path, isPath := strings.CutPrefix(*f.setting, f.prefix); isPath {
		return path
	}
	return ""
}

func isSecretName(name string) bool { return filepath.Dir(name) == "keys" }

// readOptionalFiles returns the optional files of c by their new names. readSecret reads those with secrets.
func (c *Config) readOptionalFiles(readSecret func(path string) ([]byte, error)) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, f := range c.optionalFiles() {
		if f.path() == "" {
			continue
		}
		var data []byte
		var err error
		if isSecretName(f.name) {
			data, err = readSecret(c.Resolve(f.path()))
		} else {
			data, err = readBounded(c.Resolve(f.path()), maxTokensBytes)
		}
		if f.name == bridgeKeyFile && errors.Is(err, os.ErrNotExist) {
			continue // the default names this file on a chain without bridges, too
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.key, err)
		}
		files[f.name] = data
	}
	return files, nil
}

// dropMachineSettings resets the settings that describe the machine of c's node, so that c can be the template for
// other machines. It returns a note for each setting that the operator may have to make again.
func (c *Config) dropMachineSettings() (notes []string) {
	program := Program{Name: c.program}
	dataDir, metaDir := defaultDataDir, ""
	inStateDir := func(dir string) bool { return strings.HasPrefix(dir+"/", program.StateDir()+"/") }
	if c.dir == program.ConfigDir() || inStateDir(c.MetaDir) || inStateDir(c.DataDir) {
		metaDir = program.StateDir() // the packaged unit may write nowhere else
		dataDir = filepath.Join(metaDir, defaultDataDir)
	}
	if filepath.Clean(c.DataDir) != dataDir {
		notes = append(notes, fmt.Sprintf("%s has the data_dir %s, the new files have %s: for another disk, set it "+
			"before the first start", c.ID, c.DataDir, dataDir))
	}
	c.DataDir = dataDir
	c.MetaDir = metaDir
	for _, r := range c.bridgeRoles() {
		notes = append(notes, fmt.Sprintf("%s has the role %s, whose key is not in the new files", c.ID, r.role))
	}
	c.Roles = []string{RoleProcessor}
	c.Keys.Listener = ""
	c.Keys.Approver = ""
	c.Keys.Submitter = ""
	return notes
}

// machine has the identity and the addresses of a new processor.
type machine struct {
	id  string
	key ed25519.PrivateKey
	// gossip and peer are the addresses at which the other nodes reach it.
	gossip, peer string
	// local is the host on which it listens if it is behind NAT, and otherwise "".
	local string
}

func (m *machine) entry() Peer { return Peer{ID: m.id, Addr: m.peer, PublicKey: publicHex(m.key)} }

// cutLocal splits HOST=LOCAL, the form for a machine behind NAT. The other nodes reach HOST, and the node listens on
// the same ports of LOCAL. Without "=" local is "".
func cutLocal(field, given string) (host, local string, err error) {
	host, local, behindNAT := strings.Cut(given, "=")
	if behindNAT && !settings.ValidHost(local) {
		return "", "", &settings.FieldError{
			Field: field, Value: given, Want: "the machine's own address after the =, without a port",
		}
	}
	return host, local, nil
}

// newMachine returns a machine with a new key. given is HOST or HOST=LOCAL.
func newMachine(id, given string, gossipPort, peerPort int) (machine, error) {
	host, local, err := cutLocal("hosts", given)
	if err == nil {
		err = checkHost("hosts", host)
	}
	return machine{
		id: id, key: NewKey(), gossip: joinAddr(host, gossipPort), peer: joinAddr(host, peerPort), local: local,
	}, err
}

// setMembers makes the machines the initial members of a new cluster, which has a gossip key in a file.
func (c *Config) setMembers(machines []machine) {
	c.Peer.Peers = nil
	c.Raftify.PeerList = nil
	for _, m := range machines {
		c.Peer.Peers = append(c.Peer.Peers, m.entry())
		c.Raftify.PeerList = append(c.Raftify.PeerList, m.gossip)
	}
	c.Raftify.Expect = len(machines)
	c.Raftify.MaxNodes = len(machines)
}

// template has all that the new processors of one command share.
type template struct {
	// config lists all new nodes among its peers. Its listeners are those of the node that it was taken from.
	config *Config
	// files has all files except the config and the node key, by their paths in a new directory.
	files map[string][]byte
	// passphrase encrypts the node keys, unless it is empty.
	passphrase string
}

// writeNode writes the directory of a new processor, and returns its config. It is the only function that does so: for
// a new cluster, a new member and a restore. The notes name settings that the operator has to check.
func (t *template) writeNode(dir string, m machine) (_ *Config, notes []string, err error) {
	c := *t.config
	notes = append(c.nameFiles(t.files), c.moveTo(m)...)
	text := c.Encode()
	if _, err := (Program{}).Parse(text, "", nil); err != nil {
		return nil, nil, err
	}
	key := EncodeKey(m.key)
	if t.passphrase != "" {
		if key, err = EncryptSecret(key, t.passphrase); err != nil {
			return nil, nil, err
		}
	}
	// The service must be able to read the public files, whatever the umask is.
	if err := errors.Join(os.MkdirAll(filepath.Join(dir, "keys"), 0o700), os.Chmod(dir, 0o755)); err != nil {
		return nil, nil, err
	}
	errs := []error{writeNew(filepath.Join(dir, nodeKeyFile), key, 0o600)}
	for name, data := range t.files {
		mode := os.FileMode(0o644)
		if isSecretName(name) {
			mode = 0o600
		}
		errs = append(errs, writeNew(filepath.Join(dir, name), data, mode))
	}
	errs = append(errs, writeNew(filepath.Join(dir, configName), text, c.fileMode()))
	return &c, notes, errors.Join(errs...)
}

// nameFiles makes the settings of c name the files of a new directory. It returns a note for each optional file that
// gets another name, because a job that renews the file would go on writing to the old one.
func (c *Config) nameFiles(files map[string][]byte) (notes []string) {
	c.Keys.Node = nodeKeyFile
	c.Keys.Processor = processorKeyFile
	if _, has := files[genesisName]; has {
		c.GenesisFile = genesisName
	}
	if _, has := files[gossipKeyFile]; has {
		c.Raftify.Encrypt = filePrefix + gossipKeyFile
	}
	for _, f := range c.optionalFiles() {
		if _, has := files[f.name]; !has {
			continue
		}
		if old := f.path(); old != f.name {
			notes = append(notes, fmt.Sprintf("the file of %s is %s now, not %s", f.key, f.name, old))
		}
		*f.setting = f.prefix + f.name
	}
	return notes
}

// moveTo gives c the id and the addresses of a machine. It returns a note for each listener that has no counterpart
// there.
func (c *Config) moveTo(m machine) (notes []string) {
	host := hostOf(m.gossip)
	bind := cmp.Or(m.local, host)
	for _, l := range []struct {
		key  string
		addr *string
	}{{"api.listen", &c.API.Listen}, {"sync.listen", &c.Sync.Listen}} {
		old := *l.addr
		if old == "" {
			continue
		}
		next, known := c.listenerHost(hostOf(old), bind)
		// The port keeps its distance from the gossip port, so that the nodes of one machine do not collide.
		*l.addr = joinAddr(next, portOf(old)+portOf(m.gossip)-c.Raftify.BindPort)
		if !known {
			notes = append(notes, fmt.Sprintf("%s has the %s %s on a network of its own, the new files have %s: set "+
				"the new machine's address in that network", c.ID, l.key, old, *l.addr))
		}
	}
	c.ID = m.id
	c.Lead = LeadAny
	c.Raftify.ID = ""
	c.Raftify.BindAddr = bind
	c.Raftify.BindPort = portOf(m.gossip)
	c.Raftify.AdvertiseAddr = ""
	if m.local != "" {
		c.Raftify.AdvertiseAddr = host
	}
	c.Peer.Listen = joinAddr(bind, portOf(m.peer))
	c.Peer.Advertise = ""
	return notes
}

// listenerHost returns the host of a listener for clients on a new machine, whose listeners for members are on bind.
// old is the host on c's node. The result is never open to more clients than old. It is the loopback address, and known
// is false, if old is in a network about which the new machine's address says nothing.
func (c *Config) listenerHost(old, bind string) (host string, known bool) {
	switch {
	case isLoopback(bind): // the nodes share one machine, so each needs its own address
		return bind, true
	case isLoopback(old), isWildcard(old):
		return old, true
	case slices.Contains([]string{c.Raftify.BindAddr, hostOf(c.Raftify.Gossip())}, old):
		return bind, true
	}
	return "127.0.0.1", false
}

func isLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host) // the zero address is no loopback address
	return host == "localhost" || ip.Unmap().IsLoopback()
}

func joinAddr(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// hostOf returns the host of a valid address.
func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// portOf returns the port of a valid address.
func portOf(addr string) int {
	_, text, _ := net.SplitHostPort(addr)
	port, _ := strconv.Atoi(text)
	return port
}
