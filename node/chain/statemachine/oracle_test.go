package statemachine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// oracleApp returns an App whose Loader is an echoLoader.
func oracleApp(h chain.Handlers) chain.App {
	return chain.App{Name: "loading", Version: chain.LedgerVersion, Handlers: h, Loader: echoLoader{}}
}

type ask struct {
	For string `json:"for"` // requests, separated by spaces
}

// newOracleApp returns an App that stores the oracle response to each request in a message, and ignores all errors.
func newOracleApp() chain.App {
	return oracleApp(chain.Handlers{chain.On("ask", func(ctx *chain.Context, m ask) error {
		for request := range strings.FieldsSeq(m.For) {
			answer, _ := ctx.Load(request)
			if err := ctx.Set([]byte(request), answer); err != nil {
				return err
			}
		}
		return ctx.Emit("asked", nil)
	})})
}

// echoLoader responds to most requests with the request itself.
type echoLoader struct{}

func (echoLoader) Fetch(_ context.Context, _ json.RawMessage, request string) ([]byte, error) {
	switch request {
	case "empty":
		return nil, nil
	case "huge":
		return make([]byte, chain.MaxResponseBytes+1), nil
	}
	if strings.HasPrefix(request, "full") {
		return make([]byte, chain.MaxResponseBytes), nil
	}
	return []byte(request), nil
}

func (echoLoader) CheckResponse(_ chain.Reader, _ string, answer []byte) error {
	if string(answer) == "bad" {
		return errors.New("it is bad")
	}
	return nil
}

// uncheckedLoader accepts every oracle response.
type uncheckedLoader struct{ echoLoader }

func (uncheckedLoader) CheckResponse(chain.Reader, string, []byte) error { return nil }

func oracleRequestJSON(w wallet, requests string) *block.Tx {
	return w.messages(0, 0, fmt.Sprintf(`{"type":"ask","for":%q}`, requests))
}

// buildLoading builds a block the way the leader does: it fetches oracle responses and rebuilds the block until no
// transaction is waiting for a response.
func buildLoading(t *testing.T, e *Executor, s *State, maxTxs int, raw ...*block.Tx) (*block.Block, []TxResult) {
	t.Helper()
	spec := BuildSpec{Key: processor.key, Responses: map[block.Hash][]OracleResponse{}, MaxTxs: maxTxs}
	for {
		b, _, results, err := e.Build(s, spec, mustParse(t, e, raw...))
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(results, func(r TxResult) bool { return r.Outcome == OutcomeLoading })
		if i < 0 {
			return b, results
		}
		a, _ := e.Fetch(t.Context(), s.ChainVersion(), nil, results[i].Request)
		spec.Responses[raw[i].Hash()] = append(spec.Responses[raw[i].Hash()], a)
	}
}

func TestLoad(t *testing.T) {
	ws := newWallets(7)
	e, s := newChain(t, testGenesis(ws), newOracleApp())
	b, results := buildLoading(t, e, s, 0, oracleRequestJSON(ws[0], "a empty a"), oracleRequestJSON(ws[1], "a bad"), oracleRequestJSON(ws[2], "huge"),
		oracleRequestJSON(ws[3], "1 2 3 4 5 6 7 8 9"), oracleRequestJSON(ws[4], strings.Repeat("x", chain.MaxRequestBytes+1)), oracleRequestJSON(ws[5], ""),
		oracleRequestJSON(ws[6], "full1 full2 full3 full4 full5 full6 full7 full8"))
	for i, want := range []string{"", "it is bad", "failed to fetch", "more than 8", "bytes of UTF-8", "", ""} {
		if err := results[i].Err; (err == nil) != (want == "") || err != nil && !strings.Contains(err.Message, want) {
			t.Errorf("transaction %d: %v, want %q", i, err, want)
		}
	}
	if len(b.Txs) != 5 || results[5].Index != 2 || results[6].Index != 3 {
		t.Fatalf("%d transactions, results %+v", len(b.Txs), results)
	}
	follower, _ := newChain(t, testGenesis(ws), newOracleApp())
	next, err := follower.Apply(s, b)
	if err != nil {
		t.Fatal(err)
	}
	if got, _, _ := next.View("loading").Get([]byte("a")); string(got) != "a" {
		t.Errorf("the answer is %q", got)
	}
	if events := next.Events().List; events[1].Tx != 2 || events[2].Tx != 3 {
		t.Errorf("events %+v", events)
	}
	if a, _ := next.Account(processor.pub); a.Nonce != 0 {
		t.Errorf("the processor has nonce %d", a.Nonce)
	}
	if !mustParse(t, e, b.Txs[1])[0].LeaderOnly() {
		t.Error("a client may send answers")
	}
	rehearsed, err := e.Rehearse(t.Context(), s, chain.LedgerVersion, 1, func(block.Height) (*block.Block, error) {
		return b, nil
	})
	if err != nil || len(rehearsed.Rejected) > 0 {
		t.Errorf("rehearsal: %+v, %v", rehearsed, err)
	}
	if _, _, results := mustBuild(t, e, s, mustParse(t, e, oracleRequestJSON(ws[0], "a"))...); results[0].Err == nil {
		t.Errorf("without a key: %+v", results[0])
	}
}

