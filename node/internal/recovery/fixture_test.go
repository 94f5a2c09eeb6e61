package recovery

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/test/sim/simulated"
	"github.com/baton-ha/baton/raftify/driver"
)

var (
	firstKey, secondKey, thirdKey  = storetest.Key(1), storetest.Key(2), storetest.Key(3) // processor keys
	rootKey, payerKey, attackerKey = storetest.Key(4), storetest.Key(5), storetest.Key(6)
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func publicKey(key ed25519.PrivateKey) chain.PublicKey { return chain.PublicKey(block.KeyOf(key)) }

func nodeKey(id string) ed25519.PrivateKey { return storetest.Key(id[0]) }

func testNode(id string) Node {
	return Node{ID: id, PeerAddr: fmt.Sprintf("192.0.2.%d:7000", id[0]), Key: publicKey(nodeKey(id))}
}

// testChain is an immutable chain of signed blocks. Extending the same value twice creates a fork.
type testChain struct {
	t      *testing.T
	ex     *statemachine.Executor
	state  *statemachine.State
	key    ed25519.PrivateKey
	blocks []block.Final // indexed by height
}

func newTestChain(t *testing.T, id string) testChain {
	t.Helper()
	ex, err := statemachine.New(&chain.Genesis{
		ChainID: id, ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0).UTC(),
		Processor: chain.Processor{PublicKey: publicKey(firstKey)},
		Root:      chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{publicKey(rootKey)}},
		Balances: map[chain.PublicKey]map[string]chain.Amount{
			publicKey(payerKey): {chain.NativeAsset: chain.NewAmount(1)},
		},
	}, chain.Ledger())
	must(t, err)
	zero, state, err := ex.Genesis(nil)
	must(t, err)
	return testChain{t, ex, state, firstKey, []block.Final{{Block: zero}}}
}

func (c testChain) withTx(proposer string, tx *statemachine.Tx) testChain {
	spec := statemachine.BuildSpec{Proposer: proposer, Term: 1, MaxBytes: 1 << 20, MaxTxs: 1}
	b, next, results, err := c.ex.Build(c.state, spec, []*statemachine.Tx{tx})
	if err != nil || b == nil {
		c.t.Fatal(results, err)
	}
	c.state = next
	c.blocks = append(slices.Clip(c.blocks), block.Final{Block: b, Signature: block.Sign(c.key, b.Hash())})
	return c
}

// withBlocks appends one block for each proposer.
func (c testChain) withBlocks(proposers ...string) testChain {
	const payload = `{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[{"type":"noop"}]}`
	for _, proposer := range proposers {
		tx, err := c.ex.Parse(block.SignTx(payerKey, fmt.Appendf(nil, payload, publicKey(payerKey), c.state.Height())))
		must(c.t, err)
		c = c.withTx(proposer, tx)
	}
	return c
}

// withRootGrant appends a block that installs key and revokes all earlier processor keys.
func (c testChain) withRootGrant(serial uint64, key ed25519.PrivateKey) testChain {
	grant := block.Grant{PublicKey: block.KeyOf(key), Serial: serial}
	grant.Sign(c.blocks[0].Block.Hash(), rootKey)
	tx, err := c.ex.SignRotation(c.state, grant, 0, key)
	must(c.t, err)
	c.key = key
	return c.withTx("a", tx)
}

func (c testChain) rotations() []block.Rotation { return c.state.Signers().Rotations }

// importInto fills an empty data directory with the chain, and then writes extra.
func (c testChain) importInto(disk vfs.FS, extra blockstore.Batch) {
	store := storetest.Open(c.t, disk)
	im, err := archive.NewImporter(c.t.Context(), store, c.ex, settings.Default())
	must(c.t, err)
	for _, b := range c.blocks[1:] {
		must(c.t, im.Add(c.t.Context(), b))
	}
	_, err = im.Finish()
	must(c.t, errors.Join(err, store.Write(extra), store.Close()))
}

func (c testChain) directory() *blockstore.Reader {
	disk := vfs.NewMem()
	c.importInto(disk, blockstore.Batch{})
	r, err := blockstore.OpenReader(disk, storetest.Dir)
	must(c.t, err)
	c.t.Cleanup(func() { must(c.t, r.Close()) })
	return r
}

func (c testChain) export(name string) Source {
	var file bytes.Buffer
	_, err := archive.Export(c.t.Context(), &file, c.directory(), c.state.Signers(), archive.Range{})
	must(c.t, err)
	return Source{Name: name, Archive: &file}
}

