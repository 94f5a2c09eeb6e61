package chain

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

// NativeAsset is the asset that exists on every chain, even if no account holds any of it.
const NativeAsset = "native"

// maxSigners is the maximum number of keys in a [SignerSet].
const maxSigners = 1024

// Genesis is the content of a genesis file, which defines the initial state of a chain. It marshals to the JSON format
// of that file.
type Genesis struct {
	// ChainID is the name of the chain. Every transaction must include it.
	ChainID string `json:"chain_id"`
	// ChainVersion is the code version that executes block 1.
	ChainVersion string `json:"chain_version"`
	// Created is the timestamp of block 0. The block header truncates it to milliseconds, while the state keeps its
	// full precision.
	Created time.Time `json:"created"`
	// Processor holds the initial block-signing key.
	Processor Processor `json:"processor"`
	// Root holds the offline keys that can replace a leaked processor key. Nodes never need the private keys. Root
	// keys are optional.
	Root SignerSet `json:"root,omitzero"`
	// Listeners and Approvers are the external signers who authorize bridge operations and confirm upgrades.
	Listeners SignerSet `json:"listeners"`
	Approvers SignerSet `json:"approvers"`
	// Balances holds the initial balances by account and asset. Every amount must be positive. It is filled in
	// for [App.Genesis] and by [ParseGenesis], but is nil in the result of [Genesis.Packed].
	Balances map[PublicKey]map[string]Amount `json:"balances"`
	// TxAccesses is the maximum number of state accesses per transaction. It stops infinite loops, and limits how much
	// a transaction can store. One access is counted for each [Context] call that reads or writes, for each entry that
	// Range visits, and for every 100 bytes written. Zero means 100,000.
	TxAccesses uint64 `json:"tx_accesses,omitempty"`
	// App holds the application's own settings as a JSON object. Read it with [Genesis.AppFields].
	App json.RawMessage `json:"app,omitempty"`
	// BlockZero is set by the command that writes the file, such as `init`. It is not part of the state.
	BlockZero BlockZeroRecord `json:"block0,omitzero"`
	// Modules holds the sections of the file that belong to modules, such as "bridges".
	Modules []Module `json:"-"`

	appFields *Fields
	packed    *packedBalances // the balances, if Balances is nil
}

// DefaultTxAccesses is the default for [Genesis.TxAccesses]. It is roughly 10,000 times what a payment needs.
const DefaultTxAccesses = 100_000

// maxTxAccesses is the highest allowed value of Genesis.TxAccesses. It keeps a transaction's running time below the
// timeout after which a node treats it as an infinite loop (see package cli).
const maxTxAccesses = 10_000_000

// AppFields returns the fields of the genesis file's "app" section, or an empty Fields if there is no such section.
// Repeated calls return the same value. [App.Genesis] must read every field, for example with [ReadFields], because an
// unread field is an error.
//
// Put settings that affect execution in this section. The state root of block 0 covers it, so all nodes are guaranteed
// to agree on it. Nothing checks settings that are built into the binary, and nodes that disagree on them would
// diverge.
func (g *Genesis) AppFields() *Fields {
	if g.appFields != nil {
		return g.appFields
	}
	f := &Fields{}
	if len(g.App) > 0 {
		var err error
		if f, err = ParseFields(g.App, "the app section"); err != nil {
			f = &Fields{err: err} // Validate reports this error too
		}
	}
	g.appFields = f
	return f
}

func appLimits() jsonscan.Limits {
	return jsonscan.Limits{Depth: appdef.MaxPayloadDepth, Values: 1 << 20}
}

// canonicalApp returns the "app" section as canonical JSON, the form in which it is stored in the state. Sections with
// equal content produce identical bytes.
func (g *Genesis) canonicalApp() ([]byte, error) {
	v, err := jsonscan.Scan(g.App, appLimits())
	if err != nil {
		return nil, err
	}
	if _, err := newFields(v, "the section"); err != nil {
		return nil, err
	}
	text := v.AppendCanonical(nil)
	if len(text) > merkle.MaxValueBytes {
		return nil, fmt.Errorf("the section has %d bytes, the limit is %d", len(text), merkle.MaxValueBytes)
	}
	return text, nil
}

// Processor holds the processors' public keys in a [Genesis].
type Processor struct {
	PublicKey PublicKey `json:"public_key"`
	// Bridge is the [EVMAccount] of the key with which the processors sign bridge payouts. It is set only on chains
	// with bridges.
	Bridge PublicKey `json:"bridge,omitzero"`
}

// SignerSet is a set of keys, of which Quorum must sign. The order of the keys is irrelevant. An empty set has a
// quorum of 0.
type SignerSet struct {
	Quorum     int         `json:"quorum"`
	PublicKeys []PublicKey `json:"public_keys"`
}

