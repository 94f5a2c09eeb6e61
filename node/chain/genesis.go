package chain

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/internal/codec"
)

// NativeAsset is the asset that exists on every chain, even if no account has any.
const NativeAsset = "native"

// maxSigners bounds the size of a [SignerSet].
const maxSigners = 1024

// Genesis is the content of a genesis file, which defines the initial state of a chain. Its JSON form is the file's.
type Genesis struct {
	// ChainID is the name of the chain. Every payload repeats it.
	ChainID string `json:"chain_id"`
	// ChainVersion is the code version that executes block 1.
	ChainVersion string `json:"chain_version"`
	// Created is the time of block 0. The block has it in milliseconds, the state in full.
	Created time.Time `json:"created"`
	// Processor holds the first key that signs blocks.
	Processor Processor `json:"processor"`
	// Root holds the keys that can replace a leaked processor key. No node needs them. A chain may have none.
	Root SignerSet `json:"root,omitzero"`
	// Listeners and Approvers are the external signers of the bridge and of upgrades.
	Listeners SignerSet `json:"listeners"`
	Approvers SignerSet `json:"approvers"`
	// Balances holds the initial amounts by account and asset, each above zero.
	Balances map[PublicKey]map[string]Amount `json:"balances"`
	// TxAccesses is how often one transaction may access the state: each call of a [Context] that reads or writes
	// counts, each entry that Range visits, and each 100 bytes of a write. It stops endless loops, and bounds the bytes
	// that a transaction stores. 0 means [DefaultTxAccesses].
	TxAccesses uint64 `json:"tx_accesses,omitempty"`
	// App is the section of the application, a JSON object. [Genesis.AppFields] reads it.
	App json.RawMessage `json:"app,omitempty"`
	// BlockZero is set by [Genesis.RecordBlockZero]. It is not part of the state.
	BlockZero BlockZeroRecord `json:"block0,omitzero"`
	// Modules have the other sections of the file, such as "bridges".
	Modules []Module `json:"-"`

	appFields *Fields
}

// DefaultTxAccesses is the limit of a chain that sets no other: some 10,000 times what a payment needs.
const DefaultTxAccesses = 100_000

// maxTxAccesses keeps a transaction shorter than the time after which a node counts it as an endless loop, see package
// cli.
const maxTxAccesses = 10_000_000

// AppFields returns the fields of the section "app", none if there is no such section. All calls return the same value.
// [App.Genesis] has to read every field, if only with [ReadFields]: a field that nobody reads is an error.
//
// The state root of block 0 covers the whole section. Settings of an App that are in the program instead are covered by
// nothing: nodes with different ones would have different states.
func (g *Genesis) AppFields() *Fields {
	if g.appFields != nil {
		return g.appFields
	}
	f := &Fields{}
	if len(g.App) > 0 {
		var err error
		if f, err = ParseFields(g.App, "the section app"); err != nil {
			f = &Fields{err: err} // Validate reports it
		}
	}
	g.appFields = f
	return f
}

func appLimits() limits { return limits{depth: maxPayloadDepth, values: 1 << 20} }

// canonicalApp returns the section "app" in the form that the state has. Equal content has the same form.
func (g *Genesis) canonicalApp() ([]byte, error) {
	v, err := scanJSON(g.App, appLimits())
	if err != nil {
		return nil, err
	}
	if _, err := newFields(v, "it"); err != nil {
		return nil, err
	}
	text := v.appendCanonical(nil)
	if len(text) > merkle.MaxValueBytes {
		return nil, fmt.Errorf("%d bytes, at most %d", len(text), merkle.MaxValueBytes)
	}
	return text, nil
}

// Processor is the processor's part of a [Genesis].
type Processor struct {
	PublicKey PublicKey `json:"public_key"`
	// Bridge is the [EVMAccount] of the key that signs payments. Only chains with bridges have it.
	Bridge PublicKey `json:"bridge,omitzero"`
}

// SignerSet is a set of keys, of which Quorum must sign. The order of the keys has no meaning. The empty set has quorum
// 0.
type SignerSet struct {
	Quorum     int         `json:"quorum"`
	PublicKeys []PublicKey `json:"public_keys"`
}

