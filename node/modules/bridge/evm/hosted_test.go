package evm_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

const blocksPerDay = 7200

// inVirtualTime runs test with a contract that has the given sets. Its providers come from [testEnv.serve].
func inVirtualTime(t *testing.T, s ledger.Sets, test func(w *testEnv)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c, err := devchain.New(devchain.Config{})
		if err != nil {
			t.Fatal(err)
		}
		w := &testEnv{T: t, chain: c, servers: map[string]*httptest.Server{}}
		w.url = w.serve(c)
		var d evm.Deployment
		w.mining(func() { d, err = w.client(evm.Config{Key: devchain.Key(0)}).Deploy(t.Context(), s) })
		if err != nil {
			t.Fatal(err)
		}
		w.contract, w.start = d.Contract, d.Block
		test(w)
	})
}

// serve returns the URL of an in-memory provider.
func (w *testEnv) serve(h http.Handler) string {
	address := fmt.Sprintf("provider%d:80", len(w.servers))
	w.servers[address] = httptest.NewTestServer(w.T, h)
	w.servers[address].Client() // starts it
	return "http://" + address
}

func (w *testEnv) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return w.servers[address].Client().Transport.(*http.Transport).DialContext(ctx, network, address)
}

// intercepted passes the requests to next, unless intercept handles them.
func intercepted(next http.Handler, intercept func(http.ResponseWriter, string, []byte) bool) http.Handler {
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		var q struct{ Method string }
		if json.Unmarshal(body, &q) == nil && !intercept(out, q.Method, body) {
			r.Body = io.NopCloser(bytes.NewReader(body))
			next.ServeHTTP(out, r)
		}
	})
}

func counting(method string, n *atomic.Int64) func(http.ResponseWriter, string, []byte) bool {
	return on(method, func(http.ResponseWriter, string, []byte) bool { n.Add(1); return false })
}

func failWith(status, code int, message string) func(http.ResponseWriter, string, []byte) bool {
	return func(out http.ResponseWriter, _ string, _ []byte) bool {
		out.WriteHeader(status)
		reply(out, fmt.Sprintf(`{"error":{"code":%d,"message":%q}}`, code, message))
		return true
	}
}

var tooManyRequests = failWith(http.StatusTooManyRequests, 429, "too many requests")

// listen reads events like a listener, in steps of at most a minute, until it has all events up to id last.
func (w *testEnv) listen(c *evm.Client, after, last uint64, limit int, patience time.Duration) (all []ledger.Event) {
	w.Helper()
	for started := time.Now(); after < last; time.Sleep(2 * time.Second) {
		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		events, err := c.Events(ctx, after, w.start, limit)
		cancel()
		if time.Since(started) > patience {
			w.Fatalf("event %d was not found within %v: %v", after+1, patience, err)
		}
		all, after = append(all, events...), after+uint64(len(events))
	}
	return all
}

func (w *testEnv) held() string {
	w.Helper()
	held, err := w.client(evm.Config{}).Balance(w.Context(), ethsig.Address{}, w.contract)
	if err != nil {
		w.Fatal(err)
	}
	return held.String()
}

// A listener catches up after a week, although no step can finish the search. However many batches its backlog has, it
// passes over the week about twice, and it does not search again while it waits for the other listeners.
func TestCatchUpOnAFreePlan(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, plan := range map[string]devchain.Plan{"Alchemy": devchain.Alchemy(), "QuickNode": devchain.QuickNode()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, sets(), func(w *testEnv) {
				const days, batch = 7, 2
				w.mine(30 * blocksPerDay)
				for range days {
					w.deposit(batch)
					w.mine(blocksPerDay)
				}
				var requests atomic.Int64
				url := w.serve(devchain.NewProvider(intercepted(w.chain, counting("eth_getLogs", &requests)),
					devchain.ProviderConfig{Plan: plan, FailureRate: 0.03}))
				c, started := w.client(evm.Config{URLs: []string{url}}), time.Now()
				w.listen(c, 1, 2, batch, 30*time.Minute)
				before := requests.Load()
				w.Logf("the first batch took %v and %d requests", time.Since(started), before)
				if w.listen(c, 1, 2, batch, time.Minute); requests.Load() > before+2 {
					w.Errorf("reading the same batch again took %d requests", requests.Load()-before)
				}
				events := w.listen(c, 1, 1+days*batch, batch, 30*time.Minute)
				w.checkEvents(append(collect(w, w.client(evm.Config{}), 100)[:1], events...), 1+days*batch)
				if n, most := requests.Load(), int64(2.25*days*blocksPerDay/plan.LogBlocks); n > most {
					w.Errorf("%d requests for logs, want at most %d", n, most)
				}
				w.Logf("all batches took %v", time.Since(started))
			})
		})
	}
}

