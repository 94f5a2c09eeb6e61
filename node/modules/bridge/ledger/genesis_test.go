package ledger

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

func TestGenesisWithBridges(t *testing.T) {
	g := bridgeGenesis()
	data, err := json.Marshal(g)
	if err != nil {
		t.Fatal(err)
	}
	back, err := chain.ParseGenesis(data, Module{})
	if err != nil {
		t.Fatalf("%v in %s", err, data)
	}
	if !reflect.DeepEqual(back, g) {
		t.Errorf("%s\nread back as %+v", data, back)
	}
	_, s := newChain(t, g)
	b, err := s.Bridge("eth")
	if err != nil || !reflect.DeepEqual(b.Config, Bridges(g)[0]) || b.NextWithdrawal != 1 || b.Events != 0 {
		t.Fatalf("bridge %+v, %v", b, err)
	}
	sets := s.Sets(b)
	if want, _ := GenesisSets(g, "eth"); !reflect.DeepEqual(sets, want) {
		t.Errorf("sets %+v, the genesis file has %+v", sets, want)
	}
	for want, change := range map[string]func(g *chain.Genesis, b *Config){
		"processor.bridge is set, but the chain has no bridges": func(g *chain.Genesis,
			_ *Config,
		) {
			g.Modules = nil
		},
		"processor.bridge: " + newWallet(1).pub.String() + " is not an Ethereum account": func(g *chain.Genesis,
			_ *Config,
		) {
			g.Processor.Bridge = newWallet(1).pub
		},
		"processor.bridge: the zero address cannot be a signer": func(g *chain.Genesis,
			_ *Config,
		) {
			g.Processor.Bridge = chain.PublicKey{}
		},
		"listeners: a chain with bridges needs a quorum above 0": func(g *chain.Genesis,
			_ *Config,
		) {
			g.Listeners = chain.SignerSet{}
		},
		"also appears in listeners": func(g *chain.Genesis,
			_ *Config,
		) {
			g.Approvers = g.Listeners
		},
		"also appears in the tokens": func(_ *chain.Genesis,
			b *Config,
		) {
			b.Assets[1].Token = newEVMWallet(20).key.Address()
		},
		`bridges[0].name: "Eth" must be`: func(_ *chain.Genesis,
			b *Config,
		) {
			b.Name = "Eth"
		},
		"bridges[1].name: eth appears twice": func(g *chain.Genesis,
			b *Config,
		) {
			SetBridges(g, append(Bridges(g), *b)...)
		},
		"bridges[1].assets[0].asset: ETH appears twice": func(g *chain.Genesis,
			b *Config,
		) {
			SetBridges(g, append(Bridges(g), *b)...)
		},
		"bridges[0].chain_id: must not be zero": func(_ *chain.Genesis,
			b *Config,
		) {
			b.ChainID = 0
		},
		"bridges[0].contract: must not be zero": func(_ *chain.Genesis,
			b *Config,
		) {
			b.Contract = [20]byte{}
		},
		"bridges[1].contract: " + Bridges(g)[0].Contract.String() + " appears twice": func(g *chain.Genesis,
			b *Config,
		) {
			SetBridges(g, append(Bridges(g), *b)...)
		},
		"bridges[0].pay_gas: 10000001 exceeds the maximum": func(_ *chain.Genesis,
			b *Config,
		) {
			b.PayGas = maxPayGas + 1
		},
		"listeners and approvers: 101 keys": func(g *chain.Genesis,
			_ *Config,
		) {
			g.Listeners = signerSet(1, newEVMWallets(100, 98)...)
		},
		"bridges[0].pay_gas: must not be zero": func(_ *chain.Genesis,
			b *Config,
		) {
			b.PayGas = 0
		},
		"bridges[0].fee_account: is " + chain.ErrUnsafeKey.Error(): func(_ *chain.Genesis,
			b *Config,
		) {
			b.FeeAccount = chain.PublicKey{}
		},
		"bridges[0].assets: got 0, want 1 to": func(_ *chain.Genesis,
			b *Config,
		) {
			b.Assets = nil
		},
		"bridges[0].assets[0].asset: native cannot be a bridged asset": func(_ *chain.Genesis,
			b *Config,
		) {
			b.Assets[0].Asset = chain.NativeAsset
		},
		"bridges[0].assets[0].asset: gold already exists in balances": func(_ *chain.Genesis,
			b *Config,
		) {
			b.Assets[0].Asset = "gold"
		},
		"bridges[0].assets[1].token: 0x0000000000000000000000000000000000000000 app": func(_ *chain.Genesis,
			b *Config,
		) {
			b.Assets[1].Token = [20]byte{}
		},
		"bridges[0].assets[0].fee: 10 must be less than min_withdraw (10)": func(_ *chain.Genesis,
			b *Config,
		) {
			b.Assets[0].Fee = chain.NewAmount(10)
		},
	} {
		g := bridgeGenesis()
		change(g, &Bridges(g)[0])
		if err := g.Validate(); !errors.Is(err, chain.ErrBadGenesis) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	before := newExecutor(t, g)
	Bridges(g)[0].Assets[0].Fee = chain.NewAmount(4)
	if newExecutor(t, g).GenesisSource() == before.GenesisSource() {
		t.Error("the source does not cover the bridges")
	}
}

// Without the bridge module, an App could mint bridged assets. An executor whose genesis file predates the bridge must
// therefore refuse to execute blocks on a state that contains bridges.
func TestStateWithBridgesNeedsTheModule(t *testing.T) {
	b := newBridgeTest(t, bridgeGenesis(), newMinter())
	mint := newWallet(0).send(0, `{"type":"mint","asset":"ETH","n":5}`)
	stale := newExecutor(t, plainGenesis(), newMinter())
	tx, err := stale.Parse(mint)
	if err != nil {
		t.Fatal(err)
	}
	spec := statemachine.BuildSpec{Proposer: "a", Term: 1, NowMs: b.s.TimeMs()}
	if _, _, _, err := stale.Build(b.s.State, spec, []*statemachine.Tx{tx}); !errors.Is(err, chain.ErrBadGenesis) {
		t.Errorf("with a stale genesis file: %v", err)
	}
}

// The names of these Go types also appear in the OpenAPI document and in generated clients.
func TestNamesInClients(t *testing.T) {
	var names []string
	_, events := Module{}.Describe()
	for _, e := range events {
		names = append(names, e.Fields.Name())
	}
	slices.Sort(names)
	const want = "BridgeEventFields resolvedFields rotatedFields"
	if got := strings.Join(slices.Compact(names), " "); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
