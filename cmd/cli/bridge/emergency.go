package bridge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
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
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// limitFlags are the flags --delay and --limit.
type limitFlags struct {
	delay  time.Duration
	limits map[string]string
}

// none is the value of --limit and --fee for an asset without one.
const none = "none"

func (f *limitFlags) add(cmd *cobra.Command, delay time.Duration) {
	cmd.Flags().DurationVar(&f.delay, "delay", delay,
		"how long new keys and payments above a limit wait, and the period of the limits")
	cmd.Flags().StringToStringVar(&f.limits, "limit", nil,
		"NAME=AMOUNT: how much of an asset is paid at once in a period, or "+none+" (required for a new asset)")
}

// seconds returns the delay.
func (f *limitFlags) seconds() (uint32, error) {
	if f.delay < 0 || f.delay%time.Second != 0 || f.delay.Seconds() > math.MaxUint32 {
		return 0, fmt.Errorf("--delay is %v: want whole seconds, up to 30 days", f.delay)
	}
	return uint32(f.delay / time.Second), nil
}

// apply sets the limits of the given assets. It returns the limits that name other assets, sorted by name.
func (f *limitFlags) apply(assets []ledger.Asset) (others []ledger.Limit, err error) {
	for _, a := range assets {
		if f.limits[a.Asset] == "" {
			return nil, fmt.Errorf("--limit has no amount for %s, so stolen keys could take all of it at once: "+
				"choose one, or write %[1]s=%s", a.Asset, none)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(f.limits)) {
		var limit chain.Amount
		if text := f.limits[name]; text != none {
			if limit, err = chain.ParseAmount(text); err != nil || limit.IsZero() {
				return nil, fmt.Errorf("--limit of %s is %q: want a whole number above 0, or %s", name, text, none)
			}
		}
		if i := slices.IndexFunc(assets, func(a ledger.Asset) bool { return a.Asset == name }); i >= 0 {
			assets[i].Limit = limit
		} else {
			others = append(others, ledger.Limit{Asset: name, Limit: limit})
		}
	}
	return others, nil
}

// applyToNew sets the delay of a new bridge, and the limits of its assets.
func (f *limitFlags) applyToNew(b *ledger.Config) error {
	others, err := f.apply(b.Assets)
	if len(others) > 0 {
		return fmt.Errorf("--limit: there is no --asset %s", others[0].Asset)
	}
	if err == nil {
		b.Delay, err = f.seconds()
	}
	return err
}

// deployAdvice returns what an operator has to know about a new bridge.
func deployAdvice(b *ledger.Config, submitters []string) string {
	var lines []string
	for _, address := range submitters {
		lines = append(lines, fmt.Sprintf("submitter %s needs Ether for gas: it pays nothing without\n", address))
	}
	for i := range b.Assets {
		if a := &b.Assets[i]; a.Limit.IsZero() {
			lines = append(lines, a.Asset+" has no --limit: one valid signed call can take all of it\n")
		}
	}
	return strings.Join(lines, "")
}

// quorumWarning returns a line if two quorums of n approvers need not share a member (PROTOCOL B6).
func quorumWarning(quorum, n int) string {
	if 2*quorum > n {
		return ""
	}
	return fmt.Sprintf("warning: %d of %d approvers are no majority, so hacked processors can show two chains and "+
		"withdraw on both\n", quorum, n)
}

// describeGuard returns the lines of `bridge status` about limits and the pause.
func describeGuard(b *api.Bridge) string {
	var lines []string
	for i := range b.Assets {
		if a := &b.Assets[i]; a.Limit != "" && a.Limit != "0" {
			lines = append(lines, fmt.Sprintf("  %s: payments above %s in %v wait as long\n", a.Asset, a.Limit,
				time.Duration(b.Delay)*time.Second))
		}
	}
	if until := time.UnixMilli(b.PausedUntilMs); time.Now().Before(until) {
		lines = append(lines, "  paused until "+until.UTC().Format(time.RFC3339)+"\n")
	}
	return strings.Join(lines, "")
}

// describeNewKeys returns the lines of `bridge status` about the keys and the change that wait for the delay.
func describeNewKeys(all *api.Bridges) string {
	if all.NewKeys == nil {
		return ""
	}
	k := &all.NewKeys.Keys
	what, keys := "a change takes", "  the keys stay\n"
	if !reflect.DeepEqual(k, all.Keys) {
		what = "NEW KEYS take"
		keys = fmt.Sprintf("  processor %s\n  %d of the listeners %s\n  %d of the approvers %s\n", k.Processor,
			k.Listeners.Quorum, strings.Join(k.Listeners.PublicKeys, " "),
			k.Approvers.Quorum, strings.Join(k.Approvers.PublicKeys, " "))
	}
	return fmt.Sprintf("%s effect at %s, unless two groups take that back\n", what,
		time.UnixMilli(all.NewKeys.DueMs).UTC().Format(time.RFC3339)) + keys + output.Lines("  ", all.NewKeys.Changes)
}

const notDecided = "voted, but NOT DECIDED: more members have to vote for the same"

// vote sends a member's vote, and prints whether it was the deciding one. decisions are the types of the events that
// the deciding vote emits.
func vote(cmd *cobra.Command, f *command.TxFlags, message any, decisions ...string) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	receipt, err := f.Submit(cmd, text)
	if err != nil {
		return command.IgnoreNotSent(err)
	}
	result := notDecided
	for _, e := range receipt.Events.List() {
		if slices.Contains(decisions, e.Type) {
			result = "decided"
		}
	}
	return output.Result(cmd, f.AsJSON, receipt, "%s (transaction %s in block %d)\n", result, receipt.Hash,
		receipt.Height)
}

