// Package setup adds a bridge to the files of a cluster that has not started yet.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package setup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
)

// Options are the options of [AddBridge].
type Options struct {
	// Dir is the directory that [provision.Init] wrote. None of its nodes may have been started yet.
	Dir    string
	Bridge Deployer
	// Apps has the same meaning as [provision.InitOptions.Apps].
	Apps []chain.App
	// Link describes how to reach the external chain. It is copied into the config of each bridge node.
	Link config.Bridge
	// RPC overrides the RPC URLs of Link for individual roles. Listeners and approvers need one URL per node, in node
	// order: the first for listener1, the second for listener2, and so on.
	RPC map[string][]string
}

// Deployer provides the steps of [AddBridge] that involve the contract. roles.Deployment implements it.
type Deployer interface {
	Name() string
	// AddTo adds the bridge to g with a placeholder contract, so that g can be validated before deployment.
	AddTo(g *chain.Genesis)
	// Deploy deploys the contract and records it in g. It returns the contract's address and the number of the
	// external block that contains the deployment.
	Deploy(g *chain.Genesis) (contract ethsig.Address, start uint64, err error)
}

// Result lists what AddBridge wrote.
type Result struct {
	Name     string   `json:"name"`
	Contract string   `json:"contract"`
	Start    uint64   `json:"start"`
	Configs  []string `json:"configs"` // config.json path of each bridge node
	// Submitters lists the Ethereum addresses of the submitters, which must be funded with Ether to pay for gas.
	Submitters []string `json:"submitters"`
	// Needs lists the steps that the operator must take on the bridge nodes' machines. It is set only if a config must
	// be hidden from other users, because the service then needs to be granted access.
	Needs []string `json:"needs,omitempty"`
	// Systemd is true if the bridge nodes' directories are laid out like those of [provision.InitOptions.Systemd].
	Systemd bool `json:"-"`
}

// AddBridge adds a bridge to the files of a cluster that has not been started yet. When the first bridge is added, the
// listener and approver keys are replaced with keys that the contract can verify, and each listener, approver and
// submitter gets its own directory, such as listener1.
//
// A new bridge node follows the processors' configs: it uses their directory layout, connects with TLS if they serve
// it, trusts the CA in the cluster's directory, and both sends and requires a token if they require one. Its API
// listens only on loopback.
//
// If the contract may have been deployed, its keys are kept after an error, and the next call uses them.
func AddBridge(p config.Program, opts Options) (*Result, error) {
	l := &layout{Options: opts, program: p}
	if err := l.load(); err != nil {
		return nil, err
	}
	g := l.genesis
	if g.Processor.Bridge == (chain.PublicKey{}) {
		if err := l.generateKeys(); err != nil {
			return nil, err
		}
	}
	opts.Bridge.AddTo(g)
	configs, err := l.buildConfigs()
	if err := errors.Join(provision.RecordBlockZero(g, opts.Apps), err); err != nil {
		return nil, err
	}
	submitters, err := l.submitterAddrs()
	if err != nil {
		return nil, err
	}
	if err := l.writeKeys(); err != nil {
		return nil, err
	}
	contract, start, err := opts.Bridge.Deploy(g)
	if err != nil {
		if _, sent := errors.AsType[*evm.UnknownOutcomeError](err); !sent {
			err = errors.Join(err, l.removeKeys())
		}
		return nil, fmt.Errorf("deploy the contract: %w", err)
	}
	res := &Result{
		Name: opts.Bridge.Name(), Contract: contract.String(), Start: start, Submitters: submitters,
		Systemd: l.usesSystemd(),
	}
	// The tokens come first, because a later run issues none for a node that already has a config.
	err = l.writeTokens()
	for _, cfg := range configs {
		if err != nil {
			break
		}
		path := l.configPath(cfg.ID)
		res.Configs = append(res.Configs, path)
		mode := cfg.FileMode()
		if old, err := os.Stat(path); err == nil && cfg.IsPrivate() {
			mode = old.Mode().Perm()
		}
		if cfg.MayContainSecret() {
			res.Needs = []string{provision.AccessHint}
		}
		err = errors.Join(l.writeCA(cfg), config.ReplaceFile(path, cfg.Encode(), mode))
	}
	if err == nil { // the genesis file comes last, because a later run refuses a bridge that it already contains
		err = errors.Join(provision.RecordBlockZero(g, opts.Apps), l.writeGenesis(configs))
	}
	if err != nil {
		return nil, fmt.Errorf("deployed contract %s, but failed to write the cluster's files: %w", res.Contract, err)
	}
	return res, nil
}