// A listener reads each batch again while it waits for the other listeners. That must not repeat the search from the
// latest block, even if the batch was so easy to find that its logs were not kept.
func TestRereadingADenseBacklog(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		const batches, batch = 4, 2
		w.deposit(batches * batch)
		w.mine(blocksPerDay / 4)
		var requests atomic.Int64
		url := w.serve(devchain.NewProvider(intercepted(w.chain, counting("eth_getLogs", &requests)),
			devchain.ProviderConfig{Plan: devchain.Alchemy()}))
		c := w.client(evm.Config{URLs: []string{url}})
		w.listen(c, 1, 2, batch, time.Hour)
		first := requests.Load()
		for after := uint64(1 + batch); after <= batches*batch; after += batch {
			for range 3 {
				w.listen(c, after, after+1, batch, time.Hour)
			}
		}
		if rest := requests.Load() - first; rest > first/2 {
			w.Errorf("the first batch took %d requests, and the batches next to it %d", first, rest)
		}
	})
}

// If a lagging server returns no logs for the latest blocks, the search does not continue to the contract's first block.
func TestSearchNoticesAMissedLog(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		w.mine(3 * blocksPerDay)
		w.deposit(1)
		var requests atomic.Int64
		lagging := on("eth_getLogs", func(out http.ResponseWriter, _ string, body []byte) bool {
			return requests.Add(1) <= 5 && respond("[]")(out, "", body)
		})
		w.mine(2)
		url := w.serve(devchain.NewProvider(intercepted(w.chain, lagging), devchain.ProviderConfig{Plan: devchain.Alchemy()}))
		if w.listen(w.client(evm.Config{URLs: []string{url}}), 1, 2, 256, time.Hour); requests.Load() > 30 {
			w.Errorf("%d requests for logs", requests.Load())
		}
	})
}

// A rate limit leaves the range of a log request as it is. An unknown error may be about the range, and shortens it.
func TestOnlyOtherErrorsShortenTheRange(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		w.mine(1000)
		var failures, requests atomic.Int64
		limited := w.serve(intercepted(w.chain, on("eth_getLogs", func(out http.ResponseWriter, _ string, body []byte) bool {
			return requests.Add(1) > 0 && failures.Add(1) <= 5 && tooManyRequests(out, "", body)
		})))
		if w.listen(w.client(evm.Config{URLs: []string{limited}}), 0, 1, 1, time.Minute); requests.Load() != 6 {
			w.Errorf("%d requests, want five that are refused and one for the whole range", requests.Load())
		}
		obscure := w.serve(intercepted(w.chain, on("eth_getLogs", func(out http.ResponseWriter, _ string, body []byte) bool {
			var q struct {
				Params []struct{ FromBlock, ToBlock ethwire.Quantity }
			}
			return json.Unmarshal(body, &q) == nil && q.Params[0].ToBlock-q.Params[0].FromBlock > 100 &&
				failWith(http.StatusOK, -1, "no")(out, "", body)
		})))
		w.listen(w.client(evm.Config{URLs: []string{obscure}}), 0, 1, 1, time.Minute)
	})
}

func TestPendingCallsOnAFreePlan(t *testing.T) {
	s := sets()
	s.Delay, s.Limits = 48*3600, []chain.Amount{chain.NewAmount(1), {}}
	inVirtualTime(t, s, func(w *testEnv) {
		w.deposit(3)
		c := w.client(evm.Config{Key: devchain.Key(gasKey)})
		for id := range uint64(3) { // the first is within the limit
			if _, err := relay(w.Context(), c, w.order(id, receiver)); err != nil {
				w.Fatal(err)
			}
			w.mine(blocksPerDay / 3)
		}
		url := w.serve(devchain.NewProvider(w.chain, devchain.ProviderConfig{Plan: devchain.QuickNode(), FailureRate: 0.2}))
		pending, err := w.client(evm.Config{URLs: []string{url}}).PendingCalls(w.Context())
		if err != nil || len(pending.Payments) != 2 {
			w.Errorf("%+v, %v, want two held payments", pending, err)
		}
	})
}

