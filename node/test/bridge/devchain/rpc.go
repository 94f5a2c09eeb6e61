package devchain

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

const (
	maxRequest = 1 << 20
	price      = 1_000_000_000 // gas price reported to clients; never charged
	callGas    = 1_000_000     // gas estimate reported for every call
)

type request struct {
	ID     json.RawMessage   `json:"id"`
	Method string            `json:"method"`
	Params []json.RawMessage `json:"params"`
}

type callParams struct {
	From  ethsig.Address  `json:"from"`
	To    *ethsig.Address `json:"to"`
	Value string          `json:"value"`
	Data  ethwire.Data    `json:"data"`
}

// Start runs a chain in the background until ctx is canceled, and returns its JSON-RPC URL. period is the block
// interval, or 0 for the default.
func Start(ctx context.Context, period time.Duration) (string, error) {
	c, err := New(Config{Period: period})
	if err != nil {
		return "", err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	go func() { _ = c.Serve(ctx, l) }() // stops when ctx is canceled
	return "http://" + l.Addr().String(), nil
}

// Serve serves JSON-RPC on l and mines blocks with [Chain.Run] until ctx is canceled or l fails. It closes l before
// returning.
func (c *Chain) Serve(ctx context.Context, l net.Listener) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	server := &http.Server{Handler: c, ReadHeaderTimeout: time.Minute}
	go func() {
		_ = server.Serve(l) // returns after Close, or when l fails
		end()
	}()
	c.Run(ctx)
	return server.Close()
}

// ServeHTTP handles JSON-RPC requests. In addition, POST /reorg?depth=N calls [Chain.Reorg]; add &forget=true to drop
// the affected transactions.
func (c *Chain) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		http.Error(w, "this is a baton devchain JSON-RPC endpoint: use POST", http.StatusMethodNotAllowed)
		return
	}
	if r.URL.Path == "/reorg" {
		depth, err := strconv.ParseUint(r.FormValue("depth"), 10, 64)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		c.Reorg(depth, r.FormValue("forget") == "true")
		return
	}
	var q request
	resp := map[string]any{"jsonrpc": "2.0"}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequest))
	if err == nil {
		err = json.Unmarshal(body, &q)
	}
	var result any
	if err == nil {
		resp["id"] = q.ID
		result, err = c.serve(&q)
	}
	if err == nil {
		resp["result"] = result
	} else {
		problem := map[string]any{"code": -32000, "message": err.Error()}
		if reason, ok := errors.AsType[revertError](err); ok {
			problem["code"], problem["data"] = 3, ethwire.Data(contract.EncodeRevert(string(reason)))
		}
		resp["error"] = problem
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(resp) // fails only if the client has disconnected
}