// MarshalJSON returns the content of a genesis file. It writes empty lists, never null, which the file does not allow.
func (g Genesis) MarshalJSON() ([]byte, error) {
	type plain Genesis // a type without this method
	c := plain(*g.clone())
	for _, s := range []*SignerSet{&c.Listeners, &c.Approvers} {
		if s.PublicKeys == nil {
			s.PublicKeys = []PublicKey{}
		}
	}
	text, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	for _, m := range g.Modules {
		section, err := json.Marshal(m)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.Name(), err)
		}
		text = fmt.Appendf(text[:len(text)-1], `,%q:%s}`, m.Name(), section)
	}
	return text, nil
}

// ParseGenesis reads and validates a genesis file. Unknown, missing and repeated fields are refused, and so is the
// section of a module that is not among modules. It returns [ErrBadGenesis] with a description.
func ParseGenesis(data []byte, modules ...Module) (*Genesis, error) {
	v, err := scanJSON(data, limits{depth: 1 + maxPayloadDepth, values: 1 << 24})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadGenesis, err)
	}
	f, err := newFields(v, "genesis")
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadGenesis, err)
	}
	g := &Genesis{ChainID: f.String("chain_id"), ChainVersion: f.String("chain_version")}
	created := f.String("created")
	processor := f.Object("processor")
	listeners := f.Object("listeners")
	approvers := f.Object("approvers")
	balances, _ := f.take("balances", kindObject)
	if f.Has("tx_accesses") {
		g.TxAccesses = f.Uint64("tx_accesses")
	}
	if f.Has("app") {
		app, _ := f.take("app", kindObject)
		g.App = app.appendCanonical(nil)
	}
	if f.Has("root") {
		if g.Root, err = ReadSignerSet(f.Object("root")); err != nil {
			return nil, fmt.Errorf("%w: root: %w", ErrBadGenesis, err)
		}
	}
	if f.Has("block0") {
		if g.BlockZero, err = readBlockZeroRecord(f.Object("block0")); err != nil {
			return nil, fmt.Errorf("%w: block0: %w", ErrBadGenesis, err)
		}
	}
	if g.Modules, err = readModules(f, modules); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadGenesis, err)
	}
	if err := f.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadGenesis, err)
	}
	g.Processor.PublicKey = processor.PublicKey("public_key")
	if processor.Has("bridge") {
		g.Processor.Bridge = processor.PublicKey("bridge")
	}
	if err := processor.Err(); err != nil {
		return nil, fmt.Errorf("%w: processor: %w", ErrBadGenesis, err)
	}
	if g.Listeners, err = ReadSignerSet(listeners); err != nil {
		return nil, fmt.Errorf("%w: listeners: %w", ErrBadGenesis, err)
	}
	if g.Approvers, err = ReadSignerSet(approvers); err != nil {
		return nil, fmt.Errorf("%w: approvers: %w", ErrBadGenesis, err)
	}
	if g.Created, err = time.Parse(time.RFC3339Nano, created); err != nil {
		return nil, fmt.Errorf("%w: created: %w", ErrBadGenesis, err)
	}
	if g.Balances, err = readBalances(balances); err != nil {
		return nil, fmt.Errorf("%w: balances: %w", ErrBadGenesis, err)
	}
	if err := g.Validate(); err != nil {
		return nil, err
	}
	return g, nil
}

// readModules returns those modules that have content in the fields of a genesis file.
func readModules(file *Fields, modules []Module) (used []Module, err error) {
	if file.Has(bridgeModule) && !hasBridgeModule(modules) && len(file.Objects(bridgeModule)) > 0 {
		return nil, errors.New(bridgeModule + ": this program was built without that module (package cmd/cli/bridge)")
	}
	for _, m := range modules {
		if !file.Has(m.Name()) {
			continue
		}
		if m, err = m.Read(file); err != nil {
			return nil, err
		}
		if m != nil {
			used = append(used, m)
		}
	}
	return used, nil
}

// wallets reports whether Ethereum wallets own accounts on the chain (PROTOCOL B12).
func (g *Genesis) wallets() bool { return slices.ContainsFunc(g.Modules, Module.Wallets) }