// A short outage does not discard a long search for held payments, and a lasting outage ends it.
func TestPendingCallsDuringAnOutage(t *testing.T) {
	s := sets()
	s.Delay, s.Limits = 48*3600, []chain.Amount{chain.NewAmount(1), {}}
	inVirtualTime(t, s, func(w *testEnv) {
		w.deposit(2)
		c := w.client(evm.Config{Key: devchain.Key(gasKey)})
		for id := range uint64(2) { // the first is within the limit
			if _, err := relay(w.Context(), c, w.order(id, receiver)); err != nil {
				w.Fatal(err)
			}
			w.mine(500)
		}
		for outage, survives := range map[time.Duration]bool{5 * time.Second: true, time.Hour: false} {
			var requests atomic.Int64
			var down atomic.Bool
			failing := on("eth_getLogs", func(out http.ResponseWriter, _ string, body []byte) bool {
				if requests.Add(1) == 20 {
					down.Store(true)
					time.AfterFunc(outage, func() { down.Store(false) })
				}
				return down.Load() && failWith(http.StatusBadGateway, -1, "no server")(out, "", body)
			})
			url := w.serve(devchain.NewProvider(intercepted(w.chain, failing), devchain.ProviderConfig{Plan: devchain.Alchemy()}))
			pending, err := w.client(evm.Config{URLs: []string{url}}).PendingCalls(w.Context())
			if (err == nil) != survives || survives && len(pending.Payments) != 1 {
				w.Errorf("after an outage of %v: %d held payments, %v", outage, len(pending.Payments), err)
			}
		}
	})
}

// Whatever fails, the contract ends up with exactly the deposits that did not report a plain error.
func TestDepositsThroughAFailingProvider(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		go w.chain.Run(w.Context())
		made := 0
		for seed := range uint64(30) {
			dialect := []devchain.Dialect{nil, devchain.Erigon(), devchain.Nethermind()}[seed%3]
			url := w.serve(devchain.NewProvider(w.chain, devchain.ProviderConfig{Dialect: dialect, FailureRate: 0.4, Seed: seed}))
			c := w.client(evm.Config{URLs: []string{url}, Key: devchain.Key(0), ResendAfter: 200 * time.Millisecond})
			_, err := c.Deposit(w.Context(), chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(1))
			if err == nil {
				made++
			}
			if time.Sleep(5 * time.Second); w.held() != fmt.Sprint(made) {
				w.Fatalf("seed %d: the contract holds %s after %d deposits; the last returned %v", seed, w.held(), made, err)
			}
		}
		if made < 20 {
			w.Errorf("only %d of 30 deposits were made", made)
		}
	})
}

// While no receipt can be read, a deposit is neither repeated nor reported as failed, and its error names the hash.
func TestDepositWithoutAReceipt(t *testing.T) {
	for name, c := range map[string]struct {
		sent    func(http.ResponseWriter, string, []byte) bool // the response once the node has the transaction
		receipt func(http.ResponseWriter, string, []byte) bool
	}{
		"accepted":                {respond(`"0x` + zeroHash + `"`), tooManyRequests},
		"rate limit":              {tooManyRequests, tooManyRequests},
		"receipt without status":  {respond(`"0x` + zeroHash + `"`), respond(`{"blockNumber":null,"status":null}`)},
		"unknown error":           {failWith(http.StatusOK, -1, "no"), respond("null")},
		"repeated by the gateway": {failWith(http.StatusOK, -32000, "nonce too low"), tooManyRequests},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, sets(), func(w *testEnv) {
				url := w.serve(intercepted(w.chain, func(out http.ResponseWriter, method string, body []byte) bool {
					if method != "eth_sendRawTransaction" {
						return on("eth_getTransactionReceipt", c.receipt)(out, method, body)
					}
					w.chain.ServeHTTP(httptest.NewRecorder(),
						httptest.NewRequestWithContext(w.Context(), http.MethodPost, "/", bytes.NewReader(body)))
					w.mine(1)
					return c.sent(out, method, body)
				}))
				ctx, cancel := context.WithTimeout(w.Context(), 5*time.Minute)
				defer cancel()
				_, err := w.client(evm.Config{URLs: []string{url}, Key: devchain.Key(0)}).
					Deposit(ctx, chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(5))
				unknown, _ := errors.AsType[*evm.UnknownOutcomeError](err)
				if unknown == nil || !strings.Contains(err.Error(), unknown.Hashes[0].String()) || w.held() != "5" {
					w.Fatalf("the contract holds %s after a deposit of 5 that returned %v", w.held(), err)
				}
				_, err = w.client(evm.Config{}).FindDeployment(w.Context(), unknown.Hashes[0], sets())
				if !strings.Contains(fmt.Sprint(err), "did not create") {
					w.Errorf("the reported transaction is not the mined one: %v", err)
				}
			})
		})
	}
}

