//go:build linux

package testnet

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cometbft/cometbft/crypto"
	_ "github.com/cometbft/cometbft/crypto/encoding" // registers the types of keys
	cmtjson "github.com/cometbft/cometbft/libs/json"
)

const validators = 4

// testnet is a chain with four validators, the last of which is under test.
type testnet struct {
	dir      string
	prefix   string // first three octets of the nodes' IP addresses
	app      string
	nodes    []string   // ID@host:port of all nodes
	others   []*service // the nodes of the other validators
	oldNode  *service   // the tested validator's original single node
	machines []*machine
	address  string // the tested validator's address
	network  *network
	witness  *witness
}

// testnets counts the testnets created by this process, to give each its own subnet.
var testnets atomic.Int32

// ip returns the IP address of node i. Each testnet has its own loopback subnet.
func (n *testnet) ip(i int) string { return fmt.Sprintf("%s.%d", n.prefix, i+1) }

func (n *testnet) home(i int) string { return filepath.Join(n.dir, fmt.Sprintf("node%d", i)) }

// node returns a service that runs node i. Peer exchange is disabled, so the node connects only to the given peers.
func (n *testnet) node(t *testing.T, i int, peers string, args ...string) *service {
	t.Helper()
	program, own := cometbft, []string{"--proxy_app", n.app}
	switch n.app {
	case "extender":
		own[1] = serveExtender(t, n.ip(i))
	case "gaia":
		program, own = gaiad, []string{"--minimum-gas-prices", "0uatom", "--api.enable=false", "--grpc.enable=false"}
	}
	return &service{
		args: slices.Concat([]string{
			build(t, program), "start", "--home", n.home(i), "--log_level", "consensus:info,privval:info,*:error",
			"--p2p.laddr", "tcp://" + n.ip(i) + ":26656", "--p2p.pex=false", "--p2p.persistent_peers", peers,
			"--rpc.laddr", "tcp://" + n.ip(i) + ":26657", "--rpc.pprof_laddr", "",
		}, own, args),
		env: []string{"CMT_CONSENSUS_TIMEOUT_COMMIT=300ms"}, log: n.home(i) + ".log",
	}
}

// newTestnet creates a testnet that runs app, which is the name of a built-in CometBFT application, "extender", or
// "gaia" for the Cosmos Hub.
func newTestnet(t *testing.T, app, signer string, env ...string) *testnet {
	t.Helper()
	n := &testnet{
		dir: t.TempDir(), app: app, network: &network{cut: map[string]chan struct{}{}},
		prefix: newPrefix(),
	}
	command(t, n.dir, build(t, cometbft), "testnet", "--v", fmt.Sprint(validators), "--n", "3", "--o", n.dir,
		"--starting-ip-address", n.ip(0))
	if app == "gaia" {
		n.useGaia(t)
	} else {
		n.enableExtensions(t)
	}
	n.readPeers(t)
	peers := strings.Join(n.nodes[:validators], ",")
	for i := range validators - 1 {
		n.others = append(n.others, n.node(t, i, peers))
	}
	n.oldNode = n.node(t, validators-1, peers)

	keyFile := filepath.Join(n.home(validators-1), "config", validatorKey)
	var key struct {
		Address string        `json:"address"`
		PubKey  crypto.PubKey `json:"pub_key"`
	}
	data, err := os.ReadFile(keyFile)
	if err == nil {
		err = cmtjson.Unmarshal(data, &key)
	}
	if err != nil {
		t.Fatal(err)
	}
	n.address = key.Address
	n.witness = &witness{
		chain: n.chain(t), key: key.PubKey, extensions: map[hrs]map[string]bool{},
		refusals: map[string]int{},
	}
	for i, id := range []string{"a", "b", "c"} {
		i += validators
		m := &machine{id: id, ip: n.ip(i), dir: filepath.Join(n.dir, id)}
		m.node = n.node(t, i, n.network.connect(t, m.ip, n.nodes), "--priv_validator_laddr", "tcp://"+m.ip+":26659")
		m.signer = &service{args: []string{signer, "run", "--config", m.config()}, env: env, log: m.dir + ".log"}
		n.machines = append(n.machines, m)
	}
	n.join(t, keyFile)
	hostileRPC := n.startHostileRPC(t)
	for _, m := range n.machines {
		m.edit(t, func(_, chain map[string]any) { chain["rpc"] = append(chain["rpc"].([]any), hostileRPC) })
	}
	t.Cleanup(func() {
		for _, s := range append([]*service{n.oldNode}, n.others...) {
			s.end(syscall.SIGKILL)
		}
		for _, m := range n.machines {
			m.both(func(s *service) { s.end(syscall.SIGKILL) })
		}
		if t.Failed() {
			showLogs(t, n.dir)
		}
	})
	return n
}

