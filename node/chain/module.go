package chain

import (
	"fmt"
	"slices"
)

// Module adds messages and state to a chain, independently of the App's version. A Module value also holds the
// contents of the module's section in the genesis file, and marshals to that section's JSON. The zero value represents
// just the module's code, as passed to [ParseGenesis]. Only Validate and Genesis may depend on the section's contents.
// All other logic must read the state.
//
// The bridge (node/modules/bridge/ledger) is the only module so far, and this interface may change when a second one
// is added. The bridge's state keys start with "b/" or "c/", and its event types with "bridge.". Apps cannot use these
// prefixes.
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

	// Messages returns the module's message types. Apps on the same chain cannot use these type names.
	Messages() []ModuleMessageType
	// Describe returns the module's messages that any account may send, and all of its event types.
	Describe() ([]MessageType, []EventType)
	// Wallets reports whether Ethereum wallets own accounts on a chain with this module, see [EVMAccount].
	Wallets() bool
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

// Call passes a request to the named module and returns its response. Apps normally call it indirectly, through a
// module's own functions such as ledger.Withdraw. It returns [ErrNoModule] if the chain lacks the module, and
// otherwise any error from the module.
func (c *Context) Call(module string, request any) (answer any, err error) {
	c.overlay.beginContextCall()
	err = ErrNoModule
	if i := slices.IndexFunc(c.overlay.modules, func(m activeModule) bool { return m.Name() == module }); i >= 0 {
		answer, err = c.overlay.modules[i].Call(Host{ctx: c, module: i}, request)
	}
	c.overlay.endContextCall()
	return answer, err
}

// checkSupply calls [Module.CheckSupply] on each module, and returns the first error.
func (c *Context) checkSupply(asset string) error {
	for i, m := range c.overlay.modules {
		if err := m.CheckSupply(Host{ctx: c, module: i}, asset); err != nil {
			return err
		}
	}
	return nil
}

// activeModule is a module with its parameters at the beginning of a block.
type activeModule struct {
	Module
	params any
}

// bridgeModule is the name of the bridge module, and keyBridges is a parameter that exists only on chains with
// bridges. This package needs both so that it can refuse to run such a chain without the module, which would let an
// App mint bridged assets.
const (
	bridgeModule = "bridges"
	keyBridges   = paramPrefix + bridgeModule
)

func hasBridgeModule(modules []Module) bool {
	return slices.ContainsFunc(modules, func(m Module) bool { return m.Name() == bridgeModule })
}

// activeModules returns the chain's modules, with their parameters as of s. It returns an error if the state and the
// genesis file disagree about which modules exist.
func (e *Executor) activeModules(s *State) ([]activeModule, error) {
	if s.params.hasBridges && !hasBridgeModule(e.genesis.Modules) {
		return nil, fmt.Errorf("%w: the state contains bridges, but either the genesis file declares no bridges or "+
			"this binary lacks the bridge module (node/modules/bridge)", ErrBadGenesis)
	}
	var active []activeModule
	for _, m := range e.genesis.Modules {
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

// ModuleParams returns the result of [Module.Params] for this state. The result is decoded on first use, so that
// [LoadState] does not need to know the modules, and is shared by all states with the same parameters.
func (s *State) ModuleParams(m Module) (any, error) { return s.params.module(m, s.tree.Get) }

func (p *params) module(m Module, get func(key []byte) ([]byte, bool, error)) (any, error) {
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

func (m moduleMessage) execute(ex *execution, ctx *Context) error {
	return m.Execute(Host{ctx: ctx, execution: ex, module: m.module})
}

// moduleType is a ModuleMessageType together with the index of its module in [Genesis.Modules].
type moduleType struct {
	ModuleMessageType
	module int
}

func moduleTypes(modules []Module) (types []moduleType) {
	for i, m := range modules {
		for _, t := range m.Messages() {
			types = append(types, moduleType{t, i})
		}
	}
	return types
}

func (t *moduleType) decode(f *Fields, alone bool) (Message, error) {
	if t.Privileged && !alone {
		return Message{}, soleMessageError(t.Name)
	}
	m, err := t.Decode(f)
	if err == nil {
		err = f.Err()
	}
	if err != nil {
		return Message{}, err
	}
	return Message{Type: t.Name, Value: m, builtin: moduleMessage{m, t.module}, privileged: t.Privileged}, nil
}
