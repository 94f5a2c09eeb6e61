package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client/keyfile"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// bridgeOptions returns options that add a bridge named eth to a cluster. No contract is actually deployed.
func bridgeOptions(dir string) BridgeOptions {
	return BridgeOptions{
		Dir:  dir,
		Link: Bridge{RPC: []string{"http://127.0.0.1:8545"}},
		Bridge: &fakeBridge{
			Bridge: ledger.Config{
				Name: "eth", ChainID: 7, PayGas: 300_000,
				Assets: []ledger.Asset{{Asset: "ETH", MinWithdraw: chain.NewAmount(1)}},
			},
			Create: func(ledger.Sets) (fakeContract, error) {
				return fakeContract{Contract: ethsig.Address{9}, Block: 12}, nil
			},
		},
	}
}

func deployment(o *BridgeOptions) *fakeBridge { return o.Bridge.(*fakeBridge) }

func bridgeCluster(t *testing.T) string {
	t.Helper()
	return testCluster(t, InitOptions{
		Nodes: 3, Listeners: KofN{2, 3}, Approvers: KofN{1, 2}, Submitters: 2,
		Replicas: 1,
	})
}

func TestAddBridge(t *testing.T) {
	dir := bridgeCluster(t)
	opts := bridgeOptions(dir)
	var sets ledger.Sets
	contract := ethsig.Address{8}
	deployment(&opts).Create = func(s ledger.Sets) (fakeContract, error) {
		sets = s
		contract[0]++
		return fakeContract{Contract: contract, Block: 12}, nil
	}
	res, err := baton.AddBridge(opts)
	if err != nil {
		t.Fatal(err)
	}
	if len(res.Configs) != 3+2+2 || sets.ListenerQuorum != 2 || len(sets.Approvers) != 2 {
		t.Errorf("%+v %+v", res, sets)
	}
	ports := map[string]string{}
	paths, err := filepath.Glob(filepath.Join(dir, "*", "config.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		n, err := baton.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if ledger.Bridges(n.Genesis)[0].Contract != (ethsig.Address{9}) || ledger.Bridges(n.Genesis)[0].Start != 12 {
			t.Errorf("%s: %+v", path, ledger.Bridges(n.Genesis))
		}
		if other := ports[n.Config.API.Listen]; other != "" {
			t.Errorf("%s and %s have the address %s", other, path, n.Config.API.Listen)
		}
		ports[n.Config.API.Listen] = path
		has := map[string]bool{
			RoleProcessor: n.BridgeKey != nil, RoleListener: n.ListenerKey != nil, RoleApprover: n.ApproverKey != nil,
			RoleSubmitter: n.SubmitterKey != nil,
		}
		for role, key := range has {
			if key != n.Config.HasRole(role) {
				t.Errorf("%s: role %s has a key: %v", path, role, key)
			}
		}
	}
	if len(ports) != 3+1+7 {
		t.Errorf("%d nodes", len(ports))
	}
	if _, err := os.Stat(filepath.Join(dir, "listeners")); err == nil {
		t.Error("the old keys of the listeners are still there")
	}

	// A second bridge reuses the same keys.
	deployment(&opts).Bridge.Name = "base"
	deployment(&opts).Bridge.Assets = []ledger.Asset{{Asset: "BASE", MinWithdraw: chain.NewAmount(1)}}
	before := sets
	if _, err := baton.AddBridge(opts); err != nil {
		t.Fatal(err)
	}
	before.Terms = sets.Terms // the terms contain the name and the assets, so they differ
	if before.Hash() != sets.Hash() {
		t.Errorf("%+v, before %+v", sets, before)
	}
	n, err := baton.Open(filepath.Join(dir, "submitter2", "config.json"))
	if err != nil || len(n.Config.Bridges) != 2 || n.Config.Bridges[1].Name != "base" || n.Config.Bridges[1].Rank != 1 {
		t.Errorf("%+v %v", n, err)
	}
}

