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
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

// Binary is the program that runs the nodes of a chain on this machine.
type Binary struct {
	config.Program
	// Apps are the code versions of the application, newest first.
	Apps []chain.App
	// ModuleNames are the names of the optional modules that the program links, such as "s3".
	ModuleNames []string
}

// MissingModule returns the error for a key, a flag or a URL that needs a module which the program lacks.
func MissingModule(what, module string) error {
	return fmt.Errorf("%s: this program was built without that module (package cmd/cli/%s)", what, module)
}

// NeedModule returns an error if a key or flag is used, and the program lacks its module.
func (b *Binary) NeedModule(what, module string, used bool) error {
	if used && !slices.Contains(b.ModuleNames, module) {
		return MissingModule(what, module)
	}
	return nil
}

// Open is [config.Program.Open]. It also refuses a config with the section of a module that the program lacks.
func (b *Binary) Open(path string) (*config.Node, error) {
	cfg, err := b.Load(path)
	if err != nil {
		return nil, err
	}
	return b.openFiles(path, cfg)
}

// openFiles is Open for a config that is loaded already.
func (b *Binary) openFiles(path string, cfg *config.Config) (*config.Node, error) {
	files, err := b.OpenFiles(cfg)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(
		b.NeedModule("bridges", "bridge", len(files.Config.Bridges) > 0),
		b.NeedModule("index.database", "index", files.Database != ""),
		b.NeedModule("backup.to", "s3", settings.IsBucketURL(files.Config.Backup.To)),
		b.NeedModule("object_store", "s3", files.Config.ObjectStore != config.ObjectStore{}),
	); err != nil {
		return nil, fmt.Errorf("config %s: %w", path, err)
	}
	return files, nil
}

// OpenNode is [Binary.Open] for a node that is about to start. If the node has no chain yet, the processor key must
// match the genesis file.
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
	if _, err := chain.New(n.Genesis, b.Apps...); err != nil {
		return nil, fmt.Errorf("genesis %s: %w", n.Config.Paths().Genesis, err)
	}
	if !n.Config.Replica() && !n.Config.HasData() {
		return n, n.CheckProcessorKey()
	}
	return n, nil
}

// OpenGenesis loads a genesis file, or the one that a config names. It returns nil without both.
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

// Executor returns an executor for a chain. It returns an error if the program has no code for the chain's version.
func (b *Binary) Executor(g *chain.Genesis) (*chain.Executor, error) {
	e, err := chain.New(g, b.Apps...)
	if err == nil && !e.HasCode(g.ChainVersion) {
		err = fmt.Errorf("%w: %q", chain.ErrNoCode, g.ChainVersion)
		var have []string
		for _, app := range b.Apps {
			have = append(have, strconv.Quote(app.CodeVersion()))
		}
		return nil, fmt.Errorf("%w; this %s has %s", err, b.Program, strings.Join(have, ", "))
	}
	return e, err
}

// GenesisHash returns the hash of [chain.Executor.BlockZero], with the errors of that method. dir may be nil.
func (b *Binary) GenesisHash(g *chain.Genesis, dir chain.GenesisStore) (block.Hash, error) {
	executor, err := chain.New(g, b.Apps...)
	if err != nil {
		return block.Hash{}, err
	}
	zero, err := executor.BlockZero(dir)
	if err != nil {
		return block.Hash{}, err
	}
	return zero.Hash(), nil
}

// StoppedDir is the path of a data directory as a [chain.GenesisStore]. The directory contributes nothing if it is
// missing, unreadable or in use.
type StoppedDir string

// GenesisFrom implements [chain.GenesisStore].
func (d StoppedDir) GenesisFrom(source [32]byte) (*block.Block, error) {
	r, err := blockstore.OpenReader(nil, string(d))
	if err != nil {
		return nil, nil //nolint:nilerr // the commands that need the directory report this
	}
	b, err := r.GenesisFrom(source)
	return b, errors.Join(err, r.Close())
}

// WhereGenesisIs is a hint for the users of a program that cannot compute the hash of block 0.
const WhereGenesisIs = `which is "genesis" in /v1/status of each node`

// GivenGenesis returns the hash of block 0, and checks it against the hash that a user has given as text, if any. The
// text is required only if the genesis file does not record block 0 and the program lacks the chain's first version.
func (b *Binary) GivenGenesis(g *chain.Genesis, text string) (block.Hash, error) {
	hash, err := b.GenesisHash(g, nil)
	noCode := errors.Is(err, chain.ErrNoCode)
	switch {
	case text == "" && noCode:
		return hash, fmt.Errorf("%w; or use --genesis-hash with the hash of block 0, %s", err, WhereGenesisIs)
	case text == "" || err != nil && !noCode:
		return hash, err
	}
	given, err := block.ParseHash(text)
	if err != nil {
		return given, fmt.Errorf("--genesis-hash: %w", err)
	}
	if !noCode && given != hash {
		return given, fmt.Errorf("--genesis-hash is %s, but the genesis file's is %s", given, hash)
	}
	return given, nil
}

// withStoredPeers returns the settings of a node with the peers of its newest configuration: the config file does not
// follow the changes of the members.
func withStoredPeers(files *config.Node) node.Config {
	cfg := config.NodeConfig(files)
	if stored, err := cfg.PeersFile().Read(); err == nil { // `run` reports an unreadable file
		cfg.Peer.Peers = stored.Contacts(cfg.Peer)
	}
	return cfg
}