// ReadSignerSet reads an object with the fields quorum and public_keys. It does not check [SignerSet.Problem].
func ReadSignerSet(f *Fields) (SignerSet, error) {
	quorum := f.Uint64("quorum")
	list, _ := f.take("public_keys", kindArray)
	if err := f.Err(); err != nil {
		return SignerSet{}, err
	}
	if quorum > maxSigners {
		return SignerSet{}, fmt.Errorf("quorum %d, at most %d", quorum, maxSigners)
	}
	s := SignerSet{Quorum: int(quorum), PublicKeys: make([]PublicKey, len(list.list))}
	for i := range list.list {
		k, err := parsePublicKey(list.list[i].value.text)
		if err != nil || list.list[i].value.kind != kindString {
			return SignerSet{}, fmt.Errorf("public_keys[%d]: %w", i, ErrBadPublicKey)
		}
		s.PublicKeys[i] = k
	}
	return s, nil
}

func readBalances(v value) (map[PublicKey]map[string]Amount, error) {
	balances := make(map[PublicKey]map[string]Amount, len(v.list))
	for i := range v.list {
		name, holdings := v.list[i].name, v.list[i].value
		k, err := parsePublicKey(name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", codec.Quoted(name), err)
		}
		if _, twice := balances[k]; twice {
			return nil, fmt.Errorf("%s appears twice", k)
		}
		if holdings.kind != kindObject {
			return nil, fmt.Errorf("%s is %s, expected an object", k, holdings.kind)
		}
		byAsset := make(map[string]Amount, len(holdings.list))
		for j := range holdings.list {
			asset, number := holdings.list[j].name, holdings.list[j].value
			a, err := ParseAmount(string(number.text))
			if err != nil || number.kind != kindString {
				return nil, fmt.Errorf("%s: %s: not a string with a plain decimal integer below 2^256", k,
					codec.Quoted(asset))
			}
			byAsset[string(asset)] = a
		}
		balances[k] = byAsset
	}
	return balances, nil
}

// Validate returns all problems, joined, each as an [ErrBadGenesis].
func (g *Genesis) Validate() error {
	var problems []error
	report := func(format string, args ...any) {
		problems = append(problems, fmt.Errorf("%w: %s", ErrBadGenesis, fmt.Sprintf(format, args...)))
	}
	for _, f := range []struct{ field, value string }{{"chain_id", g.ChainID}, {"chain_version", g.ChainVersion}} {
		if !codec.ValidName(f.value) {
			report("%s: %s is not 1 to %d of the characters A-Z a-z 0-9 . _ : / -", f.field,
				codec.Quoted([]byte(f.value)),
				codec.MaxNameBytes)
		}
	}
	if g.Created.IsZero() || g.Created.UnixMilli() < 0 || g.Created.UTC().Year() > 9999 {
		report("created: %s is not between 1970 and 9999", g.Created.Format(time.RFC3339))
	}
	if !block.SafeKey(g.Processor.PublicKey) {
		report("processor.public_key: is %s", ErrUnsafeKey)
	}
	for _, s := range []struct {
		field string
		set   SignerSet
	}{{"listeners", g.Listeners}, {"approvers", g.Approvers}, {"root", g.Root}} {
		if p := s.set.Problem(); p != "" {
			report("%s: %s", s.field, p)
		}
	}
	if len(g.Root.PublicKeys) > block.MaxRootKeys || slices.Contains(g.Root.PublicKeys, g.Processor.PublicKey) {
		report("root: want at most %d public_keys, without the processor's", block.MaxRootKeys)
	}
	if g.TxAccesses > maxTxAccesses {
		report("tx_accesses: %d is above %d", g.TxAccesses, maxTxAccesses)
	}
	if len(g.App) > 0 {
		if _, err := g.canonicalApp(); err != nil {
			report("app: %v", err)
		}
	}
	if g.Processor.Bridge != (PublicKey{}) && !g.wallets() {
		report("processor.bridge: is only for a chain with bridges")
	}
	for i, m := range g.Modules {
		if slices.ContainsFunc(g.Modules[:i], func(other Module) bool { return other.Name() == m.Name() }) {
			report("%s: appears twice", m.Name())
		}
		m.Validate(g, report)
	}
	g.validateBalances(report)
	return errors.Join(problems...)
}

func (g *Genesis) validateBalances(report func(format string, args ...any)) {
	supply, fits, full := g.sumBalances()
	for asset := range supply {
		full = full && codec.ValidName(asset)
	}
	for k, byAsset := range g.Balances {
		full = full && block.SafeKey(k) && len(byAsset) <= maxHoldings
	}
	if !full {
		g.reportBalances(report)
	}
	if !fits {
		report("balances: all accounts together hold 2^256 or more of an asset")
	}
	if len(supply) > maxAssets {
		report("balances: %d assets, at most %d", len(supply), maxAssets)
	}
}