// A rejection of the first attempt is final, and a later call does not send the rejected deposit after all.
func TestRejectedDeposit(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		var sent atomic.Int64
		url := w.serve(intercepted(w.chain, on("eth_sendRawTransaction", func(out http.ResponseWriter, _ string, body []byte) bool {
			return sent.Add(1) == 1 && failWith(http.StatusOK, -32010, "InsufficientFunds")(out, "", body)
		})))
		c := w.client(evm.Config{URLs: []string{url}, Key: devchain.Key(0)})
		_, err := c.Deposit(w.Context(), chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(5))
		if err == nil || errors.As(err, new(*evm.UnknownOutcomeError)) {
			w.Fatalf("got %v, want a rejection", err)
		}
		time.Sleep(time.Second)
		w.mining(func() { _, err = c.Deposit(w.Context(), chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(1)) })
		if err != nil || w.held() != "1" {
			w.Errorf("the contract holds %s after a deposit of 1 that returned %v", w.held(), err)
		}
	})
}

// If another process seems to have used the nonce, only a call that is harmless to repeat takes the next one.
func TestLostNonce(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		stale := func() *evm.Client {
			var asked atomic.Int64
			config := evm.Config{Key: devchain.Key(0)}
			config.URLs = []string{w.serve(intercepted(w.chain, on("eth_getTransactionCount",
				func(out http.ResponseWriter, _ string, body []byte) bool {
					return asked.Add(1) <= 2 && respond(`"0x0"`)(out, "", body)
				})))}
			return w.client(config)
		}
		w.mining(func() {
			_, err := stale().Deposit(w.Context(), chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(5))
			if !errors.As(err, new(*evm.UnknownOutcomeError)) || w.held() != "0" {
				w.Errorf("the contract holds %s after a deposit that returned %v", w.held(), err)
			}
			if _, err := stale().Deposit(w.Context(), chain.PublicKey{7}, devchain.Token, chain.NewAmount(5)); err != nil {
				w.Errorf("the approval of a token was not repeated: %v", err)
			}
		})
	})
}

// Logs that a long search has kept do not outlive a reorg that moves their events.
func TestKeptLogsAfterAReorg(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		w.deposit(1)
		w.mine(1000)
		w.deposit(1)
		url := w.serve(devchain.NewProvider(w.chain, devchain.ProviderConfig{Plan: devchain.Alchemy()}))
		c := w.client(evm.Config{Finality: "latest", URLs: []string{url}})
		before := w.listen(c, 1, 3, 256, time.Hour)[1].At
		w.chain.Reorg(30, false)
		w.mine(40)
		after, err := c.Events(w.Context(), 1, w.start, 256)
		want := w.listen(w.client(evm.Config{Finality: "latest"}), 1, 3, 256, time.Hour)[1].At
		if err != nil || after[1].At != want || before == want {
			w.Errorf("the event has moved from block %d to %d, but the client returns %v, %v", before, want, after, err)
		}
	})
}

// A deposit that has been mined can make its own nonce look used. It is not signed again while its receipt is late.
func TestDepositWithALateReceipt(t *testing.T) {
	nonceUsed := failWith(http.StatusOK, -32000, "nonce too low")
	for name, c := range map[string]struct {
		sent            func(http.ResponseWriter, string, []byte) bool // the first provider's response
		failing, absent time.Duration                                  // until when lookups fail, and then return null
	}{
		"a lagging gateway":      {nonceUsed, 0, 45 * time.Second},
		"after failed lookups":   {nonceUsed, 30 * time.Second, 42 * time.Second},
		"after an unclear reply": {tooManyRequests, 0, 45 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, sets(), func(w *testEnv) {
				var sent atomic.Int64
				started := time.Now()
				url := w.serve(intercepted(w.chain, func(out http.ResponseWriter, method string, body []byte) bool {
					switch lookup := method == "eth_getTransactionReceipt"; {
					case lookup && time.Since(started) < c.failing:
						return tooManyRequests(out, method, body)
					case lookup && time.Since(started) < c.absent:
						return respond("null")(out, method, body)
					case method != "eth_sendRawTransaction" || sent.Add(1) > 1:
						return false
					}
					w.chain.ServeHTTP(httptest.NewRecorder(),
						httptest.NewRequestWithContext(w.Context(), http.MethodPost, "/", bytes.NewReader(body)))
					w.mine(1)
					return c.sent(out, method, body)
				}))
				var err error
				w.mining(func() {
					_, err = w.client(evm.Config{URLs: []string{url, url}, Key: devchain.Key(0)}).
						Deposit(w.Context(), chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(5))
				})
				if err != nil || w.held() != "5" {
					w.Errorf("the contract holds %s after a deposit of 5 that returned %v", w.held(), err)
				}
			})
		})
	}
}