// A rehearsal finds a block's oracle responses even if the block contains a scheduled message that the rehearsed
// version does not run.
func TestRehearsalOfLoadAfterScheduled(t *testing.T) {
	ws := newWallets(1)
	e, s := newChain(t, testGenesis(ws), newOracleApp())
	b, _ := buildLoading(t, e, s, 0, oracleRequestJSON(ws[0], "a"))
	ex := &execution{parent: s, timekeeper: Timekeeper()}
	due := block.SignTx(e.timekeeper, ex.timerPayload(0, timerMessage{Timer: 1}))
	rehearsed, err := e.Rehearse(t.Context(), s, chain.LedgerVersion, 1, func(block.Height) (*block.Block, error) {
		return block.New(b.Header, append([]*block.Tx{due}, b.Txs...)), nil
	})
	if err != nil || len(rehearsed.Rejected) > 0 {
		t.Errorf("%+v, %v", rehearsed, err)
	}
}

// The leader does not decode the oracle responses that it puts in a block, so it would not notice if they were
// unreadable. The other nodes must therefore be able to decode every request that Load accepts.
func TestUnusualOracleRequests(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	ws := newWallets(1)
	for _, odd := range []string{"\x00", "\x1b", "\x7f", "\"", "\\", "<", "\u2028", "\ufffd", "\uffff", "\U0010ffff"} {
		app := oracleApp(chain.Handlers{chain.On("ask", func(ctx *chain.Context, _ ask) (err error) {
			for i := range chain.MaxLoads {
				_, err = ctx.Load(fmt.Sprint("full", i, strings.Repeat(odd, (chain.MaxRequestBytes-5)/len(odd))))
			}
			return err
		})})
		e, s := newChain(t, testGenesis(ws), app)
		b, results := buildLoading(t, e, s, 0, oracleRequestJSON(ws[0], ""))
		if b == nil {
			t.Fatalf("%q: %v", odd, results[0].Err)
		}
		if _, err := e.Apply(s, b); err != nil {
			t.Errorf("%q: %v", odd, err)
		}
	}
}

// A transaction whose oracle responses do not fit in the block is left out, and has no effect on the block.
func TestOracleResponsesExceedBlock(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws), newOracleApp())
	b, results := buildLoading(t, e, s, 3, oracleRequestJSON(ws[0], "a"), oracleRequestJSON(ws[1], "b"))
	if _, err := e.Apply(s, b); err != nil || len(b.Txs) != 2 || results[1].Outcome != OutcomeBlockFull {
		t.Errorf("%d transactions, %+v: %v", len(b.Txs), results, err)
	}
}

// forgedLoads returns blocks at height 1 that only a faulty leader would build. Their state roots are correct.
func forgedLoads(t *testing.T, ws []wallet) map[string]*block.Block {
	t.Helper()
	unchecked := newOracleApp()
	unchecked.Loader = uncheckedLoader{}
	e, s := newChain(t, testGenesis(ws), unchecked)
	bad, _ := buildLoading(t, e, s, 0, oracleRequestJSON(ws[0], "bad"))
	good, _ := buildLoading(t, e, s, 0, oracleRequestJSON(ws[0], "empty"))
	tx, answers := good.Txs[0], good.Txs[1]
	changed := func(by wallet, from, to string) *block.Block {
		return block.New(good.Header, []*block.Tx{tx, by.sign(strings.Replace(string(answers.Payload), from, to, 1))})
	}
	return map[string]*block.Block{
		"refused answer": bad,
		"no answers":     block.New(good.Header, []*block.Tx{tx}),
		"answers first":  block.New(good.Header, []*block.Tx{answers, tx}),
		"answers twice":  block.New(good.Header, []*block.Tx{tx, answers, answers}),
		"unused answer":  changed(processor, `"responses":[`, `"responses":[{"request":"b","response":""},`),
		"another tx":     changed(processor, tx.Hash().String(), bad.Txs[0].Hash().String()),
		"stranger":       changed(ws[0], processor.pub.String(), ws[0].pub.String()),
		"in its name":    changed(ws[0], `"public_key"`, fmt.Sprintf(`"public_key":"%s","account"`, ws[0].pub)),
	}
}

func TestForgedLoadsAreRefused(t *testing.T) {
	ws := newWallets(1)
	e, s := newChain(t, testGenesis(ws), newOracleApp())
	for name, b := range forgedLoads(t, ws) {
		if _, err := e.Apply(s, b); !errors.Is(err, errInvalidBlock) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
