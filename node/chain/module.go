package chain

import (
	"fmt"
	"slices"
)

// Module adds messages and state to a chain, independently of the App's version. A Module value also holds the
// contents of the module's section in the genesis file, and marshals to that section's JSON. The zero value represents
// just the module's code, as passed to [ParseGenesis].
//
// Only baton itself can implement a module, because the executor requires additional methods. The bridge
// (node/modules/bridge/ledger) is the only module so far, and this interface may change when a second one is added.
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

// Rules is the part of a [Module] that the executor calls. Every module must implement it. These methods must read the
// state, and must not depend on the module's section of the genesis file.
//
// The bridge's state keys start with "b/" or "c/", and its event types with "bridge.". Apps cannot use these prefixes.
type Rules interface {
	Module

	// Messages returns the module's message types. Apps on the same chain cannot use these type names.
	Messages() []ModuleMessageType
	// Describe returns the module's messages that any account may send, and all of its event types.
	Describe() ([]MessageType, []EventType)
	// Params decodes the module's parameters from the state, which it reads through get. It returns nil if the chain
	// does not use the module. The result is cached until the next [Host.SetParam], and must not be modified.
	Params(get func(key []byte) ([]byte, bool, error), core CoreParams) (any, error)
	// CheckSupply returns an error if the App is not allowed to mint or burn the asset.
	CheckSupply(h Host, asset string) error
	// HasRole reports whether an account has a voting role in the module, other than listener or approver. Such an
	// account cannot change its own keys.
	HasRole(h Host, account PublicKey) bool
	// Call executes a request from the App (see [Context.Call]). It must keep all its state in the Host, so that
	// [Context.Try] can roll it back.
	Call(h Host, request any) (any, error)
}

// ModuleMessageType is a message type defined by a [Module].
type ModuleMessageType struct {
	Name string
	// Privileged is true if the message is restricted to certain senders, which the module checks itself. Such a
	// message must be alone in its transaction, and bypasses [OnAdmit].
	Privileged bool
	Decode     func(f *Fields) (ModuleMessage, error)
}

// ModuleMessage is a decoded message of a [Module].
type ModuleMessage interface {
	// Execute applies the message. If it returns an error, the whole transaction has no effect. Unlike an App's
	// handler, it has no state access limit, and a panic crashes the process.
	Execute(h Host) error
}

// CoreParams holds the chain parameters that are available to a [Module]. The signer sets are sorted by key.
type CoreParams struct {
	ChainID              string
	Processor            PublicKey // the key that signs blocks
	Listeners, Approvers SignerSet
}

// Call implements [Context.Call].
func (c *callContext) Call(module string, request any) (answer any, err error) {
	c.overlay.beginContextCall()
	err = ErrNoModule
	if i := slices.IndexFunc(c.overlay.modules, func(m activeModule) bool { return m.Name() == module }); i >= 0 {
		answer, err = c.overlay.modules[i].Call(Host{ctx: c, module: i}, request)
	}
	c.overlay.endContextCall()
	return answer, err
}

// checkSupply calls [Rules.CheckSupply] on each module, and returns the first error.
func (c *callContext) checkSupply(asset string) error {
	for i, m := range c.overlay.modules {
		if err := m.CheckSupply(Host{ctx: c, module: i}, asset); err != nil {
			return err
		}
	}
	return nil
}

// activeModule is a module with its parameters at the beginning of a block.
type activeModule struct {
	Rules
	params any
}

// bridgeModule is the name of the bridge module. A binary without that module must recognize a chain with bridges and
// refuse to run it, because an App could otherwise mint bridged assets.
const bridgeModule = "bridges"

// keyBridges is a parameter that exists only on chains with bridges. See [bridgeModule].
const keyBridges = paramPrefix + bridgeModule

func hasBridgeModule(modules []Module) bool {
	return slices.ContainsFunc(modules, func(m Module) bool { return m.Name() == bridgeModule })
}

// rulesOf returns the Rules of each module. It returns [ErrBadGenesis] for a module that does not implement them.
func rulesOf(modules []Module) ([]Rules, error) {
	all := make([]Rules, len(modules))
	for i, m := range modules {
		var ok bool
		if all[i], ok = m.(Rules); !ok {
			return nil, fmt.Errorf("%w: module %s (%T) has no rules for executing its messages",
				ErrBadGenesis, m.Name(), m)
		}
	}
	return all, nil
}

// allowsWallets reports whether Ethereum wallets own accounts on the chain (PROTOCOL B12).
func (e *Executor) allowsWallets() bool { return slices.ContainsFunc(e.modules, Rules.Wallets) }

// activeModules returns the chain's modules, with their parameters as of s. It returns an error if the state and the
// genesis file disagree about which modules exist.
func (e *Executor) activeModules(s *State) ([]activeModule, error) {
	isBridge := func(m Rules) bool { return m.Name() == bridgeModule }
	if s.params.hasBridges && !slices.ContainsFunc(e.modules, isBridge) {
		return nil, fmt.Errorf("%w: the state contains bridges, but either the genesis file declares no bridges or "+
			"this binary lacks the bridge module (node/modules/bridge)", ErrBadGenesis)
	}
	var active []activeModule
	for _, m := range e.modules {
		p, err := s.ModuleParams(m)
		if err != nil {
			return nil, err
		}
		if p == nil {
			return nil, fmt.Errorf("%w: the parameters of module %s are missing", ErrBadState, m.Name())
		}
		active = append(active, activeModule{m, p})
	}
	return active, nil
}

// ModuleParams returns the result of [Rules.Params] for this state. The result is decoded on first use, so that
// [LoadState] does not need to know the modules, and is shared by all states with the same parameters.
func (s *State) ModuleParams(m Rules) (any, error) { return s.params.module(m, s.tree.Get) }

func (p *params) module(m Rules, get func(key []byte) ([]byte, bool, error)) (any, error) {
	if decoded, ok := p.modules.Load(m.Name()); ok {
		return decoded, nil
	}
	decoded, err := m.Params(get, CoreParams{p.chainID, p.processor, p.listeners, p.approvers})
	if err != nil {
		return nil, err
	}
	p.modules.Store(m.Name(), decoded)
	return decoded, nil
}

// moduleMessage is a ModuleMessage together with the index of its module in [Genesis.Modules].
type moduleMessage struct {
	ModuleMessage
	module int
}

func (m moduleMessage) execute(ex *execution, ctx *callContext) error {
	return m.Execute(Host{ctx: ctx, execution: ex, module: m.module})
}

// moduleType is a ModuleMessageType together with the index of its module in [Genesis.Modules].
type moduleType struct {
	ModuleMessageType
	module int
}

func moduleTypes(modules []Rules) (types []moduleType) {
	for i, m := range modules {
		for _, t := range m.Messages() {
			types = append(types, moduleType{t, i})
		}
	}
	return types
}

func (t *moduleType) decode(f *Fields, alone bool) (txMessage, error) {
	if t.Privileged && !alone {
		return txMessage{}, soleMessageError(t.Name)
	}
	m, err := t.Decode(f)
	if err == nil {
		err = f.Err()
	}
	if err != nil {
		return txMessage{}, err
	}
	return txMessage{Type: t.Name, Value: m, builtin: moduleMessage{m, t.module}, privileged: t.Privileged}, nil
}
