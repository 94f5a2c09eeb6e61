package operator

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/processor"
)

// Binary describes this executable: its name, and the application versions and modules that it contains.
type Binary struct {
	config.Program
	// Apps are the code versions of the application, latest first.
	Apps []chain.App
	// ModuleNames lists the optional modules linked into the binary, such as "s3".
	ModuleNames []string
}

// RequireModule returns an error if the config key or flag what is used, but the module that it requires is not linked
// into this binary.
func (b *Binary) RequireModule(what, module string, used bool) error {
	if used && !slices.Contains(b.ModuleNames, module) {
		return statemachine.MissingModuleError(what, module)
	}
	return nil
}

// Open is like [config.Program.Open], but also rejects a config that uses a module missing from this binary.
func (b *Binary) Open(path string) (*config.Node, error) {
	cfg, err := b.Load(path)
	if err != nil {
		return nil, err
	}
	return b.openFiles(path, cfg)
}

// openFiles is like Open, for a config that is already loaded.
func (b *Binary) openFiles(path string, cfg *config.Config) (*config.Node, error) {
	files, err := b.OpenFiles(cfg)
	if err != nil {
		return nil, err
	}
	var missing []error
	for _, r := range files.Requirements() {
		missing = append(missing, b.RequireModule(r.Key, r.Module, true))
	}
	if err := errors.Join(missing...); err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	return files, nil
}

// OpenNode is like [Binary.Open], with extra checks for a node that is about to start. The genesis file must be valid
// for the application and, if the node has no chain data yet, must match the processor key.
func (b *Binary) OpenNode(file string) (*config.Node, error) {
	cfg, err := b.Load(file)
	if err != nil {
		return nil, err
	}
	return b.OpenLoadedNode(file, cfg)
}

// OpenLoadedNode is [Binary.OpenNode] for a config that is already loaded.
func (b *Binary) OpenLoadedNode(file string, cfg *config.Config) (*config.Node, error) {
	n, err := b.openFiles(file, cfg)
	if err != nil {
		return nil, err
	}
	if _, err := statemachine.New(n.Genesis, b.Apps...); err != nil {
		return nil, fmt.Errorf("genesis %s: %w", n.Config.Paths().Genesis, err)
	}
	if !n.Config.IsReplica() && !n.Config.HasData() {
		return n, n.CheckProcessorKey()
	}
	return n, nil
}

// LoadForStart is [Binary.OpenForStart] for a config that is not loaded yet.
func (b *Binary) LoadForStart(file string) (*config.Node, error) {
	cfg, err := b.Load(file)
	if err != nil {
		return nil, err
	}
	return b.OpenForStart(file, cfg)
}

// OpenForStart is [Binary.OpenLoadedNode] for a node that will serve clients, so its listeners must also be protected.
func (b *Binary) OpenForStart(file string, cfg *config.Config) (*config.Node, error) {
	n, err := b.OpenLoadedNode(file, cfg)
	return n, errors.Join(err, cfg.CheckExposure())
}

// OpenGenesis loads the file genesis or, if that is empty, the genesis file that configFile refers to. It returns nil
// if both are empty.
func (b *Binary) OpenGenesis(genesis, configFile string) (*chain.Genesis, error) {
	if genesis == "" && configFile != "" {
		cfg, err := b.Load(configFile)
		if err != nil {
			return nil, err
		}
		genesis = cfg.Paths().Genesis
	}
	if genesis == "" {
		return nil, nil
	}
	return b.LoadGenesis(genesis)
}

// Executor returns an executor for the chain that g describes. It returns [statemachine.ErrNoCode] if this binary does
// not contain the chain's initial version.
func (b *Binary) Executor(g *chain.Genesis) (*statemachine.Executor, error) {
	e, err := statemachine.New(g, b.Apps...)
	if err == nil && !e.HasCode(g.ChainVersion) {
		err = fmt.Errorf("%w: %q", statemachine.ErrNoCode, g.ChainVersion)
		var have []string
		for _, app := range b.Apps {
			have = append(have, strconv.Quote(app.Version))
		}
		return nil, fmt.Errorf("%w; this %s has %s", err, b.Program, strings.Join(have, ", "))
	}
	return e, err
}

// GenesisHash returns the hash of block 0, as computed by [statemachine.Executor.BlockZero], and passes on that
// method's errors. dir may be nil.
func (b *Binary) GenesisHash(g *chain.Genesis, dir statemachine.GenesisStore) (block.Hash, error) {
	executor, err := statemachine.New(g, b.Apps...)
	if err != nil {
		return block.Hash{}, err
	}
	zero, err := executor.BlockZero(dir)
	if err != nil {
		return block.Hash{}, err
	}
	return zero.Hash(), nil
}

// StoppedDir implements [statemachine.GenesisStore] for the data directory at the given path. A directory that is
// missing, unreadable or in use is treated as empty.
type StoppedDir string

// GenesisFrom implements [statemachine.GenesisStore].
func (d StoppedDir) GenesisFrom(source [32]byte) (*block.Block, error) {
	r, err := blockstore.OpenPreview(nil, string(d))
	if err != nil {
		return nil, nil //nolint:nilerr // the commands that need the directory report this
	}
	b, err := r.GenesisFrom(source)
	return b, errors.Join(err, r.Close())
}

// GenesisHashHint tells users where to find the hash of block 0 when this binary cannot compute it.
const GenesisHashHint = `which is "genesis" in /v1/status of each node`

// ResolveGenesisHash returns the hash of block 0, and checks it against text, the user's --genesis-hash value, if that
// is not empty. text is required only if the genesis file does not record block 0 and this binary lacks the chain's
// first version.
func (b *Binary) ResolveGenesisHash(g *chain.Genesis, text string) (block.Hash, error) {
	hash, err := b.GenesisHash(g, nil)
	noCode := errors.Is(err, statemachine.ErrNoCode)
	switch {
	case text == "" && noCode:
		return hash, fmt.Errorf("%w; use --genesis-hash with the hash of block 0, %s", err, GenesisHashHint)
	case text == "" || err != nil && !noCode:
		return hash, err
	}
	given, err := block.ParseHash(text)
	if err != nil {
		return given, fmt.Errorf("--genesis-hash: %w", err)
	}
	if !noCode && given != hash {
		return given, fmt.Errorf("--genesis-hash is %s, but the genesis file has the hash %s", given, hash)
	}
	return given, nil
}

// withStoredPeers returns the node's configuration, with the peers replaced by the latest membership that the node has
// stored. The config file itself may be outdated.
func withStoredPeers(files *config.Node) processor.Config {
	cfg := processor.NewConfig(files)
	if stored, err := cfg.PeersFile().Read(); err == nil { // ignore errors: `run` reports an unreadable file
		cfg.Peers = stored.Contacts(cfg.PeerLink())
	}
	return cfg
}