func (c *Chain) serve(q *request) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// param decodes parameter i into v, and leaves v unchanged if the parameter is absent.
	var problem error
	param := func(i int, v any) {
		if i < len(q.Params) {
			if err := json.Unmarshal(q.Params[i], v); err != nil {
				problem = fmt.Errorf("parameter %d: %w", i+1, err)
			}
		}
	}
	switch q.Method {
	case "eth_chainId":
		return ethwire.Quantity(ChainID), nil
	case "eth_blockNumber":
		return ethwire.Quantity(c.number), nil
	case "eth_maxPriorityFeePerGas", "eth_gasPrice":
		return ethwire.Quantity(price), nil
	case "eth_getBlockByNumber":
		number, err := c.resolveBlockNumber(q, 0)
		if err != nil || number > c.number {
			return nil, err
		}
		return map[string]ethwire.Quantity{"number": ethwire.Quantity(number), "baseFeePerGas": price}, nil
	case "eth_getTransactionCount":
		var owner ethsig.Address
		var tag string
		param(0, &owner)
		param(1, &tag)
		if tag == "pending" {
			return ethwire.Quantity(c.pendingNonce(owner)), problem
		}
		return ethwire.Quantity(c.accounting.nonces[owner]), problem
	case "eth_getBalance":
		var owner ethsig.Address
		param(0, &owner)
		number, err := c.resolveBlockNumber(q, 1)
		wei := c.stateAfter(number).balances[balanceKey{owner: owner}]
		return "0x" + wei.Big().Text(16), errors.Join(problem, err)
	case "eth_getCode":
		var address ethsig.Address
		param(0, &address)
		if b := c.accounting.bridges[address]; b != nil {
			return ethwire.Data(contract.RuntimeCode(b.chainHash)), problem
		}
		return ethwire.Data{}, problem
	case "eth_call", "eth_estimateGas":
		var call callParams
		param(0, &call)
		if problem != nil {
			return nil, problem
		}
		if q.Method == "eth_estimateGas" {
			return c.estimateGas(&call)
		}
		number, err := c.resolveBlockNumber(q, 1)
		if err == nil && call.To == nil && string(call.Data) == contract.BlockNumberProbe {
			return ethwire.Data(contract.Uint(number)), nil
		}
		if err != nil || call.To == nil {
			return nil, errors.Join(errReverted, err)
		}
		returned, err := c.stateAfter(number).view(c.blockTimestamp(number), *call.To, call.Data)
		return ethwire.Data(returned), err
	case "eth_sendRawTransaction":
		var raw ethwire.Data
		param(0, &raw)
		if problem != nil {
			return nil, problem
		}
		return c.addToPool(raw)
	case "eth_getTransactionReceipt":
		var hash ethwire.Hash
		param(0, &hash)
		if r, ok := c.accounting.receipts[hash]; ok {
			return r, problem
		}
		return nil, problem
	case "eth_getTransactionByHash":
		var hash ethwire.Hash
		param(0, &hash)
		return c.transaction(hash), problem
	case "eth_getLogs":
		return c.logs(q)
	}
	return nil, fmt.Errorf("the method %s does not exist", q.Method)
}

// transaction returns the hash and input of a mined transaction, or nil if it has not been mined.
func (c *Chain) transaction(hash ethwire.Hash) any {
	for _, b := range c.blocks {
		for _, t := range b.txs {
			if t.hash == hash {
				return map[string]any{"hash": hash, "input": ethwire.Data(t.Data)}
			}
		}
	}
	return nil
}

func (c *Chain) logs(q *request) (any, error) {
	var filter struct {
		Address            ethsig.Address
		FromBlock, ToBlock ethwire.Quantity
		Topics             contract.Topics
	}
	if len(q.Params) == 0 {
		return nil, errors.New("missing filter")
	}
	if err := json.Unmarshal(q.Params[0], &filter); err != nil {
		return nil, err
	}
	found := []ethwire.Log{}
	for _, l := range c.accounting.logs {
		if l.Address == filter.Address && l.BlockNumber >= filter.FromBlock && l.BlockNumber <= filter.ToBlock &&
			filter.Topics.Match(&l) {
			found = append(found, l)
		}
	}
	return found, nil
}

func (c *Chain) estimateGas(call *callParams) (any, error) {
	wei, ok := new(big.Int).SetString(cmp.Or(call.Value, "0x0"), 0)
	if !ok || wei.Sign() < 0 {
		return nil, errors.New("malformed value")
	}
	_, err := c.accounting.prepareCall(call.From, c.accounting.nonces[call.From], call.To, wei, call.Data)
	return ethwire.Quantity(callGas), err
}

// resolveBlockNumber resolves parameter i, a block number or tag, to a block number. An absent parameter means the
// latest block.
func (c *Chain) resolveBlockNumber(q *request, i int) (uint64, error) {
	tag := "latest"
	if i < len(q.Params) {
		if err := json.Unmarshal(q.Params[i], &tag); err != nil {
			return 0, err
		}
	}
	switch tag {
	case "latest", "pending":
		return c.number, nil
	case "safe", "finalized":
		return c.number - min(c.number, c.config.FinalAfter), nil
	}
	var n ethwire.Quantity
	err := n.UnmarshalText([]byte(tag))
	return uint64(n), err
}