// layout holds the state of one [AddBridge] call while it updates the cluster's files.
type layout struct {
	Options
	program     config.Program
	genesis     *chain.Genesis
	processors  []*config.Config
	roles       []roleNode
	lastAPIPort int // highest API port of the existing nodes

	authFiles map[string]string // contents of the processors' api.auth files, by path
	newTokens []string          // ids of the nodes that need a token
	ca        []byte            // the CA that `init` has created, or nil

	payments ethsig.Key // the processors' bridge key; nil if the genesis file already has one
	written  []string   // the key files and directories that this call has created
}

// roleNode is a listener, approver or submitter node. key is nil if the node's key file already exists.
type roleNode struct {
	role, id string
	key      ethsig.Key
}

// load reads the genesis file and the node configs, and checks that no node has been started yet.
func (l *layout) load() (err error) {
	if l.genesis, err = l.program.LoadGenesis(filepath.Join(l.Dir, config.GenesisName)); err != nil {
		return err
	}
	if l.genesis.Listeners.Quorum == 0 || l.genesis.Approvers.Quorum == 0 {
		return fmt.Errorf(
			"%s has no listeners or no approvers: create the cluster with `%s init --listeners K/N --approvers K/N`",
			l.Dir, l.program)
	}
	paths, err := filepath.Glob(filepath.Join(l.Dir, "*", "config.json"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		cfg, err := l.program.Load(path)
		if err != nil {
			return err
		}
		if cfg.HasData() {
			return fmt.Errorf("node %s has already been started: a bridge can only be added before the chain is "+
				"first started", cfg.ID)
		}
		if !cfg.IsReplica() {
			l.processors = append(l.processors, cfg)
		}
		if _, port, err := net.SplitHostPort(cfg.API.Listen); err == nil {
			n, _ := strconv.Atoi(port) // Load has validated the port
			l.lastAPIPort = max(l.lastAPIPort, n)
		}
	}
	if len(l.processors) == 0 {
		return fmt.Errorf("%s has no processors", l.Dir)
	}
	if err := l.readAuthFiles(); err != nil {
		return err
	}
	l.ca, err = config.ReadFileLimited(filepath.Join(l.Dir, provision.CAFile), config.MaxCertBytes)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	submitters, err := filepath.Glob(filepath.Join(l.Dir, config.RoleSubmitter+"*", "keys",
		config.RoleSubmitter+".json"))
	for _, path := range submitters {
		l.roles = append(l.roles, roleNode{
			role: config.RoleSubmitter, id: filepath.Base(filepath.Dir(filepath.Dir(path))),
		})
	}
	for role, set := range map[string]*chain.SignerSet{
		config.RoleListener: &l.genesis.Listeners,
		config.RoleApprover: &l.genesis.Approvers,
	} {
		for i := range set.PublicKeys {
			l.roles = append(l.roles, roleNode{role: role, id: provision.NumberedName(role, i)})
		}
	}
	slices.SortFunc(l.roles, func(x, y roleNode) int { return bytes.Compare([]byte(x.id), []byte(y.id)) })
	return err
}

// submitterAddrs returns the addresses of the submitters.
func (l *layout) submitterAddrs() ([]string, error) {
	addresses := []string{}
	for _, r := range l.roles {
		if r.role != config.RoleSubmitter {
			continue
		}
		key, err := l.program.LoadWalletKey(l.keyPath(r))
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, key.Address().String())
	}
	return addresses, nil
}

// loadOrGenerateKey returns the key that an interrupted run has left at path, because a contract may depend on it, or
// else a new key.
func (l *layout) loadOrGenerateKey(path string) (ethsig.Key, error) {
	if isMissing(path) {
		return ethsig.GenerateKey()
	}
	return l.program.LoadWalletKey(path)
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, os.ErrNotExist)
}

func (l *layout) keyPath(r roleNode) string {
	return filepath.Join(l.Dir, r.id, "keys", r.role+".json")
}