const groupsLong = "A group is the processor (keys/bridge.json), a quorum of the listeners, or a quorum of the\n" +
	"approvers. Each member votes with its own --key.\n"

func newBridgeGuardCmd(p *command.Program, action ledger.EmergencyAction) *cobra.Command {
	var (
		tx command.TxFlags
		to externalFlags
	)
	short, long := "Vote to pause a bridge",
		"pause needs one group. For the bridge's delay and a day, the chain rejects withdrawals, and the\n"+
			"contract deposits and payments. The group can pause again after twice that time.\n"
	switch action {
	case ledger.EmergencyResume:
		short, long = "Vote to end the pause of a bridge", "resume needs two groups, and ends a pause.\n"
	case ledger.EmergencyStop:
		short, long = "Vote to stop the payments that wait for the delay",
			"stop needs one group. All payments above a limit that wait in the contract return to their accounts.\n"
	case ledger.EmergencyPause:
	}
	cmd := &cobra.Command{
		Use: action.String() + " --api URL[,URL..] --rpc URL --genesis FILE --key FILE", Short: short,
		Long: long + groupsLong +
			"A submitter sends the votes to the contract. `bridge direct` needs no chain.\n" + command.TxLong,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			g, own, err := ownBridge(cmd, tx.Genesis, to.name)
			if err != nil {
				return err
			}
			key, err := p.LoadWalletKey(tx.Key)
			if err != nil {
				return err
			}
			to.api = tx.API
			to.name = own.Name
			ctx, c, done, err := to.open(cmd, nil)
			if err != nil {
				return err
			}
			defer done()
			if err := confirmContract(own, c.bridge); err != nil {
				return err
			}
			round, err := c.external.AgreedRound(ctx, action)
			if err != nil {
				return fmt.Errorf("read the contract's round: %w", err)
			}
			m := own.EmergencyVote(g.ChainID, action, round, key)
			return vote(cmd, &tx, m, ledger.EventEmergency)
		},
	}
	tx.Add(cmd, p)
	cmd.Flags().StringVar(&to.name, "name", "", "name of the bridge (default: the only one)")
	addRPC(cmd, &to.rpc)
	cobra.CheckErr(cmd.MarkFlagRequired("genesis"))
	return cmd
}

