package chain

import (
	"fmt"
	"slices"
)

// Module adds messages and state to a chain, for all versions of its App. A value of it is also the content of its
// section of the genesis file, and encodes to the JSON of that section. The zero value stands for the module's code
// alone, as in [ParseGenesis]. Only Validate and Genesis may depend on the content: all rules read the state.
//
// The bridge (node/modules/bridge/ledger) is the only module so far, and this interface may change with the second. Its
// keys of the state begin with "b/" or "c/", and the types of its events with "bridge.". No App can use these.
type Module interface {
	// Name returns the name of the section.
	Name() string
	// Read returns the module with the content of its section, which is among the fields of a genesis file. It
	// returns nil if the section is empty.
	Read(file *Fields) (Module, error)
	// Clone returns a copy that shares no memory.
	Clone() Module
	// Validate reports each problem of the section.
	Validate(g *Genesis, report func(format string, args ...any))
	// Genesis puts the module's entries of block 0. It returns the assets that exist from then on.
	Genesis(g *Genesis, put func(key, value []byte)) (assets []string)

	// Messages returns the types of the module's messages. No App of the chain may have one of these names.
	Messages() []ModuleMessageType
	// Describe returns the messages that any account may send, and all events.
	Describe() ([]MessageType, []EventType)
	// Wallets reports whether Ethereum wallets own accounts on a chain with this module, see [EVMAccount].
	Wallets() bool
	// Params decodes the module's parameters. get returns the value of a key, and false if there is none. The result
	// is kept until [Host.SetParam], and nobody may modify it. It is nil for a chain without the module.
	Params(get func(key []byte) ([]byte, bool, error), core CoreParams) (any, error)
	// CheckSupply may refuse that the App mints or burns an asset.
	CheckSupply(h Host, asset string) error
	// HasRole reports whether an account votes in the module, besides the listeners and approvers. Such an account
	// cannot change its own keys.
	HasRole(h Host, account PublicKey) bool
	// Call executes a request of the App, see [Context.Call]. It must keep all its state in the Host, so that
	// [Context.Try] can roll it back.
	Call(h Host, request any) (any, error)
}

// ModuleMessageType is a type of message of a [Module].
type ModuleMessageType struct {
	Name string
	// OfRole means that the module itself checks who may send the message. It must be the only one of its transaction,
	// and it bypasses [OnAdmit].
	OfRole bool
	Decode func(f *Fields) (ModuleMessage, error)
}

// ModuleMessage is a decoded message of a [Module].
type ModuleMessage interface {
	// Execute applies the message. After an error the whole transaction has no effect. Unlike an App, it has no limit
	// of accesses, and a panic ends the process.
	Execute(h Host) error
}

// CoreParams are the parameters of the chain that a [Module] reads. The keys are sorted.
type CoreParams struct {
	ChainID              string
	Processor            PublicKey // the key that signs blocks
	Listeners, Approvers SignerSet
}

// Call passes a request to the module of this name, and returns its answer. An App uses it through the module's own
// functions, such as ledger.Withdraw. It returns [ErrNoModule] or an error of the module.
func (c *Context) Call(module string, request any) (answer any, err error) {
	c.overlay.enter()
	err = ErrNoModule
	if i := slices.IndexFunc(c.overlay.modules, func(m activeModule) bool { return m.Name() == module }); i >= 0 {
		answer, err = c.overlay.modules[i].Call(Host{ctx: c, module: i}, request)
	}
	c.overlay.leave()
	return answer, err
}

// checkSupply calls [Module.CheckSupply] of each module, up to the first error.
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

// bridgeModule is the name of the bridge, and keyBridges the parameter that a state with bridges has. This package
// knows them in order to refuse such a chain without the module: an App could mint its assets.
const (
	bridgeModule = "bridges"
	keyBridges   = paramPrefix + bridgeModule
)

func hasBridgeModule(modules []Module) bool {
	return slices.ContainsFunc(modules, func(m Module) bool { return m.Name() == bridgeModule })
}

// activeModules returns the modules of the chain with their parameters in a state. It returns an error unless the state
// and the genesis have the same modules.
func (e *Executor) activeModules(s *State) ([]activeModule, error) {
	if s.params.hasBridges && !hasBridgeModule(e.genesis.Modules) {
		return nil, fmt.Errorf("%w: the state has bridges, but the genesis file has none, or this program was built "+
			"without that module (package cmd/cli/bridge)", ErrBadGenesis)
	}
	var active []activeModule
	for _, m := range e.genesis.Modules {
		p, err := s.ModuleParams(m)
		if err != nil {
			return nil, err
		}
		if p == nil {
			return nil, fmt.Errorf("%w: it has no parameters for the section %s", ErrBadState, m.Name())
		}
		active = append(active, activeModule{m, p})
	}
	return active, nil
}

// ModuleParams returns the result of [Module.Params] for this state. It is decoded once for all states that have the
// same parameters. So [LoadState] needs no list of modules.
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

// moduleMessage is a message of the module with this index in [Genesis.Modules].
type moduleMessage struct {
	ModuleMessage
	module int
}

func (m moduleMessage) execute(ex *execution, ctx *Context) error {
	return m.Execute(Host{ctx: ctx, execution: ex, module: m.module})
}

// moduleType is a type of message of the module with this index in [Genesis.Modules].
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
	if t.OfRole && !alone {
		return Message{}, notAlone(t.Name)
	}
	m, err := t.Decode(f)
	if err == nil {
		err = f.Err()
	}
	if err != nil {
		return Message{}, err
	}
	return Message{Type: t.Name, Value: m, own: moduleMessage{m, t.module}, ofRole: t.OfRole}, nil
}