// reportBalances reports the invalid balances in a fixed order.
func (g *Genesis) reportBalances(report func(format string, args ...any)) {
	for _, k := range g.accounts() {
		byAsset := g.Balances[k]
		if !block.SafeKey(k) {
			report("balances.%s: is %s", k, ErrUnsafeKey)
		}
		if len(byAsset) == 0 {
			report("balances.%s: is empty", k)
		}
		if len(byAsset) > maxHoldings { // with larger amounts the account would not fit the state any more
			report("balances.%s: %d assets, at most %d", k, len(byAsset), maxHoldings)
		}
		for _, asset := range slices.Sorted(maps.Keys(byAsset)) {
			if !codec.ValidName(asset) {
				report("balances.%s: asset %s is not 1 to %d of the characters A-Z a-z 0-9 . _ : / -",
					k, codec.Quoted([]byte(asset)), codec.MaxNameBytes)
			}
			if byAsset[asset].IsZero() {
				report("balances.%s.%s: is zero", k, asset)
			}
		}
	}
}

// Problem describes the first problem of a set. It returns "" if there is none.
func (s *SignerSet) Problem() string {
	n := len(s.PublicKeys)
	sorted := s.Sorted()
	switch {
	case n > maxSigners:
		return fmt.Sprintf("%d public_keys, at most %d", n, maxSigners)
	case s.Quorum < 0 || s.Quorum > n:
		return fmt.Sprintf("quorum %d of %d public_keys", s.Quorum, n)
	case s.Quorum == 0 && n > 0:
		return "quorum 0 would allow everybody to act; it must be at least 1"
	case len(slices.Compact(sorted)) != n:
		return "a public key appears twice"
	}
	for _, k := range s.PublicKeys {
		if !block.SafeKey(k) {
			return fmt.Sprintf("%s is %s", k, ErrUnsafeKey)
		}
	}
	return ""
}

// Sorted returns a sorted copy of the keys.
func (s *SignerSet) Sorted() []PublicKey {
	keys := slices.Clone(s.PublicKeys)
	slices.SortFunc(keys, PublicKey.Compare)
	return keys
}

// accounts returns the accounts with a balance, sorted.
func (g *Genesis) accounts() []PublicKey {
	return slices.SortedFunc(maps.Keys(g.Balances), PublicKey.Compare)
}

// sumBalances returns the total of each asset. fits is false if a total exceeds 256 bits. full is false if an account
// has no balance or a zero balance.
func (g *Genesis) sumBalances() (total map[string]Amount, fits, full bool) {
	total = map[string]Amount{NativeAsset: {}}
	fits, full = true, true
	for _, byAsset := range g.Balances {
		full = full && len(byAsset) > 0
		for asset, a := range byAsset {
			sum, ok := total[asset].Add(a)
			total[asset], fits = sum, fits && ok
			full = full && !a.IsZero()
		}
	}
	return total, fits, full
}

// account returns the initial value of an account.
func (g *Genesis) account(k PublicKey) (a account) {
	byAsset := g.Balances[k]
	a.holdings = make([]holding, 0, len(byAsset))
	for asset, amount := range byAsset {
		a.holdings = append(a.holdings, holding{asset, amount})
	}
	slices.SortFunc(a.holdings, func(x, y holding) int { return strings.Compare(x.asset, y.asset) })
	return a
}

// clone returns a copy that shares no memory.
func (g *Genesis) clone() *Genesis {
	c := *g
	c.appFields, c.App = nil, bytes.Clone(g.App)
	c.Listeners.PublicKeys = slices.Clone(g.Listeners.PublicKeys)
	c.Approvers.PublicKeys = slices.Clone(g.Approvers.PublicKeys)
	c.Root.PublicKeys = slices.Clone(g.Root.PublicKeys)
	c.Modules = slices.Clone(g.Modules)
	for i, m := range c.Modules {
		c.Modules[i] = m.Clone()
	}
	c.Balances = make(map[PublicKey]map[string]Amount, len(g.Balances))
	for k, byAsset := range g.Balances {
		c.Balances[k] = maps.Clone(byAsset)
	}
	return &c
}
