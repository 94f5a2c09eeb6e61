package bridge

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// setsFile is the file of --sets and --changed. Only one with a change has the fields after the keys.
type setsFile struct {
	Processor chain.PublicKey `json:"processor"`
	Listeners chain.SignerSet `json:"listeners"`
	Approvers chain.SignerSet `json:"approvers"`

	Version uint64        `json:"version,omitempty"`
	Change  ledger.Change `json:"change,omitzero"`
	// DeployedBy is the external transaction that has created the contract of the change.
	DeployedBy block.Hash `json:"deployed_by,omitzero"`
}

func readSetsFile(flag, path string) (*setsFile, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	var f setsFile
	if err := strictjson.Decode(data, &f); err != nil {
		return nil, fmt.Errorf("%s %s: %w", flag, path, err)
	}
	return &f, nil
}

func (f *setsFile) message() *ledger.RotateMessage {
	m := &ledger.RotateMessage{
		Version: f.Version, Processor: f.Processor, Listeners: f.Listeners, Approvers: f.Approvers,
	}
	if !reflect.ValueOf(f.Change).IsZero() {
		m.Change = &f.Change
	}
	return m
}

const changedFlag = "changed"

// withChanged gives the commands of a group the flag that bridgeGenesis reads.
func withChanged(group *cobra.Command) *cobra.Command {
	group.PersistentFlags().StringArray(changedFlag, nil,
		"file of bridge change that has taken effect since --genesis; repeat it, the oldest first")
	return group
}

// bridgeGenesis returns a genesis file with the bridges after the files of --changed. A key signs for the contracts and
// limits of these files, and never for those that a node reports.
func bridgeGenesis(cmd *cobra.Command, path string) (*chain.Genesis, error) {
	g, err := loadGenesis(path)
	if err != nil {
		return nil, fmt.Errorf("--genesis: %w", err)
	}
	paths, _ := cmd.Flags().GetStringArray(changedFlag) // none for a command without the flag
	for _, path := range paths {
		f, err := readSetsFile("--changed", path)
		if err != nil {
			return nil, err
		}
		if err := f.message().CheckChange(ledger.Bridges(g)); err != nil {
			return nil, fmt.Errorf("--changed %s: %w", path, err)
		}
		ledger.SetBridges(g, f.message().Bridges(ledger.Bridges(g))...)
	}
	return g, nil
}

// ownBridge is bridgeGenesis, and returns one of its bridges too. The name may be empty if there is only one.
func ownBridge(cmd *cobra.Command, path, name string) (*chain.Genesis, *ledger.Config, error) {
	g, err := bridgeGenesis(cmd, path)
	switch {
	case err != nil:
		return nil, nil, err
	case name == "" && len(ledger.Bridges(g)) == 1:
		return g, &ledger.Bridges(g)[0], nil
	case name == "":
		return nil, nil, fmt.Errorf("--name is missing: %s has %d bridges", path, len(ledger.Bridges(g)))
	case ledger.Bridges(g).Bridge(name) == nil:
		return nil, nil, fmt.Errorf("%s has no bridge %q: an added one needs --changed", path, name)
	}
	return g, ledger.Bridges(g).Bridge(name), nil
}

const notInGenesis = "and --genesis does not have it: nothing was sent. After a change of the bridge, add --changed"

// confirmContract returns an error if a node reports another contract than the operator's files have. It is enough for
// a vote to pause, which must not fail for a file of --changed that has only a limit.
func confirmContract(own *ledger.Config, b *api.Bridge) error {
	if own.ChainID != b.ChainID || own.Contract.String() != b.Contract {
		return fmt.Errorf("the node reports contract %q on chain %d, %s", b.Contract, b.ChainID, notInGenesis)
	}
	return nil
}

// confirmToken is confirmContract for a deposit: it also compares the token of an asset.
func confirmToken(cmd *cobra.Command, path string, b *api.Bridge, asset string, token ethsig.Address) error {
	_, own, err := ownBridge(cmd, path, b.Name)
	if err != nil {
		return err
	}
	same := func(a ledger.Asset) bool { return a.Asset == asset && a.Token == token }
	if !slices.ContainsFunc(own.Assets, same) {
		return fmt.Errorf("the node reports token %s for %s, %s", token, asset, notInGenesis)
	}
	return confirmContract(own, b)
}

// confirmBridges is confirmContract for a vote for keys: it compares the contract of each bridge, and its
// tokens, limits and delay. The chain would reject a vote that is made from outdated files.
func confirmBridges(g *chain.Genesis, all *api.Bridges) error {
	for _, b := range all.Bridges {
		own := ledger.Bridges(g).Bridge(b.Name)
		if own == nil || own.Delay != b.Delay || own.Closed != b.Closed ||
			!slices.EqualFunc(own.Assets, b.Assets, func(a ledger.Asset, reported api.BridgeAsset) bool {
				return a.Token.String() == reported.Token && a.Limit.String() == reported.Limit
			}) {
			return fmt.Errorf("the node reports a token or a setting of bridge %q, %s", b.Name, notInGenesis)
		}
		if err := confirmContract(own, &b); err != nil {
			return err
		}
	}
	return nil
}

