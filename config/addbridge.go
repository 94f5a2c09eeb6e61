package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// BridgeOptions are the options of [Program.AddBridge].
type BridgeOptions struct {
	// Dir is the directory that [Program.Init] has written. No node of it may have run.
	Dir    string
	Bridge NewBridge
	// Apps is like [InitOptions.Apps].
	Apps []chain.App
	// Link is the way to the external chain, for the configs of the roles.
	Link Bridge
	// RPC has the providers of the roles that do not use those of Link, by role. Listeners and approvers need one for
	// each member, in the order of their numbers.
	RPC map[string][]string
}

// NewBridge is the part of [Program.AddBridge] that needs the bridge module. bridge.Deployment implements it.
type NewBridge interface {
	Name() string
	// AddTo adds the bridge to a genesis, with a made-up contract.
	AddTo(g *chain.Genesis)
	// Deploy creates the contract, puts it into the genesis, and returns its address and the block in which it is.
	Deploy(g *chain.Genesis) (contract ethsig.Address, start uint64, err error)
}

// BridgeResult lists what AddBridge wrote.
type BridgeResult struct {
	Name     string   `json:"name"`
	Contract string   `json:"contract"`
	Start    uint64   `json:"start"`
	Configs  []string `json:"configs"` // path of the config.json of each role
	// Submitters has the address of each submitter. They need Ether for gas.
	Submitters []string `json:"submitters"`
	// Needs is set if other users may not read a config. It has the steps on the machines of those roles.
	Needs []string `json:"needs,omitempty"`
}

// AddBridge adds a bridge to the files of a new cluster. The first one replaces the keys of the listeners and approvers
// by keys that the contract can verify, and gives each listener, approver and submitter its own directory, such as
// listener1.
func (p Program) AddBridge(opts BridgeOptions) (*BridgeResult, error) {
	b := &bridgeLayout{BridgeOptions: opts, program: p}
	if err := b.load(); err != nil {
		return nil, err
	}
	g := b.genesis
	if g.Processor.Bridge == (chain.PublicKey{}) {
		if err := b.generateKeys(); err != nil {
			return nil, err
		}
	}
	opts.Bridge.AddTo(g)
	configs, err := b.configs()
	if err := errors.Join(recordBlockZero(g, opts.Apps), err); err != nil {
		return nil, err
	}
	submitters, err := b.submitters()
	if err != nil {
		return nil, err
	}
	if err := b.writeKeys(); err != nil {
		return nil, err
	}
	contract, start, err := opts.Bridge.Deploy(g)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create the contract: %w", err), b.removeKeys())
	}
	res := &BridgeResult{
		Name: opts.Bridge.Name(), Contract: contract.String(), Start: start, Submitters: submitters,
	}
	for _, cfg := range configs {
		path := b.configPath(cfg.ID)
		res.Configs = append(res.Configs, path)
		mode := cfg.fileMode()
		if old, err := os.Stat(path); err == nil && cfg.private {
			mode = old.Mode().Perm()
		}
		if cfg.secret() {
			res.Needs = []string{accessHint(p.Name)}
		}
		err = errors.Join(err, replaceFile(path, cfg.Encode(), mode))
	}
	if err := errors.Join(err, recordBlockZero(g, opts.Apps), b.writeGenesis()); err != nil {
		return nil, fmt.Errorf("the contract %s exists, but its files could not be written: %w", res.Contract, err)
	}
	return res, nil
}

// bridgeLayout changes the files of a cluster.
type bridgeLayout struct {
	BridgeOptions
	program     Program
	genesis     *chain.Genesis
	processors  []*Config
	roles       []roleNode
	lastAPIPort int // the highest one of the nodes that exist

	payments *ethsig.PrivateKey // key of the processors for the contract, nil if they have one already
}

// roleNode is a listener, approver or submitter. key is nil if its file exists already.
type roleNode struct {
	role, id string
	key      *ethsig.PrivateKey
}

// load reads the files, and checks that no node has run.
func (b *bridgeLayout) load() (err error) {
	if b.genesis, err = b.program.LoadGenesis(filepath.Join(b.Dir, genesisName)); err != nil {
		return err
	}
	if b.genesis.Listeners.Quorum == 0 || b.genesis.Approvers.Quorum == 0 {
		return fmt.Errorf(
			"%s has no listeners or no approvers: write it with `%s init --listeners K/N --approvers K/N`", b.Dir,
			b.program)
	}
	paths, err := filepath.Glob(filepath.Join(b.Dir, "*", "config.json"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		cfg, err := b.program.Load(path)
		if err != nil {
			return err
		}
		if cfg.HasData() {
			return fmt.Errorf("%s has run: a bridge can only be added before the chain begins", cfg.ID)
		}
		if !cfg.Replica() {
			b.processors = append(b.processors, cfg)
		}
		if _, port, err := net.SplitHostPort(cfg.API.Listen); err == nil {
			n, _ := strconv.Atoi(port) // validated
			b.lastAPIPort = max(b.lastAPIPort, n)
		}
	}
	if len(b.processors) == 0 {
		return fmt.Errorf("%s has no processors", b.Dir)
	}
	submitters, err := filepath.Glob(filepath.Join(b.Dir, RoleSubmitter+"*", "keys", RoleSubmitter+".json"))
	for _, path := range submitters {
		b.roles = append(b.roles, roleNode{role: RoleSubmitter, id: filepath.Base(filepath.Dir(filepath.Dir(path)))})
	}
	for role, set := range map[string]*chain.SignerSet{
		RoleListener: &b.genesis.Listeners,
		RoleApprover: &b.genesis.Approvers,
	} {
		for i := range set.PublicKeys {
			b.roles = append(b.roles, roleNode{role: role, id: numbered(role, i)})
		}
	}
	slices.SortFunc(b.roles, func(x, y roleNode) int { return bytes.Compare([]byte(x.id), []byte(y.id)) })
	return err
}

// submitters returns the addresses of the submitters.
func (b *bridgeLayout) submitters() ([]string, error) {
	addresses := []string{}
	for _, r := range b.roles {
		if r.role != RoleSubmitter {
			continue
		}
		key, err := b.program.LoadWalletKey(filepath.Join(b.Dir, r.id, "keys", RoleSubmitter+".json"))
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, key.Address().String())
	}
	return addresses, nil
}

