// Package evmtest runs the bridge's contract on go-ethereum: its tests attack the contract, compare package devchain
// with it, and run all kinds of nodes with it. Command evmnode serves the same chain to people.
//
// The package has a Go module of its own: go-ethereum has 90 modules and the licence LGPL, so baton must not depend on
// it.
package evmtest

import (
	"context"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/ethconfig"
	"github.com/ethereum/go-ethereum/ethclient/simulated"
	"github.com/ethereum/go-ethereum/node"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
)

// Contracts of the tests. `make contract` compiles them.
var (
	//go:embed contracts/Token.json
	tokenArtifact []byte
	//go:embed contracts/Receiver.json
	receiverArtifact []byte
)

// compiled returns the code for a deployment, and the code that is deployed then.
func compiled(artifact []byte) (create, deployed []byte) {
	var a struct{ Code, Deployed string }
	err := json.Unmarshal(artifact, &a)
	create, err1 := hex.DecodeString(a.Code)
	deployed, err2 := hex.DecodeString(a.Deployed)
	if err := errors.Join(err, err1, err2); err != nil {
		panic(err) // the file is embedded
	}
	return create, deployed
}

// Rules select a hard fork.
type Rules string

const (
	// Current rules are those of the main net: Osaka.
	Current Rules = "osaka"
	// Next rules are those of the fork that go-ethereum prepares.
	Next Rules = "next"
)

// Node is a chain of go-ethereum with the funded accounts, the token and the refusing address of package devchain.
type Node struct {
	// URL of the JSON-RPC of go-ethereum.
	URL string

	mu      sync.Mutex
	backend *simulated.Backend
	proxy   *httputil.ReverseProxy
}

// Start starts a node on a free port. It has copies of the token at these addresses, too.
func Start(rules Rules, tokens ...ethsig.Address) (*Node, error) {
	return start(rules, ethconfig.Defaults.Miner.GasCeil, tokens)
}

func start(rules Rules, blockGas uint64, tokens []ethsig.Address) (n *Node, err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	port := l.Addr().(*net.TCPAddr).Port
	if err := l.Close(); err != nil { // go-ethereum takes no listener
		return nil, err
	}
	funds := devchain.Funds().Bytes32()
	_, tokenCode := compiled(tokenArtifact) // its immutable mode is 0
	storage := make(map[common.Hash]common.Hash)
	// revert
	alloc := types.GenesisAlloc{common.Address(devchain.Refuser): {
		Balance: common.Big0,
		Code:    common.FromHex("5f5ffd"),
	}}
	for i := range devchain.Keys {
		owner := devchain.Key(i).Address()
		alloc[common.Address(owner)] = types.Account{Balance: common.Hash(funds).Big()}
		storage[ethsig.Keccak256(contract.Address(owner), contract.Uint(1))] = funds // balanceOf[owner]
	}
	for _, token := range append(tokens, devchain.Token) {
		alloc[common.Address(token)] = types.Account{Balance: common.Big0, Code: tokenCode, Storage: storage}
	}
	defer func() {
		if r := recover(); r != nil { // NewBackend returns no error
			n, err = nil, fmt.Errorf("start go-ethereum: %v", r)
		}
	}()
	n = &Node{URL: fmt.Sprintf("http://127.0.0.1:%d", port)}
	n.backend = simulated.NewBackend(alloc, func(nodeConfig *node.Config, config *ethconfig.Config) {
		if rules == Current {
			c := *config.Genesis.Config
			c.AmsterdamTime, c.BogotaTime = nil, nil
			config.Genesis.Config = &c
		}
		config.Genesis.GasLimit = blockGas
		config.Miner.GasCeil = blockGas
		config.RPCTxFeeCap = 0              // tests fill blocks at a high base fee
		config.Miner.Recommit = time.Minute // the time to fill a block
		nodeConfig.HTTPHost, nodeConfig.HTTPPort, nodeConfig.HTTPModules = "127.0.0.1", port, []string{"eth"}
	})
	target, err := url.Parse(n.URL)
	if err != nil {
		return nil, err
	}
	n.proxy = httputil.NewSingleHostReverseProxy(target)
	return n, nil
}

// Close stops the node.
func (n *Node) Close() error { return n.backend.Close() }

// Mine makes a block.
func (n *Node) Mine() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.backend.Commit()
}

// Reorg replaces the newest blocks by new ones. Their transactions wait for a block again.
func (n *Node) Reorg(depth uint64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.backend.Commit() // Fork wants an empty pool
	ctx, client := context.Background(), n.backend.Client()
	head, err := client.HeaderByNumber(ctx, nil)
	if err != nil {
		return err
	}
	parent, err := client.HeaderByNumber(ctx,
		new(big.Int).SetUint64(head.Number.Uint64()-min(head.Number.Uint64(), depth+1)))
	if err != nil {
		return err
	}
	if err := n.backend.Fork(parent.Hash()); err != nil {
		return err
	}
	for range depth + 2 { // longer than before
		n.backend.Commit()
	}
	return nil
}

// ServeHTTP serves JSON-RPC and POST /reorg?depth=N, as a devchain does.
func (n *Node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/reorg" {
		r.URL.Path = "/"
		n.proxy.ServeHTTP(w, r)
		return
	}
	depth, err := strconv.ParseUint(r.FormValue("depth"), 10, 32)
	if err == nil {
		err = n.Reorg(depth)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}