func newBridgeFeeCmd(p *command.Program) *cobra.Command {
	var (
		tx         command.TxFlags
		m          ledger.SetFeeMessage
		fee, least string
	)
	cmd := &cobra.Command{
		Use:   "fee --api URL[,URL..] --key FILE --name NAME --asset NAME --fee N --min-withdraw N",
		Short: "Vote for another fee of withdrawals", Args: cobra.NoArgs,
		Long: "fee takes effect when two groups have voted for the same amounts. Open withdrawals keep their fee.\n" +
			groupsLong + command.TxLong,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if m.Fee, err = chain.ParseAmount(fee); err != nil {
				return fmt.Errorf("--fee is %q: %w", fee, err)
			}
			if m.MinWithdraw, err = chain.ParseAmount(least); err != nil {
				return fmt.Errorf("--min-withdraw is %q: %w", least, err)
			}
			return vote(cmd, &tx, m, ledger.EventFeeSet)
		},
	}
	tx.Add(cmd, p)
	flagset.RequireString(cmd, &m.Bridge, "name", "name of the bridge (required)")
	flagset.RequireString(cmd, &m.Asset, "asset", "asset, by its name on the chain (required)")
	flagset.RequireString(cmd, &fee, "fee", "fee of a withdrawal, for the payer of its gas (required)")
	flagset.RequireString(cmd, &least, "min-withdraw", "smallest withdrawal, above the fee (required)")
	return cmd
}

// directFlags are those of `bridge direct`.
type directFlags struct {
	genesis, name    string
	key, payer, sets string
	rpc, signatures  []string
	timeout          time.Duration
}

func newBridgeDirectCmd(p *command.Program) *cobra.Command {
	var d directFlags
	cmd := &cobra.Command{
		Use:       "direct pause|resume|stop|rotate --genesis FILE --name NAME --rpc URL --key FILE [--payer FILE]",
		Short:     "Sign a call of the contract, and send it without the chain",
		ValidArgs: []string{"pause", "resume", "stop", "rotate"},
		Args:      cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		Long: "direct is for the day on which the processors are down or hacked. Without --payer it prints the\n" +
			"signature of --key. The last signer adds those of the others with --signature, and sends the\n" +
			"signed call with the gas of --payer. rotate with the present keys in --sets takes back announced\n" +
			"keys. The chain does not learn of the signed call: send the same votes to it when it works again.\n" +
			groupsLong,
		RunE: func(cmd *cobra.Command, args []string) error { return d.run(cmd, p, args[0]) },
	}
	flagset.AddKey(cmd, &d.key)
	addRPC(cmd, &d.rpc)
	f := cmd.Flags()
	flagset.RequireString(cmd, &d.genesis, "genesis", "genesis.json of the chain (required)")
	flagset.RequireString(cmd, &d.name, "name", "name of the bridge (required)")
	f.StringVar(&d.sets, "sets", "", "file with the keys for rotate, as in bridge rotate")
	f.StringVar(&d.payer, "payer", "", "key file of the external account that sends the signed call")
	f.StringSliceVar(&d.signatures, "signature", nil, "signature of another member; may be repeated")
	f.DurationVar(&d.timeout, "timeout", 5*time.Minute, "how long to wait for the external chain")
	return cmd
}