// A run that was interrupted before it wrote the genesis files must not make the next run fail. Otherwise the next run
// would deploy its contract for nothing.
func TestAddBridgeAfterInterruption(t *testing.T) {
	dir := bridgeCluster(t)
	files, err := filepath.Glob(filepath.Join(dir, "*", genesisName))
	if err != nil {
		t.Fatal(err)
	}
	before := map[string][]byte{}
	for _, path := range append(files, filepath.Join(dir, genesisName)) {
		if before[path], err = os.ReadFile(path); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := baton.AddBridge(bridgeOptions(dir)); err != nil {
		t.Fatal(err)
	}
	for path, data := range before {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	res, err := baton.AddBridge(bridgeOptions(dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range res.Configs {
		if n, err := baton.Open(path); err != nil || len(n.Config.Bridges) != 1 {
			t.Errorf("%s: %+v %v", path, n, err)
		}
	}
}

// If AddBridge fails, it changes no file. It deploys the contract only after all other checks have passed.
func TestAddBridgeErrors(t *testing.T) {
	dir := bridgeCluster(t)
	before := dump(t, dir)
	for name, c := range map[string]struct {
		change func(o *BridgeOptions)
		want   string
	}{
		"name":              {func(o *BridgeOptions) { deployment(o).Bridge.Name = "ETH" }, "name"},
		"no asset":          {func(o *BridgeOptions) { deployment(o).Bridge.Assets = nil }, "asset"},
		"finality":          {func(o *BridgeOptions) { o.Link.Finality = "soon" }, "finality"},
		"gas":               {func(o *BridgeOptions) { deployment(o).Bridge.PayGas = 0 }, "pay_gas"},
		"no such directory": {func(o *BridgeOptions) { o.Dir = t.TempDir() }, "genesis"},
	} {
		opts := bridgeOptions(dir)
		deployment(&opts).Create = func(ledger.Sets) (fakeContract, error) {
			t.Errorf("%s: a contract was created", name)
			return fakeContract{}, nil
		}
		c.change(&opts)
		if _, err := baton.AddBridge(opts); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	opts := bridgeOptions(dir)
	deployment(&opts).Create = func(ledger.Sets) (fakeContract, error) {
		return fakeContract{}, errors.New("no gas")
	}
	if _, err := baton.AddBridge(opts); err == nil || !strings.Contains(err.Error(), "no gas") {
		t.Errorf("without gas: %v", err)
	}
	if after := dump(t, dir); after != before {
		t.Errorf("the files have changed:\n%s", after)
	}
	if err := os.MkdirAll(filepath.Join(dir, "node2", "data", "blocks"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := baton.AddBridge(bridgeOptions(dir)); err == nil || !strings.Contains(err.Error(), "node2 has already been started") {
		t.Errorf("a chain that has begun: %v", err)
	}
	plain := testCluster(t, InitOptions{Nodes: 1})
	if _, err := baton.AddBridge(bridgeOptions(plain)); err == nil || !strings.Contains(err.Error(), "--listeners") {
		t.Errorf("a cluster without listeners: %v", err)
	}
}

func TestBridgeConfig(t *testing.T) {
	const good = `{"id":"r1","roles":["approver"],"upstream":["http://10.0.0.1:7002"],"sync":{"mode":"block",` +
		`"sources":["http://10.0.0.1:7003"]},` +
		`"keys":{"approver":"keys/a.json"},"bridges":[{"name":"eth",` +
		`"rpc":["https://user:secret@rpc.example/v1?key=secret"]}]}`
	c, err := baton.Parse([]byte(good), "/etc/baton")
	if err != nil || !c.IsReplica() || c.Bridges[0].Finality != "finalized" || c.Bridges[0].Poll != defaultPoll {
		t.Fatalf("%+v %v", c, err)
	}
	for _, test := range []struct{ old, new, want string }{
		{`"mode":"block"`, `"mode":"state"`, "sync.mode is"},
		{`"mode":"block"`, `"mode":"from:9"`, "sync.mode is"},
		{
			`"mode":"block"`, `"mode":"from:9","pin":{"height":8,"hash":"` + strings.Repeat("ab", 32) + `"}`,
			"sync.mode is",
		},
		{`"approver":"keys/a.json"`, ``, "keys.approver is"},
		{`{"name":"eth","rpc":["https://user:secret@rpc.example/v1?key=secret"]}`, ``, "bridges is"},
		{`"name":"eth"`, `"name":"eth","finality":"soon"`, "bridges[0].finality is"},
		{`"name":"eth"`, `"name":"eth","finality":"0"`, "bridges[0].finality is"},
		{`"name":"eth"`, `"name":"eth","poll":"1ms"`, "bridges[0].poll is"},
		{`"name":"eth"`, `"name":"eth","rank":-1`, "bridges[0].rank is"},
		{`"rpc":[`, `"rpc":["https://backup.example",`, "one URL for a listener or an approver"},
		{`https://user`, `ftp://user`, "bridges[0].rpc[0] is"},
		{`"roles":["approver"]`, `"roles":["approver","listener"]`, "keys.listener is"},
	} {
		_, err := baton.Parse([]byte(strings.Replace(good, test.old, test.new, 1)), "/etc/baton")
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s instead of %s: %v, want %q", test.new, test.old, err, test.want)
		}
	}
	pinned := strings.Replace(good, `"mode":"block"`,
		`"mode":"from:9","pin":{"height":9,"hash":"`+strings.Repeat("ab", 32)+`"}`, 1)
	if _, err := baton.Parse([]byte(pinned), "/etc/baton"); err != nil {
		t.Errorf("a trusted state: %v", err)
	}
}

func TestWalletKeyFile(t *testing.T) {
	key, err := ethsig.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	data := EncodeWalletKey(key)
	got, err := decodeWalletKey(data)
	if err != nil || got.Address() != key.Address() || CheckSecret(data) != nil {
		t.Fatalf("%v", err)
	}
	if _, err := decodeKey(data); err == nil || !strings.Contains(err.Error(), "type is") {
		t.Errorf("as an Ed25519 key: %v", err)
	}
	other, err := ethsig.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	mixed := strings.Replace(string(data), chain.EVMAccount(key.Address()).String(), chain.EVMAccount(other.Address()).String(), 1)
	if _, err := decodeWalletKey([]byte(mixed)); !errors.Is(err, keyfile.ErrMismatch) {
		t.Errorf("with another public key: %v", err)
	}
}

func TestAddBridgeHidesProviderKeys(t *testing.T) {
	for url, want := range map[string]os.FileMode{
		"http://10.0.0.9:8545/":        0o644,
		"https://rpc.example/v3/KEY":   0o600,
		"https://rpc.example?key=KEY":  0o600,
		"https://user:KEY@rpc.example": 0o600,
	} {
		for _, second := range []bool{false, true} { // a second bridge modifies existing, world-readable configs
			dir := bridgeCluster(t)
			opts := bridgeOptions(dir)
			if second {
				if _, err := baton.AddBridge(bridgeOptions(dir)); err != nil {
					t.Fatal(err)
				}
				added := &deployment(&opts).Bridge
				added.Name = "other"
				added.ChainID++
				added.Assets[0].Asset = "OTHER"
			}
			opts.Link.RPC = []string{url}
			res, err := baton.AddBridge(opts)
			if err != nil {
				t.Fatal(err)
			}
			info, err := os.Stat(res.Configs[0])
			if err != nil {
				t.Fatal(err)
			}
			if info.Mode() != want || (res.Needs != nil) != (want == 0o600) {
				t.Errorf("%s, second %t: mode %v, want %v; needs %q", url, second, info.Mode(), want, res.Needs)
			}
		}
	}
}