// fixture contains the node under test, a, and a scripted peer, b, on a simulated network. Both have the same two
// blocks until a test changes the fields and calls [fixture.start].
type fixture struct {
	t       *testing.T
	genesis testChain
	a, b    Config
	chain   testChain        // the final blocks of a
	extra   blockstore.Batch // the remaining contents of a's data directory

	peerChain  testChain
	peerStatus NodeStatus // without the position, which follows from peerChain
	onRequest  func(context.Context, request)
}

// runFixture runs a subtest in virtual time.
func runFixture(t *testing.T, name string, test func(f *fixture)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := &fixture{t: t, genesis: newTestChain(t, "test"), peerStatus: NodeStatus{Node: testNode("b")}}
			network := simulated.NewNetwork(rand.New(rand.NewPCG(1, 1)))
			f.a, f.b = f.newConfig(network, testNode("a")), f.newConfig(network, testNode("b"))
			f.chain = f.genesis.withBlocks("a", "a")
			f.peerChain = f.chain
			test(f)
		})
	})
}

func (f *fixture) newConfig(network *simulated.Network, self Node) Config {
	c := Config{
		Sections: settings.Default(), ID: self.ID, ChainID: "test", DataDir: storetest.Dir, MetaDir: "meta",
		Disk: vfs.NewMem(), Executor: f.genesis.ex, Signers: f.genesis.state.Signers(), Peer: peer.DefaultConfig(),
		Logger: zerolog.Nop(),
	}
	c.Peer.ID, c.Peer.Listen, c.Peer.Key = self.ID, self.PeerAddr, nodeKey(self.ID)
	c.Peer.Net = network.NewHost(self.ID, netip.MustParseAddrPort(self.PeerAddr).Addr())
	for _, n := range []Node{testNode("a"), testNode("b")} {
		c.Peer.Peers = append(c.Peer.Peers, peer.Peer{ID: n.ID, Addr: n.PeerAddr, PublicKey: n.Key[:]})
	}
	var err error
	c.Keys, err = keyring.Open(keyring.Config{Key: firstKey, Disk: c.Disk, Dir: c.MetaDir, ID: c.ID, NodeKey: c.Peer.Key})
	must(f.t, errors.Join(err, blockstore.MakeDir(c.Disk, c.MetaDir)))
	return c
}

// start writes the data directory of a, and starts b.
func (f *fixture) start() {
	if f.chain.state.Height() > 0 {
		f.chain.importInto(f.a.Disk, f.extra)
	}
	f.peerStatus.Final = Ref{f.peerChain.state.Height(), f.peerChain.state.BlockHash()}
	f.peerStatus.Position = Position{Synced: 1, Tip: f.peerStatus.Final}
	f.listen(f.b.Peer, newClient(&f.b).protocol.WithServer(f))
}

func (f *fixture) listen(cfg peer.Config, protocol *peer.SharedProtocol) {
	cfg.Peers, cfg.Shared = []peer.Peer{cfg.Self()}, protocol
	link, err := peer.New(cfg, peer.NoopHandler{}, zerolog.Nop())
	must(f.t, err)
	link.Start()
	f.t.Cleanup(func() { must(f.t, link.Close()) })
}

// ServeConn implements b, which responds in full even if the nodes share no key.
func (f *fixture) ServeConn(ctx context.Context, conn net.Conn, _ block.Key) {
	var q request
	if readMessage(conn, &q) != nil {
		return
	}
	if f.onRequest != nil {
		f.onRequest(ctx, q)
	}
	reply := response{Status: &f.peerStatus}
	if q.Op == opBlocks {
		reply = response{Blocks: [][]byte{f.peerChain.blocks[q.Range.From].Block.Encode()}}
	}
	_ = writeMessage(conn, reply)
}

func (f *fixture) startAgent() *Agent {
	f.start()
	return f.openAgent()
}

func (f *fixture) openAgent() *Agent {
	a, err := NewAgent(f.a, storetest.Open(f.t, f.a.Disk), nil)
	must(f.t, err)
	return a
}

// joinCluster makes a the first member of a cluster that has invited b and removed c.
func (f *fixture) joinCluster() *Formation {
	formation := &Formation{
		First: testNode("a"), Invited: []Node{testNode("b")}, Removed: []Node{testNode("c")},
		Nonce: block.Hash{1}, Term: 5,
	}
	formation.Cluster = formation.clusterID()
	var err error
	f.extra.Election, err = driver.EncodeState(formation.hardState())
	must(f.t, err)
	return formation
}

// revokeFirstKey gives a the second processor key, under a root-key grant with serial 1.
func (f *fixture) revokeFirstKey() {
	signers := f.chain.withRootGrant(1, secondKey).state.Signers()
	must(f.t, errors.Join(f.a.Keys.Add(secondKey), f.a.Keys.ApplySigners(signers)))
}