// generateKeys generates the processors' bridge key and new Ethereum keys for the listeners and approvers, and puts
// the public keys into the genesis.
func (l *layout) generateKeys() (err error) {
	first := l.processors[0]
	if l.payments, err = l.loadOrGenerateKey(first.Resolve(first.Keys.Bridge)); err != nil {
		return err
	}
	g := l.genesis
	g.Processor.Bridge = chain.EVMAccount(l.payments.Address())
	sets := map[string]*chain.SignerSet{config.RoleListener: &g.Listeners, config.RoleApprover: &g.Approvers}
	g.Listeners.PublicKeys, g.Approvers.PublicKeys = []chain.PublicKey{}, []chain.PublicKey{}
	for i := range l.roles {
		r := &l.roles[i]
		set := sets[r.role]
		if set == nil {
			continue // submitters got their keys from Init
		}
		if r.key, err = l.loadOrGenerateKey(l.keyPath(*r)); err != nil {
			return err
		}
		set.PublicKeys = append(set.PublicKeys, chain.EVMAccount(r.key.Address()))
	}
	return nil
}

// writeKeys writes the generated keys to disk. It runs before deployment, so that a contract never depends on keys
// that were not saved.
func (l *layout) writeKeys() error {
	for _, r := range l.roles {
		if r.key == nil || !isMissing(l.keyPath(r)) {
			continue
		}
		l.written = append(l.written, filepath.Join(l.Dir, r.id))
		if err := provision.WriteRoleKey(l.Dir, r.id, r.role, r.key); err != nil {
			return errors.Join(err, l.removeKeys())
		}
	}
	if l.payments == nil {
		return nil
	}
	for _, cfg := range l.processors {
		path := cfg.Resolve(cfg.Keys.Bridge)
		if isMissing(path) {
			l.written = append(l.written, path)
		}
		if err := config.ReplaceFile(path, config.EncodeWalletKey(l.payments), 0o600); err != nil {
			return errors.Join(err, l.removeKeys())
		}
	}
	return nil
}

// removeKeys removes the files and directories that writeKeys has created.
func (l *layout) removeKeys() error {
	var errs []error
	for _, path := range l.written {
		errs = append(errs, os.RemoveAll(path))
	}
	return errors.Join(errs...)
}

func (l *layout) configPath(id string) string { return filepath.Join(l.Dir, id, "config.json") }

// usesSystemd reports whether the processors' directories were written with [provision.InitOptions.Systemd].
func (l *layout) usesSystemd() bool { return l.processors[0].MetaDir == config.ServiceStateDir }

// newConfig returns the initial config of a bridge node. If the nodes share a machine, its ports start at basePort.
func (l *layout) newConfig(r roleNode, basePort int) *config.Config {
	cfg := provision.ReplicaConfig(r.id, l.processors, basePort, r.role)
	if l.usesSystemd() {
		cfg.GenesisFile = config.GenesisName
		cfg.MetaDir = config.ServiceStateDir
		cfg.DataDir = filepath.Join(cfg.MetaDir, config.DefaultDataDir)
		_, port, _ := net.SplitHostPort(l.processors[0].API.Listen)
		cfg.API.Listen = net.JoinHostPort("127.0.0.1", port)
	}
	if len(l.authFiles) > 0 {
		// The node forwards requests with its own token, so it must check its clients' tokens too.
		cfg.Keys.Token, cfg.API.Auth = provision.TokenFile, provision.AuthFile
		l.newTokens = append(l.newTokens, r.id)
	}
	if l.ca != nil {
		cfg.API.CAFile = provision.CAFile
	}
	return cfg
}

// writeCA copies the cluster's CA into the directory of a bridge node that trusts it.
func (l *layout) writeCA(cfg *config.Config) error {
	if l.ca == nil || cfg.API.CAFile != provision.CAFile {
		return nil
	}
	return config.ReplaceFile(filepath.Join(l.Dir, cfg.ID, provision.CAFile), l.ca, 0o644)
}

// readAuthFiles reads the token files of the processors that require tokens.
func (l *layout) readAuthFiles() error {
	l.authFiles = map[string]string{}
	for _, p := range l.processors {
		if p.API.Auth == "" {
			continue
		}
		path := p.Resolve(p.API.Auth)
		data, err := config.ReadFileLimited(path, config.MaxTokensBytes)
		if err != nil {
			return fmt.Errorf("api.auth of %s: %w", p.ID, err)
		}
		l.authFiles[path] = string(data)
	}
	return nil
}

