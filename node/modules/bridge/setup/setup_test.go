package setup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// bridgeOptions returns options that add a bridge named eth to a cluster. No contract is actually deployed.
func bridgeOptions(dir string) Options {
	return Options{
		Dir:  dir,
		Link: config.Bridge{RPC: []string{"http://127.0.0.1:8545"}},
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

func deployment(o *Options) *fakeBridge { return o.Bridge.(*fakeBridge) }

func bridgeCluster(t *testing.T) string {
	t.Helper()
	return testCluster(t, provision.InitOptions{
		Nodes: 3, Listeners: provision.KofN{K: 2, N: 3}, Approvers: provision.KofN{K: 1, N: 2}, Submitters: 2,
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
	res, err := AddBridge(baton, opts)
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
			config.RoleProcessor: n.WalletKeys[ProcessorKey] != nil, config.RoleListener: n.WalletKeys[ListenerKey] != nil,
			config.RoleApprover:  n.WalletKeys[ApproverKey] != nil,
			config.RoleSubmitter: n.WalletKeys[SubmitterKey] != nil,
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
	if _, err := AddBridge(baton, opts); err != nil {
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
	files, err := filepath.Glob(filepath.Join(dir, "*", config.GenesisName))
	if err != nil {
		t.Fatal(err)
	}
	before := map[string][]byte{}
	for _, path := range append(files, filepath.Join(dir, config.GenesisName)) {
		if before[path], err = os.ReadFile(path); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := AddBridge(baton, bridgeOptions(dir)); err != nil {
		t.Fatal(err)
	}
	for path, data := range before {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	res, err := AddBridge(baton, bridgeOptions(dir))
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
		change func(o *Options)
		want   string
	}{
		"name":              {func(o *Options) { deployment(o).Bridge.Name = "ETH" }, "name"},
		"no asset":          {func(o *Options) { deployment(o).Bridge.Assets = nil }, "asset"},
		"finality":          {func(o *Options) { o.Link.Finality = "soon" }, "finality"},
		"gas":               {func(o *Options) { deployment(o).Bridge.PayGas = 0 }, "pay_gas"},
		"no such directory": {func(o *Options) { o.Dir = t.TempDir() }, "genesis"},
	} {
		opts := bridgeOptions(dir)
		deployment(&opts).Create = func(ledger.Sets) (fakeContract, error) {
			t.Errorf("%s: a contract was created", name)
			return fakeContract{}, nil
		}
		c.change(&opts)
		if _, err := AddBridge(baton, opts); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	opts := bridgeOptions(dir)
	deployment(&opts).Create = func(ledger.Sets) (fakeContract, error) {
		return fakeContract{}, errors.New("no gas")
	}
	if _, err := AddBridge(baton, opts); err == nil || !strings.Contains(err.Error(), "no gas") {
		t.Errorf("without gas: %v", err)
	}
	if after := dump(t, dir); after != before {
		t.Errorf("the files have changed:\n%s", after)
	}
	if err := os.MkdirAll(filepath.Join(dir, "node2", "data", "blocks"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := AddBridge(baton, bridgeOptions(dir)); err == nil ||
		!strings.Contains(err.Error(), "node2 has already been started") {
		t.Errorf("a chain that has begun: %v", err)
	}
	plain := testCluster(t, provision.InitOptions{Nodes: 1})
	if _, err := AddBridge(baton, bridgeOptions(plain)); err == nil || !strings.Contains(err.Error(), "--listeners") {
		t.Errorf("a cluster without listeners: %v", err)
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
				if _, err := AddBridge(baton, bridgeOptions(dir)); err != nil {
					t.Fatal(err)
				}
				added := &deployment(&opts).Bridge
				added.Name = "other"
				added.ChainID++
				added.Assets[0].Asset = "OTHER"
			}
			opts.Link.RPC = []string{url}
			res, err := AddBridge(baton, opts)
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

// On a cluster with TLS and tokens, each bridge node can reach the processors, and is as protected as they are.
func TestAddBridgeToProtectedCluster(t *testing.T) {
	dir := testCluster(t, provision.InitOptions{
		Hosts: []string{"10.0.0.1", "10.0.0.2=192.168.0.2"}, Systemd: true,
		Listeners: provision.KofN{K: 1, N: 1}, Approvers: provision.KofN{K: 1, N: 1}, Submitters: 1,
	})
	shop, _, err := settings.NewToken("shop", settings.ScopeRead)
	if err != nil {
		t.Fatal(err)
	}
	processors := []string{"node1", "node2"}
	for _, id := range processors {
		path := filepath.Join(dir, id, "config.json")
		cfg, err := baton.Load(path)
		if err != nil {
			t.Fatal(err)
		}
		cfg.API.Auth = "clients"
		err = errors.Join(os.WriteFile(path, cfg.Encode(), 0o644),
			os.WriteFile(filepath.Join(dir, id, "clients"), []byte(shop.String()), 0o644)) // no final newline
		if err != nil {
			t.Fatal(err)
		}
	}
	opts := bridgeOptions(dir)
	if _, err := AddBridge(baton, opts); err != nil {
		t.Fatal(err)
	}
	// A second bridge keeps the tokens, and updates each node's copy of the genesis file.
	deployment(&opts).Bridge.Name = "base"
	deployment(&opts).Bridge.ChainID++
	deployment(&opts).Bridge.Assets = []ledger.Asset{{Asset: "BASE", MinWithdraw: chain.NewAmount(1)}}
	res, err := AddBridge(baton, opts)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range res.Configs {
		moved := filepath.Join(t.TempDir(), "baton") // the directory must be complete by itself
		if err := os.Rename(filepath.Dir(path), moved); err != nil {
			t.Fatal(err)
		}
		n, err := baton.Open(filepath.Join(moved, "config.json"))
		if err != nil {
			t.Fatal(err)
		}
		c := n.Config
		got := fmt.Sprint(c.Upstream, c.Sync.Sources, c.API.Listen, " ", c.DataDir, " ", c.MetaDir)
		want := "[https://10.0.0.1:7002 https://10.0.0.2:7002] [https://10.0.0.1:7003 https://10.0.0.2:7003]" +
			"127.0.0.1:7002 /var/lib/baton/data /var/lib/baton"
		if got != want || len(ledger.Bridges(n.Genesis)) != 2 {
			t.Errorf("%s: got %s with %d bridges, want %s with 2", c.ID, got, len(ledger.Bridges(n.Genesis)), want)
		}
		if n.RootCAs == nil {
			t.Errorf("%s does not trust the cluster's CA", c.ID)
		}
		if n.Tokens[shop.Hash] != shop || len(n.Tokens) != 1+len(res.Configs) || n.AccessWarnings() != nil {
			t.Errorf("%s accepts %v, with the warnings %q", c.ID, n.Tokens, n.AccessWarnings())
		}
		for _, id := range processors {
			accepted, err := settings.ParseTokens(string(contentOf(t, filepath.Join(dir, id, "clients"))))
			token := accepted[settings.HashToken(n.Token)]
			if err != nil || token.Name != c.ID || len(token.Scope.Names()) != 3 || accepted[shop.Hash] != shop {
				t.Errorf("%s knows the token of %s as %q among %v: %v", id, c.ID, token, accepted, err)
			}
		}
	}
}

// clusterWithTokens returns the directory of a systemd cluster whose processor requires tokens.
func clusterWithTokens(t *testing.T) string {
	t.Helper()
	dir := testCluster(t, provision.InitOptions{
		Hosts: []string{"10.0.0.1"}, Systemd: true,
		Listeners: provision.KofN{K: 1, N: 1}, Approvers: provision.KofN{K: 1, N: 1}, Submitters: 1,
	})
	path := filepath.Join(dir, "node1", "config.json")
	cfg, err := baton.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	cfg.API.Auth = provision.AuthFile
	err = errors.Join(os.WriteFile(path, cfg.Encode(), 0o644),
		os.WriteFile(cfg.Resolve(provision.AuthFile), nil, 0o644))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// A run that fails to write a node's files leaves the bridge out of the genesis file, so that it can be repeated.
func TestAddBridgeAfterFailedWrite(t *testing.T) {
	dir := clusterWithTokens(t)
	obstacle := filepath.Join(dir, "submitter1", provision.AuthFile)
	if err := os.Mkdir(obstacle, 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := AddBridge(baton, bridgeOptions(dir)); err == nil {
		t.Fatal("the first run replaced a directory with a file")
	}
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	res, err := AddBridge(baton, bridgeOptions(dir))
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := settings.ParseTokens(string(contentOf(t, filepath.Join(dir, "node1", provision.AuthFile))))
	if err != nil || len(res.Configs) != 3 {
		t.Fatal(res.Configs, err)
	}
	for _, path := range res.Configs {
		n, err := baton.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if accepted[settings.HashToken(n.Token)].Name != n.Config.ID {
			t.Errorf("the processor does not accept the token of %s", n.Config.ID)
		}
	}
}

// The service can read a bridge node's public files whatever the umask is, and only the owner can read its secrets.
func TestAddBridgeFileModes(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	dir := clusterWithTokens(t)
	if _, err := AddBridge(baton, bridgeOptions(dir)); err != nil {
		t.Fatal(err)
	}
	for _, role := range []string{config.RoleListener, config.RoleApprover, config.RoleSubmitter} {
		for name, want := range map[string]os.FileMode{
			".": 0o755, config.GenesisName: 0o644, provision.AuthFile: 0o644,
			"keys": 0o700, provision.TokenFile: 0o600, "keys/" + role + ".json": 0o600,
		} {
			info, err := os.Stat(filepath.Join(dir, provision.NumberedName(role, 0), name))
			if err != nil {
				t.Fatal(err)
			}
			if got := info.Mode().Perm(); got != want {
				t.Errorf("%s: %s has mode %o, want %o", role, name, got, want)
			}
		}
	}
}

// fakeBridge is a [Deployer] that calls Create instead of deploying a contract.
type fakeBridge struct {
	Bridge ledger.Config
	Create func(ledger.Sets) (fakeContract, error)
}

type fakeContract struct {
	Contract ethsig.Address
	Block    uint64
}

func (f fakeBridge) Name() string { return f.Bridge.Name }

func (f fakeBridge) AddTo(g *chain.Genesis) {
	b := f.Bridge
	b.FeeAccount, b.Contract, b.Start = g.Processor.PublicKey, ethsig.Address{1}, 1
	ledger.SetBridges(g, append(ledger.Bridges(g), b)...)
}

func (f fakeBridge) Deploy(g *chain.Genesis) (ethsig.Address, uint64, error) {
	sets, _ := ledger.GenesisSets(g, f.Name())
	created, err := f.Create(sets)
	b := ledger.Bridges(g).Bridge(f.Name())
	b.Contract, b.Start = created.Contract, created.Block
	return b.Contract, b.Start, err
}

var baton = config.Program{Name: "baton", Modules: []chain.Module{ledger.Module{}}, SectionOwners: []config.SectionOwner{Section{}}}

// testCluster initializes a cluster and returns its directory.
func testCluster(t *testing.T, opts provision.InitOptions) string {
	t.Helper()
	opts.Out = filepath.Join(t.TempDir(), "cluster")
	if _, err := provision.Init(baton, opts); err != nil {
		t.Fatal(err)
	}
	return opts.Out
}

func contentOf(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// dump returns the names, modes and contents of the files in dir.
func dump(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	if err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err != nil {
			return err
		}
		fmt.Fprintln(&out, info.Mode(), path)
		if !info.IsDir() {
			out.Write(contentOf(t, path))
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return out.String()
}
