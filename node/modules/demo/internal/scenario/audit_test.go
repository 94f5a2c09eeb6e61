package scenario

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
)

// evidence is the input of an audit, which a test can tamper with. It returns its blocks two at a time.
type evidence struct {
	checker.Reader
	blocks     []*client.Block
	ops        []load.Op
	extraNonce uint64
	extraDigit string // appended to each balance
}

func (e *evidence) Blocks(_ context.Context, from block.Height, _ int) ([]*client.Block, error) {
	return e.blocks[from:min(int(from)+2, len(e.blocks))], nil
}

func (e *evidence) Account(ctx context.Context, key ed25519.PublicKey) (client.Account, error) {
	a, err := e.Reader.Account(ctx, key)
	if err == nil {
		a.Nonce += e.extraNonce
		a.Balances[client.NativeAsset] += e.extraDigit
	}
	return a, err
}

// The audit detects each kind of fault that the test injects into the chain or the receipts of a real cluster.
func TestAuditFinds(t *testing.T) {
	r := newTestCluster(t, 2)
	r.awaitAcks(8)
	height := r.settle().Chains[0].Height
	nodes, err := r.Sources()
	r.ok(err)
	collect := func() *evidence {
		e := &evidence{Reader: nodes[0].Client}
		e.ops = slices.DeleteFunc(r.load.Ops(), func(op load.Op) bool { return op.Outcome != load.Done })
		for len(e.blocks) <= int(height) {
			blocks, err := e.Reader.Blocks(r.ctx, block.Height(len(e.blocks)), 100)
			r.ok(err)
			e.blocks = append(e.blocks, blocks...)
		}
		return e
	}
	// find audits a tampered node, either alone or after the honest nodes. The error or the JSON report must match
	// want.
	find := func(want string, falsify func(*evidence), honest ...checker.Source) {
		t.Helper()
		e := collect()
		falsify(e)
		var got Report
		failure := r.audit(r.ctx, &got, append(honest, checker.Source{ID: "bad", Client: e}), e.ops)
		text, err := json.Marshal(got)
		r.ok(err)
		if !regexp.MustCompile(want).Match(fmt.Append(text, failure)) {
			t.Errorf("want %s, got %s, %v", want, text, failure)
		}
	}
	loseTip := func(e *evidence) { e.blocks = e.blocks[:height] }
	find(`"problems":null.*"chains_match":true.*<nil>`, func(*evidence) {}, nodes[1])
	find(`is in no block.*"lost":[12],`, loseTip)
	find(`ends at height.*"lost":[12],.*"chains_match":false`, loseTip, nodes[1])
	find(`I8: block 2 is.*"chains_match":false`, func(e *evidence) { e.blocks[2].Hash[0]++ }, nodes[1])
	find(`is in blocks 1 and 2.*"duplicated":1,`, func(e *evidence) {
		e.blocks[2].Transactions = append(e.blocks[2].Transactions, e.blocks[1].Transactions[0])
	})
	find(`was acknowledged at.*"misplaced":1,`, func(e *evidence) { e.ops[0].Receipt.Index++ })
	find(`was acknowledged at.*"misplaced":1,`, func(e *evidence) { e.ops[0].Receipt.BlockHash[0]++ })
	find(`no client sent.*"unexpected":1,`, func(e *evidence) { e.ops = e.ops[1:] })
	find(`was rejected.*"refused":1}`, func(e *evidence) { e.ops[0].Outcome = load.Rejected })
	find(`signature does not match the processor key`, func(e *evidence) {
		e.blocks[2].Signature = e.blocks[1].Signature
	})
	find(`not signed`, func(e *evidence) { e.blocks[2].Signature = "" })
	find(`do not match its hash`, func(e *evidence) { e.blocks[2].Transactions[0].Payload += " " })
	find(`do not match its hash`, func(e *evidence) { e.blocks[2].Time++ })
	find(`has the parent`, func(e *evidence) { e.blocks[3].ParentHash = e.blocks[1].Hash })
	find(`not that of the genesis file`, func(e *evidence) { e.blocks[0].Time++ })
	find(`I17: block 2[^"]*signature`, func(e *evidence) {
		e.blocks[2].Transactions[0].Signature = e.blocks[1].Transactions[0].Signature
	})
	find(`requested block 0, received block 1`, func(e *evidence) { e.blocks = e.blocks[1:] })
	find(`I17: on bad.*"money_conserved":true,"nonces_match":false`, func(e *evidence) { e.extraNonce = 1 })
	find(`I17: on bad.*"money_conserved":false,"nonces_match":true`, func(e *evidence) { e.extraDigit = "0" })
}

// silentApp returns an application without transfers.
func silentApp() chain.App {
	app := chain.Ledger()
	app.Handlers = chain.Handlers{chain.On("note", func(*chain.Context, struct{}) error { return nil })}
	return app
}

func TestOptions(t *testing.T) {
	if err := DefaultOptions(config.Program{Name: "baton"}, chain.Ledger()).Validate(); err != nil {
		t.Error(err)
	}
	if err := DefaultOptions(config.Program{Name: "silent"}, silentApp()).Validate(); err == nil ||
		!strings.Contains(err.Error(), "no message type transfer") {
		t.Errorf("an application without payments: %v", err)
	}
	for want, opts := range map[string]Options{
		"--nodes is 4":      {Nodes: 4, Duration: time.Second, Clients: 2},
		"--kills is -1":     {Nodes: 3, Kills: -1, Duration: time.Second, Clients: 2},
		"--duration is 0s":  {Nodes: 3, Clients: 2},
		"--clients is 1":    {Nodes: 3, Duration: time.Second, Clients: 1},
		"--base-port is 80": {Nodes: 3, Duration: time.Second, Clients: 2, BasePort: 80},
	} {
		opts.App = chain.Ledger()
		if err := opts.Validate(); err == nil || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "\n") {
			t.Errorf("error is %v, want %s alone", err, want)
		}
	}
}

func TestScreen(t *testing.T) {
	var out strings.Builder
	s := &Screen{Out: &out}
	s.begin()
	s.recordEvent(red, "one")
	s.printHint("not shown")
	s.printStatus("two")
	s.clearStatus()
	if text := out.String(); strings.ContainsAny(text, "\x1b\r") || strings.Count(text, "\n") != 2 ||
		strings.Contains(text, "not") {
		t.Errorf("plain: %q", text)
	}
	out.Reset()
	s.Terminal = true
	s.Color = true
	s.printStatus("three")
	s.recordEvent(red, "four")
	if text := out.String(); !strings.Contains(text, "three\x1b[0m\r\x1b[K") ||
		!strings.Contains(text, "\x1b[31mfour\x1b[0m\n") {
		t.Errorf("terminal: %q", text)
	}
	if got := s.pastEvents(); len(got) != 2 || got[1].Text != "four" {
		t.Errorf("events are %+v", got)
	}
	if formatCount(1) != "1" || formatCount(1234567) != "1,234,567" || formatCount(100) != "100" {
		t.Error("numbers are not grouped")
	}
}
