package command

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// Commander is implemented by an application that has commands of its own. A command with the name of a built-in one
// replaces it. The help lists the others under [GroupApplications], or under the heading in their GroupID.
type Commander interface{ Commands() []*cobra.Command }

// Program is the program that the commands belong to. Make one with [New].
type Program struct {
	config.Program
	// Apps are the code versions of the application, newest first.
	Apps    []chain.App
	modules []Module
	version string // set by the linker, or ""
}

// New returns a program, with the arguments of [Main].
func New(name string, modules []Module, versions ...chain.App) *Program {
	p := &Program{Program: config.Program{Name: name}, Apps: versions, modules: modules, version: version}
	for _, m := range modulesWith[ChainModule](p) {
		p.Modules = append(p.Modules, m.Chain())
	}
	return p
}

func (p *Program) validate() error {
	if err := p.Validate(); err != nil {
		return err
	}
	if len(p.Apps) == 0 {
		return fmt.Errorf("the program has no application: call cli.Main(%q, APP)", p.Program)
	}
	return nil
}

// executor returns an executor for a chain. It returns an error if the program has no code for the chain's version.
func (p *Program) executor(g *chain.Genesis) (*chain.Executor, error) {
	e, err := chain.New(g, p.Apps...)
	if err == nil && !e.HasCode(g.ChainVersion) {
		err = fmt.Errorf("%w: %q", chain.ErrNoCode, g.ChainVersion)
		var have []string
		for _, app := range p.Apps {
			have = append(have, strconv.Quote(app.CodeVersion()))
		}
		return nil, fmt.Errorf("%w; this %s has %s", err, p.Program, strings.Join(have, ", "))
	}
	return e, err
}

// genesisHash returns the hash of block 0. The error is [chain.ErrNoCode] if the program lacks the code of the chain's
// first version.
func (p *Program) genesisHash(g *chain.Genesis) (block.Hash, error) {
	executor, err := p.executor(g)
	if err != nil {
		return block.Hash{}, err
	}
	b, _, err := executor.Genesis(nil)
	if err != nil {
		return block.Hash{}, err
	}
	return b.Hash(), nil
}

// whereGenesisIs is a hint for the users of a program that cannot compute the hash of block 0.
const whereGenesisIs = `which is "genesis" in /v1/status of each node`

// givenGenesis returns the hash of block 0 that a user gives as text, or zero for no text. A program without the code
// of the chain's first version needs the text, and any other program compares it.
func (p *Program) givenGenesis(g *chain.Genesis, text string) (block.Hash, error) {
	_, err := p.executor(g)
	noCode := errors.Is(err, chain.ErrNoCode)
	switch {
	case err != nil && !noCode:
		return block.Hash{}, err
	case text == "" && noCode:
		return block.Hash{}, fmt.Errorf("%w: use --genesis-hash with the hash of block 0, %s", err, whereGenesisIs)
	case text == "":
		return block.Hash{}, nil
	}
	given, err := block.ParseHash(text)
	if err != nil {
		return given, fmt.Errorf("--genesis-hash: %w", err)
	}
	if noCode {
		return given, nil
	}
	hash, err := p.genesisHash(g)
	if err == nil && given != hash {
		err = fmt.Errorf("--genesis-hash is %s, but the genesis file's is %s", given, hash)
	}
	return given, err
}

// storedGenesis returns the hash of block 0 in a data directory, which must match the genesis file. A program that
// cannot make the block compares what it can without the code, which is everything but the application's part of the
// state.
func (p *Program) storedGenesis(r *blockstore.Reader, g *chain.Genesis) (block.Hash, error) {
	if r.Empty() {
		return block.Hash{}, errors.New("the directory has no chain")
	}
	stored, err := r.Block(0)
	if err != nil {
		return block.Hash{}, err
	}
	have := stored.Hash()
	want, err := p.genesisHash(g)
	if errors.Is(err, chain.ErrNoCode) {
		executor, err := chain.New(g, p.Apps...)
		if err != nil {
			return have, err
		}
		_, err = executor.AdoptGenesis(stored)
		return have, err
	}
	if err == nil && have != want {
		err = fmt.Errorf("the directory belongs to another chain: its genesis is %s, the genesis file's is %s", have,
			want)
	}
	return have, err
}