func addCode(cmd *cobra.Command, path *string) {
	cmd.Flags().StringVar(path, "code", "",
		"Bridge.json of make contract, if the new contract has other code than this program")
}

// newContract describes the contract that a change needs.
type newContract struct {
	bridge ledger.Config // with the new contract
	origin contract.Origin
	sets   ledger.Sets
}

// newContractOf returns nil if the message needs no contract. code is the flag --code.
func newContractOf(g *chain.Genesis, m *ledger.RotateMessage, code string) (*newContract, error) {
	if err := m.CheckChange(ledger.Bridges(g)); err != nil {
		return nil, fmt.Errorf("the change: %w", err)
	}
	if m.Change == nil || m.Change.New.Name == "" {
		return nil, nil
	}
	n := newContract{bridge: m.Change.New, origin: contract.Origin{Version: m.Version}}
	n.sets = m.Call(&n.bridge).Sets
	if code != "" {
		data, err := os.ReadFile(code)
		if err == nil {
			n.origin.Code, err = contract.ParseArtifact(data)
		}
		if err != nil {
			return nil, fmt.Errorf("--code: %w", err)
		}
	}
	return &n, nil
}

// verify returns an error unless the file is for the next version of the keys, and its contract is what it claims.
func (f *setsFile) verify(ctx context.Context, g *chain.Genesis, next uint64, rpc []string, code string) error {
	if (f.message().Change != nil || f.Version != 0) && f.Version != next {
		return fmt.Errorf("--sets is for version %d of the keys, and the node reports %d as the next one: "+
			"write the file again", f.Version, next)
	}
	n, err := newContractOf(g, f.message(), code)
	if err != nil || n == nil {
		return err
	}
	if len(rpc) == 0 {
		return errors.New("--rpc is missing: the new contract has to be verified")
	}
	c, err := evm.New(evm.Config{URLs: rpc, ChainID: n.bridge.ChainID, Chain: g.ChainID, Contract: n.bridge.Contract})
	if err != nil {
		return err
	}
	defer c.Close()
	at, err := c.CheckDeployment(ctx, n.bridge.Contract, ethwire.Hash(f.DeployedBy), n.origin, n.sets)
	if err == nil && at != f.Change.New.Start {
		err = fmt.Errorf("it is in block %d, and start is %d", at, f.Change.New.Start)
	}
	if err != nil {
		return fmt.Errorf("the new contract: %w", err)
	}
	return nil
}

// changeFlags are those of `bridge change`.
type changeFlags struct {
	api                                 command.APIFlags
	genesis, sets, out, name, key, code string
	rpc, assets                         []string
	withdraws, fees                     map[string]string
	limits                              limitFlags
	deposits                            string
	newKeys                             bool
}

func newBridgeChangeCmd(p *command.Program) *cobra.Command {
	var c changeFlags
	cmd := &cobra.Command{
		Use: "change --api URL --genesis FILE --sets FILE --name NAME --out FILE [--asset NAME=0xTOKEN ...] " +
			"[--limit NAME=AMOUNT] [--delay DURATION] [--deposits closed] [--rpc URL --key FILE]",
		Short: "Prepare a further token or bridge, other limits, or the end of deposits", Args: cobra.NoArgs,
		Long: "change writes a file for which two of three groups then vote with `bridge rotate`. --asset adds\n" +
			"tokens to the bridge --name. If there is none of this name, it adds a bridge, with the fee account\n" +
			"and the gas of the first one. --limit changes a limit, and --delay the delay of all bridges.\n" +
			"--deposits closed lets a bridge refuse deposits, while its withdrawals go on.\n\n" +
			"A further bridge needs a contract, for which --key pays. --sets has the keys after the change,\n" +
			"as for `bridge rotate`. Other keys than the present ones need --new-keys.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := os.Stat(c.out); err == nil { // before a contract is paid for
				return fmt.Errorf("--out: %s exists, and may be needed for --changed: choose another file", c.out)
			}
			f, err := c.prepare(cmd, p)
			if err != nil {
				return err
			}
			text, err := json.MarshalIndent(f, "", "  ")
			if err == nil {
				err = os.WriteFile(c.out, append(text, '\n'), 0o600)
			}
			if err != nil {
				return err
			}
			return output.Text(cmd, "%s has the change: read it, and vote with `bridge rotate --sets %[1]s`\n  %s\n",
				c.out,
				strings.Join(f.Change.Describe(), "\n  "))
		},
	}
	c.api.Add(cmd, p, true, 5*time.Minute)
	f := cmd.Flags()
	flagset.RequireString(cmd, &c.genesis, "genesis", "genesis.json of the chain (required)")
	flagset.RequireString(cmd, &c.sets, "sets", "file with the keys (required)")
	flagset.RequireString(cmd, &c.out, "out", "file to write (required)")
	flagset.RequireString(cmd, &c.name, "name", "name of the bridge (required)")
	f.StringArrayVar(&c.assets, "asset", nil, "NAME=native or NAME=0xADDRESS: an asset to add; may be repeated")
	f.StringToStringVar(&c.withdraws, "min-withdraw", nil, "NAME=AMOUNT: smallest withdrawal of each --asset")
	f.StringToStringVar(&c.fees, "fee", nil, feeUsage)
	c.limits.add(cmd, 0)
	addCode(cmd, &c.code)
	f.StringVar(&c.deposits, "deposits", "", "closed or open: whether the contract takes deposits")
	f.BoolVar(&c.newKeys, "new-keys", false, "also replace the present keys by those of --sets")
	f.StringSliceVar(&c.rpc, "rpc", nil, "URL of one or more nodes of the external chain")
	f.StringVar(&c.key, "key", "", "key file of type secp256k1 that pays for a contract")
	return cmd
}