// generateKeys replaces the keys of the sets in the genesis.
func (b *bridgeLayout) generateKeys() (err error) {
	if b.payments, err = ethsig.GenerateKey(); err != nil {
		return err
	}
	g := b.genesis
	g.Processor.Bridge = chain.EVMAccount(b.payments.Address())
	sets := map[string]*chain.SignerSet{RoleListener: &g.Listeners, RoleApprover: &g.Approvers}
	g.Listeners.PublicKeys, g.Approvers.PublicKeys = []chain.PublicKey{}, []chain.PublicKey{}
	for i := range b.roles {
		r := &b.roles[i]
		set := sets[r.role]
		if set == nil {
			continue // a submitter has its key
		}
		if r.key, err = ethsig.GenerateKey(); err != nil {
			return err
		}
		set.PublicKeys = append(set.PublicKeys, chain.EVMAccount(r.key.Address()))
	}
	return nil
}

// writeKeys writes the new keys, before a contract depends on them.
func (b *bridgeLayout) writeKeys() error {
	if err := b.removeKeys(); err != nil { // those of an interrupted run
		return err
	}
	for _, r := range b.roles {
		if r.key == nil {
			continue
		}
		if err := writeRoleKey(b.Dir, r.id, r.role, r.key); err != nil {
			return errors.Join(err, b.removeKeys())
		}
	}
	if b.payments == nil {
		return nil
	}
	for _, cfg := range b.processors {
		if err := writeNew(cfg.Resolve(cfg.Keys.Bridge), EncodeWalletKey(b.payments), 0o600); err != nil {
			return errors.Join(err, b.removeKeys())
		}
	}
	return nil
}

// removeKeys removes what writeKeys has written.
func (b *bridgeLayout) removeKeys() error {
	var errs []error
	for _, r := range b.roles {
		if r.key != nil {
			errs = append(errs, os.RemoveAll(filepath.Join(b.Dir, r.id)))
		}
	}
	if b.payments != nil {
		for _, cfg := range b.processors {
			if err := os.Remove(cfg.Resolve(cfg.Keys.Bridge)); !errors.Is(err, os.ErrNotExist) {
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}

func (b *bridgeLayout) configPath(id string) string { return filepath.Join(b.Dir, id, "config.json") }

// configs returns the config of each role: a new one, or the present one with the bridge added to it.
func (b *bridgeLayout) configs() ([]*Config, error) {
	var list []*Config
	port := b.lastAPIPort - portAPI + portsPerNode // the first one behind those of the nodes that exist
	for _, r := range b.roles {
		cfg, err := b.program.Load(b.configPath(r.id))
		if errors.Is(err, os.ErrNotExist) {
			cfg, err = replicaConfig(r.id, b.processors, port, r.role), nil
			port += portsPerNode
		}
		if err != nil {
			return nil, err
		}
		file := "keys/" + r.role + ".json"
		switch r.role {
		case RoleListener:
			cfg.Keys.Listener = file
		case RoleApprover:
			cfg.Keys.Approver, cfg.Sync.Mode = file, "block" // it trusts no state of others
		case RoleSubmitter:
			cfg.Keys.Submitter = file
		}
		link := b.Link.withDefaults()
		link.Name = b.Bridge.Name()
		number, _ := strconv.Atoi(r.id[len(r.role):])
		switch urls := b.RPC[r.role]; {
		case len(urls) == 0:
		case r.role == RoleSubmitter:
			link.RPC = urls
		case number > len(urls):
			return nil, fmt.Errorf("there is no provider for %s", r.id)
		default:
			link.RPC = urls[number-1 : number]
		}
		if r.role == RoleSubmitter {
			link.Rank = number - 1
		}
		// of an interrupted run
		cfg.Bridges = slices.DeleteFunc(cfg.Bridges, func(o Bridge) bool { return o.Name == link.Name })
		cfg.Bridges = append(cfg.Bridges, link)
		if err := cfg.Validate(); err != nil {
			return nil, err
		}
		list = append(list, cfg)
	}
	return list, nil
}

// writeGenesis replaces all copies of the genesis file, and removes the keys that it no longer has.
func (b *bridgeLayout) writeGenesis() error {
	copies, err := filepath.Glob(filepath.Join(b.Dir, "*", genesisName))
	if err != nil {
		return err
	}
	for _, path := range append(copies, filepath.Join(b.Dir, genesisName)) {
		if err := replaceJSON(path, b.genesis); err != nil {
			return err
		}
	}
	if b.payments == nil {
		return nil
	}
	return errors.Join(os.RemoveAll(filepath.Join(b.Dir, "listeners")), os.RemoveAll(filepath.Join(b.Dir, "approvers")))
}

// replaceJSON replaces a file in one step, or creates it.
func replaceJSON(path string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return replaceFile(path, append(data, '\n'), 0o644)
}
