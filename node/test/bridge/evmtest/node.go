// Package evmtest runs the bridge contract on go-ethereum. Its tests attack the contract, compare it with package
// devchain, and run every kind of node against it. The evmnode command serves the same chain for manual use.
//
// The package is a separate Go module, so that baton does not depend on go-ethereum, which is LGPL-licensed and pulls
// in 90 modules.
//
// The names in this package are not part of baton's stable API, and may change in any release.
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

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// Helper contracts for the tests, compiled by `make contract`.
var (
	//go:embed contracts/Token.json
	tokenArtifact []byte
	//go:embed contracts/Receiver.json
	receiverArtifact []byte
)

// parseArtifact returns the creation bytecode and the runtime bytecode in a compiler artifact.
func parseArtifact(artifact []byte) (create, deployed []byte) {
	var a struct{ Code, Deployed string }
	err := json.Unmarshal(artifact, &a)
	create, err1 := hex.DecodeString(a.Code)
	deployed, err2 := hex.DecodeString(a.Deployed)
	if err := errors.Join(err, err1, err2); err != nil {
		panic(err) // the artifact is embedded, so this is a build problem
	}
	return create, deployed
}

// Rules selects the Ethereum hard fork that a node runs.
type Rules string

const (
	// Current selects Osaka, the hard fork that is active on mainnet.
	Current Rules = "osaka"
	// Next selects the upcoming hard fork, as far as go-ethereum implements it.
	Next Rules = "next"
)

// Node is an in-process go-ethereum chain with the same funded accounts, token and [devchain.Refuser] address as
// package devchain.
type Node struct {
	// URL is go-ethereum's JSON-RPC endpoint.
	URL string

	mu      sync.Mutex
	backend *simulated.Backend
	proxy   *httputil.ReverseProxy
}

// Start starts a node on a free port. It deploys an additional copy of the test token at each address in tokens.
func Start(rules Rules, tokens ...ethsig.Address) (*Node, error) {
	return start(rules, ethconfig.Defaults.Miner.GasCeil, tokens)
}

func start(rules Rules, blockGas uint64, tokens []ethsig.Address) (n *Node, err error) {
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	port := l.Addr().(*net.TCPAddr).Port
	if err := l.Close(); err != nil { // go-ethereum opens the port itself
		return nil, err
	}
	funds := devchain.InitialBalance().Bytes32()
	_, tokenCode := parseArtifact(tokenArtifact) // the token's immutable mode is left at 0
	storage := make(map[common.Hash]common.Hash)
	// The code of Refuser (PUSH0 PUSH0 REVERT) reverts every call.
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
		if r := recover(); r != nil { // NewBackend panics instead of returning an error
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
		config.Miner.Recommit = time.Minute // time allowed for filling a block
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

// Mine produces a block.
func (n *Node) Mine() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.backend.Commit()
}

// reorg replaces the latest depth blocks with a longer fork. Their transactions return to the pool.
func (n *Node) reorg(depth uint64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.backend.Commit() // Fork requires an empty transaction pool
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
	for range depth + 2 { // make the fork longer than the old chain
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
		err = n.reorg(depth)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}