// MarshalJSON encodes g as a genesis file. Empty key lists are written as [] rather than null.
func (g Genesis) MarshalJSON() ([]byte, error) {
	type plain Genesis // drops the MarshalJSON method, to avoid infinite recursion
	c := plain(*g.Unpacked())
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

// ParseGenesis parses and validates a genesis file. It rejects unknown, missing and duplicate fields, and sections
// that belong to a module that is not in modules. Errors match [ErrBadGenesis].
func ParseGenesis(data []byte, modules ...Module) (*Genesis, error) {
	g, err := ParsePackedGenesis(data, modules...)
	if err != nil {
		return nil, err
	}
	return g.Unpacked(), nil
}

// ParsePackedGenesis is like [ParseGenesis], but the result is [Genesis.Packed].
func ParsePackedGenesis(data []byte, modules ...Module) (*Genesis, error) {
	balances := newBalanceReader(len(data))
	limits := jsonscan.Limits{Depth: 1 + appdef.MaxPayloadDepth, Values: 1 << 24}
	v, err := jsonscan.ScanStreaming(data, limits, "balances", balances.add)
	if syntax, ok := errors.AsType[*jsonscan.SyntaxError](err); ok {
		line := 1 + bytes.Count(data[:min(syntax.Offset, len(data))], []byte("\n"))
		return nil, fmt.Errorf("%w: line %d: %w: %s", ErrBadGenesis, line, jsonscan.ErrSyntax, syntax.Problem)
	}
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
	f.take("balances", jsonscan.KindObject)
	if f.Has("tx_accesses") {
		g.TxAccesses = f.Uint64("tx_accesses")
	}
	if f.Has("app") {
		app, _ := f.take("app", jsonscan.KindObject)
		g.App = app.AppendCanonical(nil)
	}
	if f.err != nil { // the sections below would inherit this error, and be blamed for it
		return nil, fmt.Errorf("%w: %w", ErrBadGenesis, f.err)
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
	if g.packed, err = balances.finish(); err != nil {
		return nil, fmt.Errorf("%w: balances: %w", ErrBadGenesis, err)
	}
	if err := g.Validate(); err != nil {
		return nil, err
	}
	return g, nil
}

// readModules reads each module's section of a genesis file, and returns the modules whose section is present and not
// empty.
func readModules(file *Fields, modules []Module) (used []Module, err error) {
	if file.Has(appdef.BridgeModule) && !hasBridgeModule(modules) && len(file.Objects(appdef.BridgeModule)) > 0 {
		return nil, appdef.MissingModuleError(appdef.BridgeModule, "bridge")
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

// allowsWallets reports whether Ethereum wallets own accounts on the chain (PROTOCOL B12).
func (g *Genesis) allowsWallets() bool { return slices.ContainsFunc(g.Modules, Module.Wallets) }

// ReadSignerSet reads an object with the fields quorum and public_keys. It does not check [SignerSet.Problem].
func ReadSignerSet(f *Fields) (SignerSet, error) {
	quorum := f.Uint64("quorum")
	list, _ := f.take("public_keys", jsonscan.KindArray)
	if err := f.Err(); err != nil {
		return SignerSet{}, err
	}
	if quorum > maxSigners {
		return SignerSet{}, fmt.Errorf("quorum %d exceeds the limit of %d", quorum, maxSigners)
	}
	s := SignerSet{Quorum: int(quorum), PublicKeys: make([]PublicKey, len(list.List))}
	for i := range list.List {
		k, err := parsePublicKey(list.List[i].Value.Text)
		if err != nil || list.List[i].Value.Kind != jsonscan.KindString {
			return SignerSet{}, fmt.Errorf("public_keys[%d]: %w", i, errBadPublicKey)
		}
		s.PublicKeys[i] = k
	}
	return s, nil
}

// maxGenesisProblems is how many problems [Genesis.Validate] describes. Every account of a large file may have the same
// problem.
const maxGenesisProblems = 10

// Validate checks g, and returns an error that matches [ErrBadGenesis]. It describes the first problems, one per line,
// and counts the rest.
func (g *Genesis) Validate() error {
	var problems []string
	omitted := 0
	report := func(format string, args ...any) {
		if len(problems) < maxGenesisProblems {
			problems = append(problems, fmt.Sprintf(format, args...))
		} else {
			omitted++
		}
	}
	for _, f := range []struct{ field, value string }{{"chain_id", g.ChainID}, {"chain_version", g.ChainVersion}} {
		if !codec.ValidName(f.value) {
			report("%s: %s is not a valid name (1 to %d characters from A-Z a-z 0-9 . _ : / -)", f.field,
				codec.Quote([]byte(f.value)),
				codec.MaxNameBytes)
		}
	}
	if g.Created.IsZero() || g.Created.UnixMilli() < 0 || g.Created.UTC().Year() > 9999 {
		report("created: %s is not between 1970 and 9999", g.Created.Format(time.RFC3339))
	}
	if !block.IsSafeKey(g.Processor.PublicKey) {
		report("processor.public_key is %s", ErrUnsafeKey)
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
		report("root: must have at most %d public_keys, and must not include the processor key", block.MaxRootKeys)
	}
	if g.TxAccesses > maxTxAccesses {
		report("tx_accesses: %d exceeds the limit of %d", g.TxAccesses, maxTxAccesses)
	}
	if len(g.App) > 0 {
		if _, err := g.canonicalApp(); err != nil {
			report("app: %v", err)
		}
	}
	if g.Processor.Bridge != (PublicKey{}) && !g.allowsWallets() {
		report("processor.bridge is set, but the chain has no bridges")
	}
	for i, m := range g.Modules {
		if slices.ContainsFunc(g.Modules[:i], func(other Module) bool { return other.Name() == m.Name() }) {
			report("section %s appears twice", m.Name())
		}
		m.Validate(g, report)
	}
	g.balances().validate(report)
	if omitted > 0 {
		problems[len(problems)-1] += fmt.Sprintf(", and %d more problems", omitted)
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrBadGenesis, strings.Join(problems, "\n"))
}

// Problem describes why the set is invalid, or returns "" if it is valid.
func (s *SignerSet) Problem() string {
	n := len(s.PublicKeys)
	sorted := s.Sorted()
	switch {
	case n > maxSigners:
		return fmt.Sprintf("%d public_keys, the limit is %d", n, maxSigners)
	case s.Quorum < 0 || s.Quorum > n:
		return fmt.Sprintf("quorum %d is out of range for %d public_keys", s.Quorum, n)
	case s.Quorum == 0 && n > 0:
		return "quorum must be at least 1"
	case len(slices.Compact(sorted)) != n:
		return "a public key appears twice"
	}
	for _, k := range s.PublicKeys {
		if !block.IsSafeKey(k) {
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

// cloneSettings returns a deep copy of g without the balances.
func (g *Genesis) cloneSettings() *Genesis {
	c := *g
	c.appFields, c.App = nil, bytes.Clone(g.App)
	c.Listeners.PublicKeys = slices.Clone(g.Listeners.PublicKeys)
	c.Approvers.PublicKeys = slices.Clone(g.Approvers.PublicKeys)
	c.Root.PublicKeys = slices.Clone(g.Root.PublicKeys)
	c.Modules = slices.Clone(g.Modules)
	for i, m := range c.Modules {
		c.Modules[i] = m.Clone()
	}
	c.Balances, c.packed = nil, nil
	return &c
}

// Signers returns the list of processor keys before any rotation.
func (g *Genesis) Signers() block.Signers {
	return block.Signers{First: block.Key(g.Processor.PublicKey), Root: g.Root.root()}
}

func (s *SignerSet) root() block.Root {
	return block.Root{Quorum: s.Quorum, PublicKeys: append([]block.Key{}, s.Keys()...)}
}

// Keys returns the keys of the set, sorted, and nil for the empty set.
func (s *SignerSet) Keys() (keys []block.Key) {
	for _, k := range s.Sorted() {
		keys = append(keys, block.Key(k))
	}
	return keys
}

// BlockZeroRecord is the "block0" section of a genesis file. It records the result of the App's Genesis function, so
// that a later binary can build block 0 even if that function has changed or has been removed.
type BlockZeroRecord struct {
	// Source is a hash of the rest of the file and the App's name. If the file has been edited since, the hash no
	// longer matches and the record is ignored.
	Source block.Hash `json:"source"`
	// StateRoot is the state root of block 0.
	StateRoot block.Hash `json:"state_root"`
}

// String returns the section as it appears in a genesis file.
func (r BlockZeroRecord) String() string {
	return fmt.Sprintf(`{"source":"%v","state_root":"%v"}`, r.Source, r.StateRoot)
}

func readBlockZeroRecord(f *Fields) (r BlockZeroRecord, err error) {
	source, root := f.String("source"), f.String("state_root")
	if err := f.Err(); err != nil {
		return r, err
	}
	if r.Source, err = block.ParseHash(source); err != nil {
		return r, fmt.Errorf("source: %w", err)
	}
	if r.StateRoot, err = block.ParseHash(root); err != nil {
		return r, fmt.Errorf("state_root: %w", err)
	}
	return r, nil
}

// Module adds messages and state to a chain, independently of the App's version. A Module value also holds the
// contents of the module's section in the genesis file, and marshals to that section's JSON. The zero value represents
// just the module's code, as passed to [ParseGenesis].
//
// Only baton itself can implement a module, because the executor requires additional methods. The interface
// may change in any release. For an example, see node/modules/bridge/ledger.
type Module interface {
	// Name returns the name of the module's section in the genesis file.
	Name() string
	// Read parses the module's section from the top-level fields of a genesis file, and returns a Module that holds
	// its contents. It returns nil if the section is empty.
	Read(file *Fields) (Module, error)
	// Clone returns a deep copy.
	Clone() Module
	// Validate calls report for each problem in the module's section.
	Validate(g *Genesis, report func(format string, args ...any))
	// Genesis calls put for each of the module's initial state entries. It returns the assets that the module creates.
	Genesis(g *Genesis, put func(key, value []byte)) (assets []string)
	// Wallets reports whether Ethereum wallets own accounts on a chain with this module, see [EVMAccount].
	Wallets() bool
}

func hasBridgeModule(modules []Module) bool {
	return slices.ContainsFunc(modules, func(m Module) bool { return m.Name() == appdef.BridgeModule })
}