// readPeers reads the IDs and addresses of all nodes from the first node's generated config.
func (n *testnet) readPeers(t *testing.T) {
	t.Helper()
	config, err := os.ReadFile(filepath.Join(n.home(0), "config", "config.toml"))
	if err != nil {
		t.Fatal(err)
	}
	_, after, _ := strings.Cut(string(config), "\npersistent_peers = \"")
	peers, _, _ := strings.Cut(after, "\"")
	if n.nodes = strings.Split(peers, ","); len(n.nodes) != validators+3 {
		t.Fatalf("the nodes are %q", peers)
	}
}

func (n *testnet) genesis(t *testing.T, i int) (string, map[string]any) {
	t.Helper()
	return readGenesis(t, n.home(i))
}

func readGenesis(t *testing.T, home string) (string, map[string]any) {
	t.Helper()
	path := filepath.Join(home, "config", "genesis.json")
	data, err := os.ReadFile(path)
	doc := map[string]any{}
	if err == nil {
		err = json.Unmarshal(data, &doc)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path, doc
}

func (n *testnet) chain(t *testing.T) string {
	t.Helper()
	_, doc := n.genesis(t, 0)
	return doc["chain_id"].(string)
}

// enableExtensions edits the genesis files to enable vote extensions from height 2.
func (n *testnet) enableExtensions(t *testing.T) {
	t.Helper()
	for i := range validators + 3 {
		path, doc := n.genesis(t, i)
		doc["consensus_params"].(map[string]any)["abci"] = map[string]any{"vote_extensions_enable_height": "2"}
		writeJSON(t, path, doc)
	}
}

func writeJSON(t *testing.T, path string, v any) {
	t.Helper()
	data, err := json.Marshal(v)
	if err == nil {
		err = os.WriteFile(path, data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// join configures the machines to reach each other through the network proxy, and each signer to reach its node
// through the witness, which records all signatures.
func (n *testnet) join(t *testing.T, keyFile string) {
	t.Helper()
	for _, m := range n.machines {
		m.configure(t, n.witness.chain, "tcp://"+m.ip+":26658", keyFile, n.machines)
		n.network.forwardElection(t, m, n.machines)
		serve(t, m.ip+":26658", func(ctx context.Context, signer net.Conn) {
			_ = n.witness.forward(ctx, m.id, signer, m.ip+":26659")
		})
	}
}

// showLogs copies the last lines of every process log in dir to the test log.
func showLogs(t *testing.T, dir string) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, f := range files {
		data, _ := os.ReadFile(f)
		lines := strings.Split(string(data), "\n")
		t.Logf("%s:\n%s", filepath.Base(f), strings.Join(lines[max(0, len(lines)-8):], "\n"))
	}
}

// roles waits until all three machines agree on a leader, and returns the leader and the two followers.
func (n *testnet) roles(t *testing.T) (leader *machine, followers []*machine) {
	t.Helper()
	until(t, "a leader is elected", func() bool {
		id := n.machines[0].status().Leader
		leader, followers = nil, nil
		for _, m := range n.machines {
			if m.status().Leader != id {
				return false
			}
			if m.id == id {
				leader = m
			} else {
				followers = append(followers, m)
			}
		}
		return leader != nil
	})
	return leader, followers
}

// replaced waits until the other machines have elected a leader other than old.
func (n *testnet) replaced(t *testing.T, old *machine) {
	t.Helper()
	until(t, "another machine leads", func() bool {
		return !slices.ContainsFunc(n.machines, func(m *machine) bool {
			leader := m.status().Leader
			return m != old && (leader == "" || leader == old.id)
		})
	})
}

// signs waits until a block after the current height contains a precommit by the validator under test.
func (n *testnet) signs(t *testing.T, when string) {
	t.Helper()
	start, from := time.Now(), height(n.ip(0))
	next, missed := from+1, 0
	until(t, "the validator signs "+when, func() bool {
		for ; next < height(n.ip(0)); next++ {
			if commitSignature(n.ip(0), next, n.address) != nil {
				return true
			}
			missed++
		}
		return false
	})
	t.Logf("%-44s signs block %d after %v, %d blocks without it", when, next, time.Since(start).Round(time.Millisecond),
		missed)
}

// allRefuse calls do, and then waits until every signer has refused at least one more request.
func (n *testnet) allRefuse(t *testing.T, when string, do func()) {
	t.Helper()
	before := map[string]int{}
	for _, m := range n.machines {
		before[m.id] = n.witness.refused(m.id)
	}
	do()
	until(t, "all three signers refuse to sign "+when, func() bool {
		return !slices.ContainsFunc(n.machines, func(m *machine) bool {
			return n.witness.refused(m.id) == before[m.id]
		})
	})
}

// allVote waits until all machines are voters of the cluster, and their nodes are connected.
func (n *testnet) allVote(t *testing.T) {
	t.Helper()
	until(t, "all machines vote", func() bool {
		for _, m := range n.machines {
			s := m.status()
			if len(s.Machines) != 3 || s.Leader == "" || !s.Chains[0].Connected {
				return false
			}
			for _, o := range s.Machines {
				if !o.Voter || !o.Alive {
					return false
				}
			}
		}
		return true
	})
}

// latencies logs each machine's average decision latency, taken from its Prometheus metrics.
func (n *testnet) latencies(t *testing.T) {
	t.Helper()
	for _, m := range n.machines {
		var text []byte
		value := func(name string) (v float64) {
			if _, after, ok := strings.Cut(string(text), "\n"+name+"{chain=\""+n.witness.chain+"\"} "); ok {
				_, _ = fmt.Sscan(after, &v)
			}
			return v
		}
		var count float64
		until(t, "the metrics of "+m.id+" show a signature", func() bool {
			text = get("http://" + m.ip + ":9464/metrics")
			count = value("baton_validator_decision_seconds_count")
			return count > 0
		})
		t.Logf("%s has signed %.0f times since its start, after %.1f ms on average", m.id, count,
			1000*value("baton_validator_decision_seconds_sum")/count)
	}
}

// checkSignatures fails the test if the cluster signed conflicting messages or signed above the exported HRS, if a
// signature on the chain bypassed the witness, or if a block contains double-sign evidence.
func (n *testnet) checkSignatures(t *testing.T, exported hrs) {
	t.Helper()
	all := n.witness.all()
	if err := checkSignatures(all); err != nil {
		t.Error(err)
	}
	for _, p := range n.witness.problems {
		t.Error(p)
	}
	seen, machines, first := map[string]bool{}, map[string]bool{}, exported
	for _, s := range all {
		seen[s.bytes], machines[s.machine] = true, true
		if slices.Compare(s.hrs[:], first[:]) < 0 {
			first = s.hrs
		}
		if slices.Compare(s.hrs[:], exported[:]) > 0 {
			t.Errorf("%s has signed %v, after the export at %v", s.machine, s.hrs, exported)
		}
	}
	if len(machines) != 3 {
		t.Errorf("only %d machines have signed", len(machines))
	}
	without := 0
	for h := int64(1); h < height(n.ip(0)); h++ {
		if e := evidence(n.ip(0), h); e != 0 {
			t.Errorf("block %d has %d proofs of a double sign", h, e)
		}
		sig := commitSignature(n.ip(0), h, n.address)
		if sig == nil {
			without++
		} else if h > first[0] && h < exported[0] && !seen[string(sig)] {
			t.Errorf("the signature in block %d did not pass the witness", h)
		}
	}
	t.Logf("%d signatures, %d blocks, %d of them without the validator", len(all), height(n.ip(0)), without)
}