// change returns the change of the flags. A contract that it needs has a placeholder as its address.
func (c *changeFlags) change(ctx context.Context, g *chain.Genesis) (*ledger.Change, error) {
	if len(ledger.Bridges(g)) == 0 {
		return nil, errNoBridges
	}
	b := ledger.Bridges(g)[0]
	var err error
	if b.Assets, err = parseAssets(c.assets, c.withdraws, c.fees); err != nil {
		return nil, err
	}
	var change ledger.Change
	if change.Delay, err = c.limits.seconds(); err != nil {
		return nil, err
	}
	if ledger.Bridges(g).Bridge(c.name) != nil {
		change.Assets = b.Assets
		if change.Limits, err = c.limits.apply(b.Assets); err != nil {
			return nil, err
		}
		change.Deposits = c.deposits
		if c.deposits != "" || len(change.Assets)+len(change.Limits) > 0 {
			change.Bridge = c.name
		}
		return &change, nil
	}
	if c.deposits != "" {
		return nil, fmt.Errorf("--deposits: there is no bridge %q; an added one needs --changed", c.name)
	}
	c.limits.delay = time.Duration(cmp.Or(change.Delay, b.Delay)) * time.Second
	if err := c.limits.applyToNew(&b); err != nil {
		return nil, err
	}
	b.Name = c.name
	b.Contract = ethsig.Address{19: 1}
	b.Closed = false
	if b.ChainID, err = evm.ChainID(ctx, c.rpc); err != nil {
		return nil, fmt.Errorf("--rpc: %w", err)
	}
	change.New = b
	return &change, nil
}

// prepare returns the file, after it has deployed the contract that the change needs.
func (c *changeFlags) prepare(cmd *cobra.Command, p *command.Program) (*setsFile, error) {
	g, err := bridgeGenesis(cmd, c.genesis)
	if err != nil {
		return nil, err
	}
	f, err := readSetsFile("--sets", c.sets)
	if err != nil {
		return nil, err
	}
	ctx, api, done, err := c.api.Open(cmd.Context())
	if err != nil {
		return nil, err
	}
	defer done()
	now, err := api.Bridges(ctx)
	if err != nil {
		return nil, err
	}
	if err := confirmBridges(g, &now); err != nil {
		return nil, err
	}
	keys := bridge.KeysOf(f.Processor, f.Listeners, f.Approvers)
	if !c.newKeys && !reflect.DeepEqual(&keys, now.Keys) {
		return nil, fmt.Errorf("--sets %s does not have the present keys: add --new-keys to replace them", c.sets)
	}
	f.Version = now.Version + 1
	if cmd.Flags().Changed("delay") && c.limits.delay == 0 {
		return nil, errors.New("--delay is 0: a delay can be changed, but not removed")
	}
	f.DeployedBy = block.Hash{}
	change, err := c.change(ctx, g)
	if err != nil {
		return nil, err
	}
	f.Change = *change
	n, err := newContractOf(g, f.message(), c.code)
	if err != nil || n == nil {
		return f, err
	}
	if c.key == "" || len(c.rpc) == 0 {
		return nil, errors.New("--key and --rpc are needed to deploy the contract")
	}
	payer, err := p.LoadWalletKey(c.key)
	if err != nil {
		return nil, err
	}
	external, err := evm.New(evm.Config{URLs: c.rpc, ChainID: n.bridge.ChainID, Chain: g.ChainID, Key: payer})
	if err != nil {
		return nil, err
	}
	defer external.Close()
	d, err := external.DeployFrom(ctx, n.origin, n.sets)
	if err != nil {
		return nil, fmt.Errorf("deploy: %w", err)
	}
	f.DeployedBy = d.Tx
	f.Change.New.Contract = d.Contract
	f.Change.New.Start = d.Block
	return f, nil
}