// A restarted submitter outbids its stuck transaction, whichever node refuses the first fee.
func TestReplacementOnOtherNodes(t *testing.T) {
	for name, dialect := range map[string]devchain.Dialect{"Erigon": devchain.Erigon(), "Nethermind": devchain.Nethermind()} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, sets(), func(w *testEnv) {
				w.deposit(2)
				config := evm.Config{
					URLs: []string{w.serve(devchain.NewProvider(w.chain, devchain.ProviderConfig{Dialect: dialect}))},
					Key:  devchain.Key(gasKey),
				}
				_, stuck := relay(w.Context(), w.client(config), w.order(1, receiver))
				c := w.client(config)
				_, early := relay(w.Context(), c, w.order(2, receiver))
				time.Sleep(time.Minute)
				_, err := relay(w.Context(), c, w.order(2, receiver))
				w.mine(1)
				paid, _ := c.ArePaid(w.Context(), payoutIDs(1, 2))
				if stuck != nil || !errors.Is(early, evm.ErrEarlierRun) || err != nil || !paid[payoutID(2)] {
					w.Errorf("the calls returned %v, %v and %v; paid: %v", stuck, early, err, paid)
				}
			})
		})
	}
}

// A token whose balance cannot be read is unknown rather than empty, and another provider is asked first.
func TestUnreadableToken(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		w.mining(func() {
			if _, err := w.client(evm.Config{Key: devchain.Key(0)}).
				Deposit(w.Context(), chain.PublicKey{7}, devchain.Token, chain.NewAmount(1000)); err != nil {
				w.Fatal(err)
			}
		})
		tokens := []ethsig.Address{devchain.Token, {}}
		for name, fault := range map[string]func(http.ResponseWriter, string, []byte) bool{
			"rate limit": tooManyRequests, "revert": failWith(http.StatusOK, 3, "execution reverted"), "empty": respond(`"0x"`),
		} {
			url := w.serve(intercepted(w.chain, func(out http.ResponseWriter, _ string, body []byte) bool {
				return bytes.Contains(body, fmt.Appendf(nil, "%x", contract.Selector("balanceOf(address)"))) && fault(out, "", body)
			}))
			h, err := w.client(evm.Config{URLs: []string{url}}).Holdings(w.Context(), tokens)
			if err != nil || h.Unreadable[devchain.Token] == nil || len(h.Amounts) != 1 {
				w.Errorf("%s: %+v, %v, want only Ether's balance", name, h, err)
			}
			h, err = w.client(evm.Config{URLs: []string{url, w.url}}).Holdings(w.Context(), tokens)
			if err != nil || h.Amounts[devchain.Token] != chain.NewAmount(1000) {
				w.Errorf("%s, with a healthy second provider: %+v, %v", name, h, err)
			}
		}
	})
}

func TestDeployRefusesForeignBlockNumbers(t *testing.T) {
	inVirtualTime(t, sets(), func(w *testEnv) {
		var sent atomic.Int64
		parentChain := on("eth_call", respond(fmt.Sprintf(`"0x%064x"`, 21_000_000)))
		url := w.serve(intercepted(intercepted(w.chain, counting("eth_sendRawTransaction", &sent)), parentChain))
		var err error
		w.mining(func() {
			_, err = w.client(evm.Config{URLs: []string{url}, Key: devchain.Key(0)}).Deploy(w.Context(), sets())
		})
		if !strings.Contains(fmt.Sprint(err), "is not supported") || sent.Load() > 0 {
			w.Errorf("got %v after %d transactions", err, sent.Load())
		}
	})
}
