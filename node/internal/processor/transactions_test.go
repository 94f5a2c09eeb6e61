package processor

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// post sends a transaction to one node over HTTP. It returns the status and the error, if any.
func (c *testCluster) post(i int, tx *block.Tx) (int, *api.Error) {
	c.t.Helper()
	data, err := json.Marshal(api.NewTxRequest(tx))
	if err != nil {
		c.t.Error(err)
		return 0, &api.Error{}
	}
	//nolint:noctx // ends with the node
	resp, err := c.http.Post(c.url(i)+"/v1/transactions", "application/json", bytes.NewReader(data))
	if err != nil {
		c.t.Error(err)
		return 0, &api.Error{}
	}
	defer resp.Body.Close() //nolint:errcheck // read to its end
	var body api.ErrorBody
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		c.t.Error(err)
	}
	return resp.StatusCode, &api.Error{Code: body.Error.Code, Message: body.Error.Message}
}

// noteApp returns the ledger with an optional note in each transfer, so that tests can choose the size of a
// transaction.
func noteApp() chain.App {
	type transfer struct {
		To     chain.PublicKey `json:"to"`
		Asset  string          `json:"asset"`
		Amount chain.Amount    `json:"amount"`
		Note   string          `json:"note,omitempty"`
	}
	app := chain.Ledger()
	app.Handlers = chain.Handlers{chain.On("transfer", func(ctx *chain.Context, t transfer) error {
		return ctx.Transfer(ctx.Sender(), t.To, t.Asset, t.Amount)
	})}
	return app
}

// selfTransfer signs a transfer from a user to the same user, with a note and trailing white space.
func (c *testCluster) selfTransfer(user int, nonce uint64, note, white int) *block.Tx {
	self := pub(c.users[user])
	return block.SignTx(c.users[user], fmt.Appendf(nil,
		`{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[{"type":"transfer","to":"%[1]s",`+
			`"asset":"native","amount":"1","note":"%[3]s"}]%[4]s}`,
		self, nonce, strings.Repeat("x", note), strings.Repeat(" ", white)))
}

// TestFloodOfSelfTransfers has five accounts send very large transfers to themselves until the chain's growth limit
// refuses them. Three other accounts submit small transactions during and after the flood, and none of those may be
// refused.
func TestFloodOfSelfTransfers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	synctest.Test(t, func(t *testing.T) {
		// With this burst size, one transaction may use a quarter of the remaining budget. The attackers' last
		// transaction therefore leaves three times its own size for other clients.
		const burst, largest, least = 8 << 20, 100_000, 10_000
		c, _ := running(t, 3, func(cfg *Config) {
			cfg.Apps = []chain.App{noteApp()}
		})
		for _, n := range c.nodes {
			n.SetGrowthLimit(1, burst) // the budget is not refilled during the test
		}
		if status, e := c.post(0, c.selfTransfer(0, 0, 0, 1_000_000)); status != 400 || e.Code != api.CodeMalformed {
			t.Errorf("a megabyte of white space: %d %+v", status, e)
		}

		var attackers, honest sync.WaitGroup
		over := make(chan struct{})
		for user := range 5 {
			attackers.Go(func() {
				nonce := uint64(0)
				for size := largest; size > least && nonce < 200; {
					switch status, e := c.post(user%3, c.selfTransfer(user, nonce, size, 0)); {
					case status == 200:
						nonce++
					case status == 429 && strings.Contains(e.Message, "limits.growth_rate"):
						size /= 2
					default:
						t.Errorf("attacker %d, nonce %d: %d %+v", user, nonce, status, e)
						return
					}
				}
			})
		}
		pay := func(user int, nonce uint64) {
			if status, e := c.post(user%3, c.transfer(user, nonce, pub(c.users[7]), "1")); status != 200 {
				t.Errorf("user %d, nonce %d: %d %+v", user, nonce, status, e)
			}
		}
		for user := 5; user < 8; user++ {
			honest.Go(func() {
				for nonce := range uint64(3) {
					pay(user, nonce)
				}
				<-over
				for nonce := range uint64(3) {
					pay(user, 3+nonce)
				}
			})
		}
		attackers.Wait()
		close(over)
		honest.Wait()
		total := 0
		n := c.nodes[0]
		for h := block.Height(1); h <= n.finals.Height(); h++ {
			f, err := n.finals.Final(h)
			if err != nil {
				t.Fatal(err)
			}
			total += f.Block.Size()
		}
		if total > burst*11/10 || total < burst*9/10 {
			t.Errorf("the chain grew by %d bytes, the limit is %d", total, burst)
		}
	})
}

// TestTransactionsNameTheGenesisBlock verifies that the client discovers the genesis hash from the nodes and signs for
// it, and that a node can be configured to require the hash in every transaction.
func TestTransactionsNameTheGenesisBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 1, nil)
		unbound := c.transfer(0, 0, pub(c.users[1]), "1")
		if status, e := c.post(0, unbound); status != 200 {
			t.Errorf("not required: %d %+v", status, e)
		}
		none := chain.PublicKey{}
		if status, e := c.post(0, c.transfer(0, 1, none, "1")); status != 400 ||
			!strings.Contains(e.Message, "small order") {
			t.Errorf("to the key of zeros: %d %+v", status, e)
		}
		c.stop(0)
		c.cfgs[0].API.RequireGenesis = true
		c.startAll()
		c.leader()
		if status, e := c.post(0, unbound); status != 200 {
			t.Errorf("sent again after it became final: %d %+v", status, e)
		}
		if status, e := c.post(0, c.transfer(0, 1, pub(c.users[1]), "1")); status != 400 ||
			!strings.Contains(e.Message, "genesis") {
			t.Errorf("without it: %d %+v", status, e)
		}
		cl, err := client.New([]string{c.url(0)}, client.Options{HTTP: c.http})
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		to := pub(c.users[1])
		if _, err := cl.NewSender(c.users[0]).Transfer(t.Context(), "order",
			client.Transfer{To: to[:], Amount: "1"}); err != nil {
			t.Errorf("of the client: %v", err)
		}
		tx, err := client.BuildTransfer(client.Chain{ID: "test", Genesis: block.Hash{1}}, c.users[0], 1,
			client.Transfer{To: to[:], Amount: "1"})
		if err != nil {
			t.Fatal(err)
		}
		if status, e := c.post(0, tx); status != 400 || e.Code != api.CodeWrongChain {
			t.Errorf("for another chain: %d %+v", status, e)
		}
		forged := &block.Tx{Signature: block.Signature{0: 1}}
		for i := 0; forged.Payload == nil || !forged.Verify(none[:]); i++ {
			forged = &block.Tx{Signature: forged.Signature, Payload: fmt.Appendf(nil,
				`{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[{"type":"transfer","to":"%s",`+
					`"asset":"native","amount":"1"}]}`, none, i, to)}
		}
		if status, e := c.post(0, forged); status != 401 || !strings.Contains(e.Message, "anybody") {
			t.Errorf("from the key of zeros: %d %+v", status, e)
		}
	})
}
