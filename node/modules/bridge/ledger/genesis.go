package ledger

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// Limits on the "bridges" section of the genesis file.
const (
	maxBridges      = 16
	maxBridgeAssets = 32
	// maxBridgeKeys is the maximum combined number of listeners and approvers. The contract stores all keys and tokens
	// in a single transaction, which must fit within the EIP-7825 gas limit. TestLargestSets in
	// node/test/bridge/evmtest measures the cost.
	maxBridgeKeys = 100
	// maxPayGas is the maximum Config.PayGas. It leaves a payment transaction enough gas to verify the signatures.
	maxPayGas = 10_000_000
	// maxDelay is the maximum Config.Delay: 30 days. A longer delay is probably a mistake, and would lock up key
	// changes and large payments.
	maxDelay = 30 * 24 * 60 * 60
)

var validBridgeName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,15}$`)

// Read implements [chain.Module].
func (Module) Read(file *chain.Fields) (chain.Module, error) {
	bridges, err := readBridges(file)
	if len(bridges) == 0 {
		return nil, err
	}
	return bridges, nil
}

// readBridges decodes the "bridges" field of file. If that field is not a list of objects, the error is recorded in
// file instead of being returned.
func readBridges(file *chain.Fields) (Module, error) {
	var bridges Module
	for i, f := range file.Objects(section) {
		b, err := chain.ReadFields[Config](f)
		if err != nil {
			return nil, fmt.Errorf("bridges[%d]: %w", i, err)
		}
		bridges = append(bridges, b)
	}
	return bridges, nil
}

// UnmarshalJSON decodes a bridge configuration with the same strict rules as the chain.
func (b *Config) UnmarshalJSON(data []byte) error {
	f, err := chain.ParseFields(data, "a bridge")
	if err == nil {
		*b, err = chain.ReadFields[Config](f)
	}
	return err
}

// Bridges returns the bridges in a genesis file, or nil if it has none. The result shares memory with g.
func Bridges(g *chain.Genesis) Module {
	for _, m := range g.Modules {
		if bridges, ok := m.(Module); ok {
			return bridges
		}
	}
	return nil
}

// SetBridges replaces the bridges in a genesis file. If no bridges are given, it removes the section.
func SetBridges(g *chain.Genesis, bridges ...Config) {
	g.Modules = slices.DeleteFunc(slices.Clone(g.Modules), func(m chain.Module) bool { return m.Name() == section })
	if len(bridges) > 0 {
		g.Modules = append(g.Modules, Module(bridges))
	}
}

// Clone implements [chain.Module].
func (m Module) Clone() chain.Module {
	c := slices.Clone(m)
	for i := range c {
		c[i].Assets = slices.Clone(m[i].Assets)
	}
	return c
}

// Genesis implements [chain.Module].
func (m Module) Genesis(g *chain.Genesis, put func(key, value []byte)) (assets []string) {
	put([]byte(keyBridges), m.encode())
	put([]byte(keyBridgeProcessor), encodeBridgeProcessor(g.Processor.Bridge))
	for i := range m {
		put(bridgeKey(m[i].Name), newProgress(len(m[i].Assets)).encode())
		for _, a := range m[i].Assets {
			assets = append(assets, a.Asset)
		}
	}
	return assets
}

func (m Module) encode() []byte {
	text, err := codec.CompactJSON(m)
	invariant(err == nil, "encode bridges: %v", err)
	return text
}

// Validate implements [chain.Module].
func (m Module) Validate(g *chain.Genesis, report func(format string, args ...any)) {
	if len(m) == 0 {
		report("bridges: the list is empty; omit the section instead")
		return
	}
	validateBridges(g, m, report)
}

// validateBridges checks bridges against each other, and against the keys and the balances of g.
func validateBridges(g *chain.Genesis, bridges []Config, report func(format string, args ...any)) {
	if len(bridges) > maxBridges {
		report("bridges: %d entries exceed the maximum of %d", len(bridges), maxBridges)
	}
	if p := bridgeKeysProblem(g.Processor.Bridge, &g.Listeners, &g.Approvers, bridges); p != "" {
		report("%s", p)
	}
	taken := map[string]string{}
	for asset := range g.Assets() {
		taken[asset] = "already exists in balances"
	}
	taken[chain.NativeAsset] = "cannot be a bridged asset"
	for i := range bridges {
		b := &bridges[i]
		bad := func(format string, args ...any) { report("bridges[%d].%s", i, fmt.Sprintf(format, args...)) }
		switch {
		case !validBridgeName.MatchString(b.Name):
			bad("name: %s must be 1 to 16 characters from a-z 0-9 -, starting with a letter",
				codec.Quote([]byte(b.Name)))
		case findBridge(bridges[:i], b.Name) != nil:
			bad("name: %s appears twice", b.Name)
		}
		for _, f := range []struct {
			field string
			zero  bool
		}{{"chain_id", b.ChainID == 0}, {"contract", b.Contract.IsZero()}, {"pay_gas", b.PayGas == 0}} {
			if f.zero {
				bad("%s: must not be zero", f.field)
			}
		}
		if b.Delay > maxDelay {
			bad("delay: %d exceeds the maximum of %d seconds", b.Delay, maxDelay)
		}
		if b.PayGas > maxPayGas {
			bad("pay_gas: %d exceeds the maximum of %d", b.PayGas, maxPayGas)
		}
		if slices.ContainsFunc(bridges[:i], func(o Config) bool {
			return o.ChainID == b.ChainID && o.Contract == b.Contract
		}) {
			bad("contract: %s appears twice, and each of its deposits would be credited twice", b.Contract)
		}
		if !block.IsSafeKey(b.FeeAccount) {
			bad("fee_account: is %s", chain.ErrUnsafeKey)
		}
		if n := len(b.Assets); n == 0 || n > maxBridgeAssets {
			bad("assets: got %d, want 1 to %d", n, maxBridgeAssets)
		}
		for j, a := range b.Assets {
			switch {
			case !codec.ValidName(a.Asset):
				bad("assets[%d].asset: %s must be 1 to %d characters from A-Z a-z 0-9 . _ : / -", j,
					codec.Quote([]byte(a.Asset)), codec.MaxNameBytes)
			case taken[a.Asset] != "":
				bad("assets[%d].asset: %s %s", j, a.Asset, taken[a.Asset])
			}
			taken[a.Asset] = "appears twice"
			if slices.ContainsFunc(b.Assets[:j], func(o Asset) bool { return o.Token == a.Token }) {
				bad("assets[%d].token: %s appears twice", j, a.Token)
			}
			if !a.Limit.IsZero() && b.Delay == 0 {
				bad("assets[%d].limit: needs a delay above 0", j)
			}
			if a.Fee.Cmp(a.MinWithdraw) >= 0 {
				bad("assets[%d].fee: %s must be less than min_withdraw (%s)", j, a.Fee, a.MinWithdraw)
			}
		}
	}
}

// bridgeKeysProblem describes the first reason why the bridge contracts would reject these keys, or returns "" if the
// keys are valid.
func bridgeKeysProblem(processor chain.PublicKey, listeners, approvers *chain.SignerSet, bridges []Config) string {
	if n := len(listeners.PublicKeys) + len(approvers.PublicKeys); n > maxBridgeKeys {
		return fmt.Sprintf("listeners and approvers: %d keys exceed the bridge maximum of %d", n, maxBridgeKeys)
	}
	seen := map[chain.PublicKey]string{}
	for i := range bridges {
		for _, a := range bridges[i].Assets {
			seen[chain.EVMAccount(a.Token)] = "the tokens" // including the zero address, which stands for Ether
		}
	}
	for _, group := range []struct {
		name string
		set  *chain.SignerSet
	}{
		{"processor.bridge", &chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{processor}}},
		{"listeners", listeners},
		{"approvers", approvers},
	} {
		if group.set.Quorum == 0 {
			return group.name + ": a chain with bridges needs a quorum above 0"
		}
		for _, k := range group.set.PublicKeys {
			a, ok := k.EVMAddress()
			switch {
			case !ok:
				return fmt.Sprintf("%s: %s is not an Ethereum account (24 zeros, then an address)", group.name, k)
			case a.IsZero():
				return group.name + ": the zero address cannot be a signer"
			case seen[k] != "":
				return fmt.Sprintf("%s: %s also appears in %s", group.name, a, seen[k])
			}
		}
		for _, k := range group.set.PublicKeys {
			seen[k] = group.name
		}
	}
	return ""
}

// Bridge returns the bridge of this name, or nil.
func (m Module) Bridge(name string) *Config { return findBridge(m, name) }

func findBridge(bridges []Config, name string) *Config {
	if i := slices.IndexFunc(bridges, func(b Config) bool { return b.Name == name }); i >= 0 {
		return &bridges[i]
	}
	return nil
}

// assetByName returns the bridge's asset with the given name, or nil.
func (b *Config) assetByName(name string) *Asset {
	if i := slices.IndexFunc(b.Assets, func(a Asset) bool { return a.Asset == name }); i >= 0 {
		return &b.Assets[i]
	}
	return nil
}

// assetByToken returns the bridge's asset for the given token address, or nil.
func (b *Config) assetByToken(token ethsig.Address) *Asset {
	if i := slices.IndexFunc(b.Assets, func(a Asset) bool { return a.Token == token }); i >= 0 {
		return &b.Assets[i]
	}
	return nil
}

// sets combines the given keys with the bridge's settings into the [Sets] that its contract stores.
func (b *Config) sets(processor chain.PublicKey, listeners, approvers *chain.SignerSet) Sets {
	addresses := func(s *chain.SignerSet) []ethsig.Address {
		list := make([]ethsig.Address, len(s.PublicKeys))
		for i, k := range s.Sorted() {
			list[i], _ = k.EVMAddress()
		}
		return list
	}
	s := Sets{
		ListenerQuorum: listeners.Quorum, ApproverQuorum: approvers.Quorum, PayGas: b.PayGas, Delay: b.Delay,
		Closed: b.Closed, Terms: b.termsHash(), Listeners: addresses(listeners), Approvers: addresses(approvers),
	}
	s.Processor, _ = processor.EVMAddress()
	for _, a := range b.Assets {
		s.Tokens = append(s.Tokens, a.Token)
		s.Limits = append(s.Limits, a.Limit)
	}
	return s
}

// termsHash computes [Sets.Terms], the hash of the bridge's configuration. It excludes Contract and Start, which are
// not known until the contract has been deployed.
func (b *Config) termsHash() block.Hash {
	c := *b
	c.Contract = ethsig.Address{}
	c.Start = 0
	return sha256.Sum256(Module{c}.encode())
}

// GenesisSets returns the initial keys and settings for the named bridge's contract, or false if there is no such
// bridge. It ignores the bridge's Contract and Start fields, so that the contract can be deployed before its address
// is written to the genesis file.
func GenesisSets(g *chain.Genesis, name string) (Sets, bool) {
	b := Bridges(g).Bridge(name)
	if b == nil {
		return Sets{}, false
	}
	return b.sets(g.Processor.Bridge, &g.Listeners, &g.Approvers), true
}
