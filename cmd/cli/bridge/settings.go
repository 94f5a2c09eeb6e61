package bridge

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// groupKeys is the file of --keys.
type groupKeys struct {
	Processor chain.PublicKey `json:"processor"`
	Listeners chain.SignerSet `json:"listeners"`
	Approvers chain.SignerSet `json:"approvers"`
}

// setsFile is the file that `bridge change` writes and `bridge rotate` signs. It has all keys and settings, so the
// newest one replaces all earlier ones.
type setsFile struct {
	Keys    groupKeys           `json:"keys"`
	Bridges []ledger.Config     `json:"bridges"`
	Calls   []ledger.RotateCall `json:"calls"`
	// DeployedBy is the external transaction that has created the contract of the last bridge, if that one is new.
	DeployedBy block.Hash `json:"deployed_by,omitzero"`
}

// message returns the file as a message, which shares its memory.
func (f *setsFile) message() *ledger.RotateMessage {
	return &ledger.RotateMessage{
		Processor: f.Keys.Processor, Listeners: f.Keys.Listeners, Approvers: f.Keys.Approvers,
		Bridges: f.Bridges, Calls: f.Calls,
	}
}

// hash returns the hash of the sets that the file has for the contract of bridge i.
func (f *setsFile) hash(i int) [32]byte {
	sets := f.message().Sets(i)
	return sets.Hash()
}

func (f *setsFile) write(path string) error {
	text, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o600)
}

// index returns the position of a bridge, -1 if there is none of this name. The name may be empty if there is only one.
func (f *setsFile) index(name string) int {
	return slices.IndexFunc(f.Bridges, func(b ledger.Config) bool {
		return b.Name == name || name == "" && len(f.Bridges) == 1
	})
}

func readJSON(flag, path string, into any) error {
	data, err := os.ReadFile(path)
	if err == nil {
		err = strictjson.Decode(data, into)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", flag, path, err)
	}
	return nil
}

// readSetsFile reads a file that continues the bridges of a genesis file.
func readSetsFile(flag, path string, g *chain.Genesis) (*setsFile, error) {
	var f setsFile
	if err := readJSON(flag, path, &f); err != nil {
		return nil, err
	}
	if err := f.message().Check(ledger.Bridges(g)); err != nil {
		return nil, fmt.Errorf("%s %s: %w", flag, path, err)
	}
	return &f, nil
}

// settingsFlags name the operator's own files with the present keys and settings. A key signs for the contracts of
// these files, and never for those that a node reports.
type settingsFlags struct{ genesis, changed string }

func (s *settingsFlags) add(cmd *cobra.Command) {
	flagset.RequireString(cmd, &s.genesis, "genesis", "genesis.json of the chain (required)")
	s.addChanged(cmd)
}

func (s *settingsFlags) addChanged(cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.changed, "changed", "", "the newest file of bridge change that has taken effect")
}

// read returns the genesis file, and the present keys and settings.
func (s *settingsFlags) read() (*chain.Genesis, *setsFile, error) {
	g, err := loadGenesis(s.genesis)
	if err != nil {
		return nil, nil, fmt.Errorf("--genesis: %w", err)
	}
	if len(ledger.Bridges(g)) == 0 {
		return nil, nil, errNoBridges
	}
	if s.changed != "" {
		f, err := readSetsFile("--changed", s.changed, g)
		return g, f, err
	}
	keys := groupKeys{g.Processor.Bridge, g.Listeners, g.Approvers}
	return g, &setsFile{Keys: keys, Bridges: ledger.Bridges(g)}, nil
}

// bridge returns the genesis file, and one of the present bridges. The name may be empty if there is only one.
func (s *settingsFlags) bridge(name string) (*chain.Genesis, *ledger.Config, error) {
	g, f, err := s.read()
	if err != nil {
		return nil, nil, err
	}
	i := f.index(name)
	if i < 0 {
		return nil, nil, fmt.Errorf("--name is %q: want the name of a bridge; an added one needs --changed", name)
	}
	return g, &f.Bridges[i], nil
}

// contractConfig returns the way to the contract of a bridge. payer may be nil. A client skips the providers of other
// external chains, so one list serves all bridges.
func contractConfig(rpc []string, g *chain.Genesis, b *ledger.Config, payer *ethsig.PrivateKey) evm.Config {
	return evm.Config{URLs: rpc, ChainID: b.ChainID, Chain: g.ChainID, Contract: b.Contract, Key: payer}
}

// dial returns a client for the commands of an emergency. The fee has no cap, because a thief pays any price.
func dial(rpc []string, g *chain.Genesis, b *ledger.Config, payer *ethsig.PrivateKey) (*evm.Client, error) {
	cfg := contractConfig(rpc, g, b, payer)
	cfg.MaxFeeGwei = evm.AnyFee
	return evm.New(cfg)
}

// loadPayer returns the key of the flag --payer, nil without the flag.
func loadPayer(p *command.Program, path string) (*ethsig.PrivateKey, error) {
	if path == "" {
		return nil, nil
	}
	return p.LoadWalletKey(path)
}