// trust has the values that a block or a proof is verified against. Unknown ones are zero.
type trust struct {
	signers *block.Signers
	chainID string
	genesis block.Hash
}

// keysFlag is the flag --keys: a file with an answer of /v1/keys.
type keysFlag struct{ file string }

func (f *keysFlag) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.file, "keys", "",
		"file with an answer of /v1/keys: refuses what a replaced processor key has signed above its rotation")
}

// read returns the unverified rotations of the file, none without the flag.
func (f *keysFlag) read() ([]block.Rotation, error) {
	var keys api.Keys
	if f.file == "" {
		return nil, nil
	}
	data, err := os.ReadFile(f.file)
	if err == nil {
		err = json.Unmarshal(data, &keys)
	}
	if err == nil && len(keys.Keys) == 0 {
		err = fmt.Errorf("%s is no answer of /v1/keys", f.file)
	}
	if err != nil {
		return nil, fmt.Errorf("--keys: %w", err)
	}
	return keys.Rotations(), nil
}

// merge verifies the rotations of the file, and returns the newer of the two lists.
func (f *keysFlag) merge(signers block.Signers, genesis block.Hash) (block.Signers, error) {
	rotations, err := f.read()
	if err != nil {
		return signers, err
	}
	if signers, err = signers.Merge(genesis, rotations); err != nil {
		err = fmt.Errorf("--keys: %w", err)
	}
	return signers, err
}

func addGenesisHash(cmd *cobra.Command, hash *string) {
	cmd.Flags().StringVar(hash, "genesis-hash", "",
		"hash of block 0 of the chain (default: that of the genesis file, if this program can compute it)")
}

// openTrust returns the values of a genesis file, or of the one that a config names, and of --genesis-hash. Each
// argument may be empty.
func (p *Program) openTrust(genesis, configFile, hash string) (t trust, err error) {
	g, err := p.openGenesis(genesis, configFile)
	if err != nil {
		return t, err
	}
	if g != nil {
		t = trust{signers: new(g.Signers()), chainID: g.ChainID}
	}
	switch {
	case g != nil && hash != "":
		t.genesis, err = p.givenGenesis(g, hash)
	case g != nil:
		if t.genesis, err = p.genesisHash(g); errors.Is(err, chain.ErrNoCode) {
			err = nil // see unboundNote
		}
	case hash != "":
		if t.genesis, err = block.ParseHash(hash); err != nil {
			err = fmt.Errorf("--genesis-hash: %w", err)
		}
	}
	return t, err
}

// checkChain compares the chain that a block or a proof names with the known values.
func (t trust) checkChain(id string, genesis block.Hash) error {
	if t.chainID != "" && t.chainID != id || !t.genesis.IsZero() && t.genesis != genesis {
		return fmt.Errorf("%w: %q with genesis block %s", api.ErrOtherChain, id, genesis)
	}
	return nil
}

// unboundNote returns a line if a signature was verified without the hash of block 0.
func (t trust) unboundNote(genesis block.Hash) string {
	if t.signers == nil || !t.genesis.IsZero() {
		return ""
	}
	return fmt.Sprintf("note: one key can sign several chains. This one has the genesis block %s: "+
		"use --genesis-hash to verify that it is yours\n", genesis)
}

// openGenesis loads a genesis file, or the one that a config names. It returns nil without both.
func (p *Program) openGenesis(genesis, configFile string) (*chain.Genesis, error) {
	if genesis == "" && configFile != "" {
		cfg, err := p.Load(configFile)
		if err != nil {
			return nil, err
		}
		genesis = cfg.Paths().Genesis
	}
	if genesis == "" {
		return nil, nil
	}
	return p.LoadGenesis(genesis)
}
