package evmtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// request sends a JSON-RPC request and decodes the result.
func request(t *testing.T, url string, result any, method string, params ...any) error {
	t.Helper()
	body, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
	if err != nil {
		t.Fatal(err)
	}
	//nolint:noctx // the servers are in this process
	resp, err := http.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	var a struct {
		Result json.RawMessage
		Error  *struct{ Message string }
	}
	if err := json.NewDecoder(resp.Body).Decode(&a); err != nil {
		t.Fatal(err)
	}
	if a.Error != nil {
		return fmt.Errorf("%s: %s", method, a.Error.Message)
	}
	if err := json.Unmarshal(a.Result, result); err != nil {
		t.Fatalf("%s returned %s: %v", method, a.Result, err)
	}
	return nil
}

// TestDevchain sends the same random transactions to Bridge.sol on go-ethereum and to its Go implementation on a
// devchain. The results, events, history hashes and balances must be equal.
func TestDevchain(t *testing.T) {
	const seed, steps = 1, 1200
	r := rand.New(rand.NewPCG(seed, seed))
	n := startNode(t, Current)
	dev, err := devchain.New(devchain.Config{})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(dev)
	defer server.Close()
	urls := []string{n.URL, server.URL}

	// follow mines a devchain block with the timestamp of go-ethereum's latest block.
	follow := func() {
		head, err := n.backend.Client().HeaderByNumber(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		dev.MineAt(head.Time)
	}
	nonces := make(map[*ethkey.PrivateKey]uint64)
	// both sends a transaction to both chains, and returns whether it succeeded.
	both := func(what string, key *ethkey.PrivateKey, to *ethsig.Address, wei uint64, data []byte) bool {
		t.Helper()
		tx := ethwire.Tx{
			ChainID: devchain.ChainID, Nonce: nonces[key], Tip: 1e9, MaxFee: 100e9, Gas: 5_000_000, To: to,
			Value: new(big.Int).SetUint64(wei), Data: data,
		}
		nonces[key]++
		raw, hash := tx.Sign(key)
		type receipt struct {
			Status, BlockNumber ethwire.Quantity
			ContractAddress     *ethsig.Address
		}
		var receipts [2]receipt
		for i, url := range urls {
			var got ethwire.Hash
			if err := request(t, url, &got, "eth_sendRawTransaction", ethwire.Data(raw)); err != nil || got != hash {
				t.Fatalf("%s: %s, %v", what, got, err)
			}
			if i == 0 {
				n.Mine()
			} else {
				follow()
			}
			if err := request(t, url, &receipts[i], "eth_getTransactionReceipt", hash); err != nil {
				t.Fatal(err)
			}
		}
		if !reflect.DeepEqual(receipts[0], receipts[1]) {
			t.Fatalf("%s: %+v on go-ethereum, %+v on the devchain", what, receipts[0], receipts[1])
		}
		return receipts[0].Status == 1
	}

	sets := ledger.Sets{
		Processor: processor.Address(), ListenerQuorum: 2, ApproverQuorum: 2, PayGas: 300_000,
		Listeners: addresses(listeners), Approvers: addresses(approvers),
		Tokens: []ethsig.Address{ether, devchain.Token},
		Delay:  20_000, Limits: []chain.Amount{chain.NewAmount(100)},
	}
	d := ledger.Domain{
		ChainID: devchain.ChainID, Contract: ethwire.ContractAddress(gas.Address(), 0),
		ChainHash: contract.ChainHash(batonChain),
	}
	if !both("deploy", gas, nil, 0, contract.EncodeDeploy(batonChain, &sets)) {
		t.Fatal("not deployed")
	}
	both("approve", user, &devchain.Token, 0, contract.EncodeApprove(d.Contract, chain.NewAmount(2000)))

	everybody := slices.Concat([]*ethkey.PrivateKey{processor}, listeners, approvers, []*ethkey.PrivateKey{stranger})
	receivers := []ethsig.Address{fresh, {0xab}, devchain.Refuser, devchain.Token, d.Contract}
	pick := func(n int) bool { return r.IntN(n) == 0 }
	signers := func() []*ethkey.PrivateKey {
		if pick(8) {
			return everybody[:len(everybody)-1]
		}
		if !pick(4) {
			return slices.Concat([]*ethkey.PrivateKey{processor}, approvers[:sets.ApproverQuorum])
		}
		var keys []*ethkey.PrivateKey
		for range 1 + r.IntN(6) {
			keys = append(keys, everybody[r.IntN(len(everybody))])
		}
		return keys
	}
	succeeded := make(map[string]int)
	count := func(what string, ok bool) {
		succeeded[fmt.Sprint(what, " ", ok)]++
	}
	version := uint64(1)
	l := &lab{TB: t, node: n, domain: d}
	client := l.client(nil)
	var held []ledger.Withdrawal
	announced := sets
	for range steps {
		token := []ethsig.Address{ether, devchain.Token, devchain.Token, fresh}[r.IntN(4)]
		amount := uint64(r.IntN(100))
		switch r.IntN(10) {
		case 8:
			l.skip(time.Duration(r.IntN(90_000)) * time.Second)
			follow()
		case 9:
			action := []ledger.EmergencyAction{1, 2, 2, 2, 2, 3}[r.IntN(6)]
			count("guard", both("guard", gas, &d.Contract, 0, l.guard(action, signers()...)))
		case 0, 1, 2:
			wei := uint64(0)
			if token == ether || pick(10) {
				wei = amount
			}
			who := account
			if pick(20) {
				who = chain.PublicKey{}
			}
			count("deposit", both("deposit", user, &d.Contract, wei,
				contract.EncodeDeposit(who, token, chain.NewAmount(amount))))
		case 3:
			both("approve", user, &devchain.Token, 0,
				contract.EncodeApprove(d.Contract, chain.NewAmount(uint64(r.IntN(1000)))))
		case 4, 5, 6:
			if pick(10) {
				amount = 1 << 50
			}
			w := ledger.Withdrawal{
				Payout: payoutID(uint64(r.IntN(600))), Token: token, To: receivers[r.IntN(len(receivers))],
				Amount: chain.NewAmount(amount), Gross: chain.NewAmount(amount + 3),
			}
			again := len(held) > 0 && pick(3)
			if again {
				w, held = held[0], held[1:]
			}
			ok := both("withdraw", gas, &d.Contract, 0, contract.EncodeWithdraw(signOrder(&d, w, signers()...)))
			count("withdraw", ok)
			paid, err := client.ArePaid(t.Context(), []block.Hash{w.Payout})
			if err == nil && !paid[w.Payout] && (ok || again) {
				held = append(held, w)
			}
			if again {
				count("held", ok)
			}
		case 7:
			next := sets
			next.PayGas += uint32(r.IntN(1000))
			next.Closed = next.PayGas%5 == 0
			if pick(5) {
				next.ApproverQuorum = r.IntN(5)
			}
			if pick(5) {
				next = sets
			} else if !pick(3) {
				next = announced
			}
			announced = next
			o := &ledger.SignedConfigureCall{
				Sets:       next,
				Signatures: sign(d.ConfigureDigest(version+1, next.Hash()), sorted(signers()...)...),
			}
			ok := both("configure", gas, &d.Contract, 0, contract.EncodeConfigure(o))
			if now, err := client.Keys(t.Context()); err != nil || now.Version > version {
				version++
				sets = next
			}
			count("configure", ok)
		}
	}
	t.Log(succeeded)
	for _, what := range []string{"deposit", "withdraw", "configure", "guard", "held"} {
		if succeeded[what+" true"] < 10 || succeeded[what+" false"] < 10 {
			t.Errorf("the test is weak: %s succeeded %d times and failed %d times", what, succeeded[what+" true"],
				succeeded[what+" false"])
		}
	}

	var logs [2][]ethwire.Log
	var states [2][]string
	for i, url := range urls {
		var head struct{ Number ethwire.Quantity }
		if err := request(t, url, &head, "eth_getBlockByNumber", "latest", false); err != nil {
			t.Fatal(err)
		}
		filter := map[string]any{"address": d.Contract, "fromBlock": "0x0", "toBlock": head.Number}
		if err := request(t, url, &logs[i], "eth_getLogs", filter); err != nil {
			t.Fatal(err)
		}
		see := func(method string, params ...any) {
			var result string
			if err := request(t, url, &result, method, append(params, "latest")...); err != nil {
				t.Fatal(err)
			}
			states[i] = append(states[i], result)
		}
		call := func(to ethsig.Address, data []byte) {
			see("eth_call", map[string]any{"to": to, "data": ethwire.Data(data)})
		}
		see("eth_getCode", d.Contract)
		for _, owner := range receivers {
			see("eth_getBalance", owner)
			call(devchain.Token, contract.EncodeBalanceOf(owner))
		}
		call(d.Contract, contract.EncodeHistoryUpTo(50))
		call(d.Contract, contract.EncodeHistoryUpTo(steps))
		for _, name := range []string{"sets", "version", "guardState"} {
			call(d.Contract, contract.EncodeView(name))
		}
		var all []block.Hash
		for n := range uint64(600) {
			all = append(all, payoutID(n))
		}
		call(d.Contract, contract.EncodeArePaid(all))
	}
	if len(logs[0]) < 100 || !reflect.DeepEqual(logs[0], logs[1]) {
		t.Errorf("logs differ, or there are too few: %d on go-ethereum, %d on the devchain", len(logs[0]), len(logs[1]))
	}
	if !slices.Equal(states[0], states[1]) {
		t.Errorf("states differ:\n%v\n%v", states[0][1:], states[1][1:])
	}
}