func (d *directFlags) run(cmd *cobra.Command, p *command.Program, what string) error {
	g, b, err := ownBridge(cmd, d.genesis, d.name)
	if err != nil {
		return err
	}
	key, err := p.LoadWalletKey(d.key)
	if err != nil {
		return err
	}
	cfg := evm.Config{URLs: d.rpc, ChainID: b.ChainID, Chain: g.ChainID, Contract: b.Contract}
	if d.payer != "" {
		if cfg.Key, err = p.LoadWalletKey(d.payer); err != nil {
			return err
		}
	}
	external, err := evm.New(cfg)
	if err != nil {
		return err
	}
	defer external.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), d.timeout)
	defer cancel()
	order, err := d.order(ctx, external, g, what)
	if err != nil {
		return err
	}
	own := block.Signature(key.Sign(order.digest))
	if cfg.Key == nil {
		return output.Text(cmd, "%x\n", own[:])
	}
	signatures, err := sortSignatures(order.digest, append(d.signatures, fmt.Sprintf("%x", own[:])))
	if err != nil {
		return err
	}
	tx, err := external.Call(ctx, order.call(signatures))
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if err := output.Text(cmd, "the contract has accepted the signed call in transaction %s\n", tx); err != nil ||
		order.configure == nil {
		return err
	}
	return printRotation(ctx, cmd, external, order.configure)
}

// printRotation prints the effect of a signed call for keys. With a wrong file, a signed call to take keys back only
// announces further ones, and those of a thief still wait.
func printRotation(ctx context.Context, cmd *cobra.Command, external *evm.Client, o *ledger.SignedConfigureCall) error {
	keys, err := external.AgreedKeys(ctx)
	if err != nil {
		return fmt.Errorf("read the version of the contract's keys: %w", err)
	}
	if keys.Version < o.Version {
		return errors.New("NOTHING IS TAKEN BACK: these are not the contract's present keys and settings, so they " +
			"are only announced. To take keys back, correct --sets and give each file of `bridge change` as " +
			"--changed. To install new keys, repeat the command after the delay")
	}
	return output.Text(cmd, "the contract has these keys as version %d, and no others wait.\n"+
		"Vote for the same keys with bridge rotate, or the next rotation will not reach the contract.\n", o.Version)
}

// directOrder is a call of the contract without signatures: new sets, or else an action.
type directOrder struct {
	digest    [32]byte
	configure *ledger.SignedConfigureCall
	guard     ledger.SignedEmergencyCall
}

func (o *directOrder) call(signatures []byte) []byte {
	if o.configure != nil {
		o.configure.Signatures = signatures
		return contract.Configure(o.configure)
	}
	o.guard.Signatures = signatures
	return contract.Guard(&o.guard)
}

func (d *directFlags) order(ctx context.Context, external *evm.Client, g *chain.Genesis, what string,
) (*directOrder, error) {
	b := ledger.Bridges(g).Bridge(d.name)
	for _, action := range ledger.EmergencyActions() {
		if action.String() == what {
			round, err := external.AgreedRound(ctx, action)
			o := &directOrder{guard: ledger.SignedEmergencyCall{Action: action, Round: round}}
			o.digest = b.EmergencyDigest(g.ChainID, action, o.guard.Round)
			return o, err
		}
	}
	f, err := readSetsFile("--sets", d.sets)
	if err != nil {
		return nil, err
	}
	m := f.message()
	if m.Change != nil {
		return nil, errors.New("--sets has a change, which the chain has to make first: use `bridge rotate`")
	}
	keys, err := external.AgreedKeys(ctx)
	if err != nil {
		return nil, err
	}
	m.Version = keys.Version + 1
	return &directOrder{digest: m.Digest(g.ChainID, b), configure: m.Call(b)}, nil
}

// sortSignatures returns the signatures by the addresses of their signers, each once.
func sortSignatures(digest [32]byte, texts []string) (all []byte, err error) {
	by := make(map[ethsig.Address][]byte)
	for _, text := range texts {
		var s block.Signature
		if err := s.UnmarshalText([]byte(text)); err != nil {
			return nil, fmt.Errorf("--signature: %w", err)
		}
		signer, ok := ethsig.Recover(digest, s)
		if !ok {
			return nil, fmt.Errorf("--signature %s is not valid", text)
		}
		by[signer] = s[:]
	}
	for _, signer := range slices.SortedFunc(maps.Keys(by), ethsig.Address.Compare) {
		all = append(all, by[signer]...)
	}
	return all, nil
}