// writeTokens issues a token to each new bridge node, and adds its hash to the processors' token files. The new nodes
// get a copy of the first of these files.
func (l *layout) writeTokens() error {
	if len(l.newTokens) == 0 {
		return nil
	}
	var added strings.Builder
	for _, id := range l.newTokens {
		token, secret, err := settings.NewToken(id, settings.ScopeSubmit|settings.ScopeRead|settings.ScopeMonitor)
		if err == nil {
			err = config.ReplaceFile(filepath.Join(l.Dir, id, provision.TokenFile), []byte(secret+"\n"), 0o600)
		}
		if err != nil {
			return err
		}
		added.WriteString(token.String() + "\n")
	}
	var errs []error
	write := func(path, old string) {
		errs = append(errs, config.ReplaceFile(path, []byte(strings.TrimRight(old, "\n")+"\n"+added.String()), 0o644))
	}
	paths := slices.Sorted(maps.Keys(l.authFiles))
	for _, path := range paths {
		write(path, l.authFiles[path])
	}
	for _, id := range l.newTokens {
		write(filepath.Join(l.Dir, id, provision.AuthFile), l.authFiles[paths[0]])
	}
	return errors.Join(errs...)
}

// buildConfigs returns the config of each listener, approver and submitter, with the bridge added. It loads the node's
// existing config, or creates a config if there is none.
func (l *layout) buildConfigs() ([]*config.Config, error) {
	var list []*config.Config
	port := l.lastAPIPort - provision.PortAPI + provision.PortsPerNode // first port range after the existing nodes
	for _, r := range l.roles {
		cfg, err := l.program.Load(l.configPath(r.id))
		if errors.Is(err, os.ErrNotExist) {
			cfg, err = l.newConfig(r, port), nil
			port += provision.PortsPerNode
		}
		if err != nil {
			return nil, err
		}
		file := "keys/" + r.role + ".json"
		switch r.role {
		case config.RoleListener:
			cfg.Keys.Listener = file
		case config.RoleApprover:
			cfg.Keys.Approver, cfg.Sync.Mode = file, "block" // never trust another node's state
		case config.RoleSubmitter:
			cfg.Keys.Submitter = file
		}
		link := l.Link.WithDefaults()
		link.Name = l.Bridge.Name()
		number, _ := strconv.Atoi(r.id[len(r.role):])
		switch urls := l.RPC[r.role]; {
		case len(urls) == 0:
		case r.role == config.RoleSubmitter:
			link.RPC = urls
		case number > len(urls):
			return nil, fmt.Errorf("no RPC provider was given for %s", r.id)
		default:
			link.RPC = urls[number-1 : number]
		}
		if r.role == config.RoleSubmitter {
			link.Rank = number - 1
		}
		// Drop any entry for this bridge that an interrupted run left behind.
		cfg.Bridges = slices.DeleteFunc(cfg.Bridges, func(o config.Bridge) bool { return o.Name == link.Name })
		cfg.Bridges = append(cfg.Bridges, link)
		// Only a config that a program has parsed is validated by its modules, and cfg may be new.
		if _, err := l.program.Parse(cfg.Encode(), ""); err != nil {
			return nil, err
		}
		list = append(list, cfg)
	}
	return list, nil
}

// writeGenesis replaces every copy of the genesis file, and creates the copies that the bridge nodes' configs refer to.
// If generateKeys replaced the listener and approver keys, it also deletes the old key files.
func (l *layout) writeGenesis(configs []*config.Config) error {
	copies, err := filepath.Glob(filepath.Join(l.Dir, "*", config.GenesisName))
	if err != nil {
		return err
	}
	for _, cfg := range configs {
		if cfg.GenesisFile == config.GenesisName {
			copies = append(copies, filepath.Join(l.Dir, cfg.ID, config.GenesisName))
		}
	}
	for _, path := range append(copies, filepath.Join(l.Dir, config.GenesisName)) {
		if err := replaceJSONFile(path, l.genesis); err != nil {
			return err
		}
	}
	if l.payments == nil {
		return nil
	}
	return errors.Join(os.RemoveAll(filepath.Join(l.Dir, "listeners")), os.RemoveAll(filepath.Join(l.Dir, "approvers")))
}

// replaceJSONFile atomically creates or replaces the file at path with the JSON encoding of v.
func replaceJSONFile(path string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return config.ReplaceFile(path, append(data, '\n'), 0o644)
}
