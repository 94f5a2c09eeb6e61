package cli

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/indextest"
)

// oopsCluster is a cluster of three supervised processors that run the oops application, plus replicas that are not
// started yet. Ann sends the faulty messages, and Bob sends ordinary payments.
type oopsCluster struct {
	*testing.T
	*localnet.Cluster
	program    *rootcmd.CLI
	processors []*localnet.Node
	client     *client.Client
	ann, bob   *client.Sender
	date       string // path of the file that contains the simulated date
}

// carelessUsers lists additional users who send faulty messages concurrently.
var carelessUsers = []string{"dan", "eve", "fay"}

func newOopsCluster(t *testing.T, replicas, indexers int) *oopsCluster {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	c := &oopsCluster{
		T: t, Cluster: localnet.NewCluster(), program: rootcmd.New("baton", cmdutil.Registered(), newOops("oops-1")),
		date: filepath.Join(t.TempDir(), "date"),
	}
	dir := filepath.Join(t.TempDir(), "cluster")
	t.Cleanup(c.Close)
	t.Setenv(asBaton, "oops")
	t.Setenv(dateFile, c.date)
	t.Setenv("BATON_ELECTION_TIMEOUT", "900ms")
	c.setDate("Monday")
	base, err := localnet.FindPorts(t.Context(), 3+replicas+indexers)
	c.ok(err)
	// A faulty message often leaves a request without a response. The sender then cancels the transaction with a no-op,
	// which requires a funded account.
	fund := map[string]map[string]string{}
	for _, name := range append([]string{"ann", "bob"}, carelessUsers...) {
		fund[apptest.Account(name).String()] = map[string]string{"native": "1000"}
	}
	c.ok(c.Init(c.program.Binary.Program, []string{os.Args[0]}, provision.InitOptions{
		Out: dir, Nodes: 3, BasePort: base, Replicas: replicas, Indexers: indexers,
		ChainVersion: "oops-1", Apps: c.program.Apps, Fund: fund,
	}))
	c.processors = c.Nodes[:3]
	c.ok(localnet.Start(c.processors...))
	c.client, err = client.New(c.URLs()[:3], client.Options{HTTP: c.HTTP})
	c.ok(err)
	t.Cleanup(c.client.Close)
	c.ann = c.client.NewSender(apptest.Key("ann"))
	c.bob = c.client.NewSender(apptest.Key("bob"))
	c.pays()
	c.allHave(1)
	return c
}

func (c *oopsCluster) ok(err error) {
	c.Helper()
	if err != nil {
		for _, n := range slices.Concat(c.Nodes, c.Roles) {
			c.Logf("%s:\n%s", n.ID, localnet.Tail(n.Log, 30))
		}
		c.Fatal(err)
	}
}

func (c *oopsCluster) setDate(date string) { c.ok(os.WriteFile(c.date, []byte(date), 0o600)) }

func (c *oopsCluster) send(from *client.Sender, m any) (client.Receipt, error) {
	text, err := chain.EncodeMessage(newOops(""), m)
	c.ok(err)
	ctx, cancel := context.WithTimeout(c.Context(), waitTimeout)
	defer cancel()
	return from.Send(ctx, text)
}

// do sends a faulty message from Ann, and requires that it becomes final.
func (c *oopsCluster) do(what string) client.Receipt {
	c.Helper()
	r, err := c.send(c.ann, mistake{what})
	c.ok(err)
	return r
}

// rejects sends a faulty message from Ann, and requires a rejection whose message contains text.
func (c *oopsCluster) rejects(what, text string) api.Error {
	c.Helper()
	_, err := c.send(c.ann, mistake{what})
	refusal, _ := errors.AsType[*api.Error](err)
	if refusal == nil || refusal.Code != api.CodeRejected || !strings.Contains(refusal.Message, text) {
		c.ok(fmt.Errorf("the answer to %q is %w, want a rejection with %q", what, err, text))
	}
	return *refusal
}

// pays sends a payment from Bob, and returns the height of its block.
func (c *oopsCluster) pays() block.Height {
	c.Helper()
	r, err := c.send(c.bob, chain.Transfer{To: apptest.Account("cy"), Asset: "native", Amount: chain.NewAmount(1)})
	c.ok(err)
	return r.Height
}

func (c *oopsCluster) await(what string, holds func() (bool, error)) {
	c.Helper()
	c.ok(localnet.Await(c.Context(), waitTimeout, what, holds))
}

// allHave waits until the given nodes, or by default all processors, are ready and have reached height h.
func (c *oopsCluster) allHave(h block.Height, nodes ...*localnet.Node) {
	c.Helper()
	if nodes == nil {
		nodes = c.processors
	}
	for _, n := range nodes {
		c.await(fmt.Sprint("block ", h, " on ", n.ID), func() (bool, error) {
			var s api.Status
			_, notReady := n.Get(c.Context(), "/readyz")
			err := errors.Join(notReady, n.GetJSON(c.Context(), waitTimeout, "/v1/status", &s))
			return s.Height >= h, err
		})
	}
}

// shows waits until the output of `baton status` matches the regular expression pattern.
func (c *oopsCluster) shows(pattern string) {
	c.Helper()
	c.await("the status "+pattern, func() (bool, error) {
		var out bytes.Buffer
		c.program.Execute(c.Context(), []string{"status", "--api", strings.Join(c.URLs()[:3], ",")}, &out, &out)
		if !regexp.MustCompile(pattern).Match(out.Bytes()) {
			return false, errors.New(out.String())
		}
		return true, nil
	})
}

// logged counts the occurrences of text in the logs of the given nodes.
func (c *oopsCluster) logged(text string, nodes ...*localnet.Node) (count int) {
	for _, n := range nodes {
		log, _ := os.ReadFile(n.Log)
		count += bytes.Count(log, []byte(text))
	}
	return count
}

// command runs a command against node n until it succeeds. Retries are needed because an election may be in progress.
func (c *oopsCluster) command(n *localnet.Node, args ...string) {
	c.Helper()
	c.await(strings.Join(args, " "), func() (bool, error) {
		if code, _, stderr := clitest.Run(c.T, c.program, append(args, "--config", n.Config)...); code != 0 {
			return false, errors.New(stderr)
		}
		return true, nil
	})
}

// A handler stores the current date, so its block cannot be reproduced the next day. Even so, every node can restart,
// and the node that missed the block installs a snapshot from the only other running node. A new replica stops until
// its operator pins the block as trusted. Export and recovery still work.
func TestMistakeDate(t *testing.T) {
	c := newOopsCluster(t, 1, 0)
	first, second, late, replica := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3]
	late.Kill()
	dated := c.do("date")
	c.allHave(dated.Height, first, second)
	localnet.Kill(first)
	_, err := second.Terminate(t.Context(), waitTimeout)
	c.ok(err)
	c.setDate("Tuesday")

	verdict := clitest.MustFail(t, c.program, "block", "verify", "--execute", "--config", second.Config)
	clitest.MustContain(t, verdict, fmt.Sprint("block ", dated.Height), dated.Hash.String(), `notes\x00vdate`,
		"Monday", "Tuesday", "nondeterminism", "is intact")

	c.ok(localnet.Start(second, late))
	c.pays()
	c.shows(`node3.*cannot be reproduced.*nondeterminism`)
	c.ok(first.Start())
	c.allHave(c.pays())
	for _, n := range c.processors {
		c.await("the events on "+n.ID, func() (bool, error) {
			body, err := n.Get(t.Context(), "/v1/transactions/"+dated.Hash.String())
			return bytes.Contains(body, []byte(`"dated"`)), err
		})
	}

	replica.AllowExit(true)
	c.ok(errors.Join(replica.Configure("sync", "mode", "block"), replica.Start()))
	c.await("the end of the replica", func() (bool, error) { return !replica.Running(), nil })
	advice := localnet.Tail(replica.Log, 1)
	clitest.MustContain(t, advice, dated.Hash.String(), "nondeterminism", "keep the data directory")
	var keys map[string]any
	c.ok(json.Unmarshal([]byte(regexp.MustCompile(`\{"mode.*\}\}`).FindString(advice)), &keys))
	c.ok(errors.Join(replica.Configure("sync", "mode", keys["mode"]), replica.Configure("sync", "pin", keys["pin"]),
		replica.Start()))
	c.allHave(c.pays(), replica)

	c.setDate("Wednesday")
	c.allHave(c.do("date").Height)
	c.setDate("Thursday")
	backup, copied := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "data")
	c.command(first, "block", "export", "--state", "--out", backup)
	clitest.MustSucceed(t, c.program, "block", "import", "--in", backup, "--data-dir", copied, "--genesis",
		filepath.Join(first.Dir, "..", "genesis.json"))

	c.allHave(c.do("date").Height)
	c.allHave(c.pays())
	localnet.Kill(c.Nodes...)
	c.setDate("Friday")
	c.ok(errors.Join(os.RemoveAll(second.Data), os.RemoveAll(late.Data)))
	c.ok(localnet.Start(second, late))
	c.command(first, "recover", "start", "--chain-id", c.Genesis.ChainID)
	c.ok(first.Start())
	c.allHave(c.pays())
}

// A transaction whose nondeterminism shows immediately is rejected. That also holds if several such transactions arrive
// together, and if the result is stable on each node but differs between nodes.
func TestMistakeNondeterminism(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	for _, what := range []string{"now", "machine"} {
		var senders sync.WaitGroup
		for _, name := range carelessUsers {
			senders.Go(func() {
				_, err := c.send(c.client.NewSender(apptest.Key(name)), mistake{what})
				if !client.IsCode(err, api.CodeRejected) || !strings.Contains(err.Error(), "not deterministic") {
					t.Errorf("%s: %v", what, err)
				}
			})
		}
		c.pays()
		senders.Wait()
	}
	c.shows(`not deterministic: a message of type do produced different results`)
	c.shows(`computed a different result from the leader`)
	c.pays()
}

// A message or scheduled message that terminates the process crashes each node at most once. An operator can disable
// its message type.
func TestMistakeExit(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	for i, what := range []string{"exit", "fatal", "panic beside"} {
		c.rejects(what, "crashed")
		c.allHave(c.pays())
		if deaths := c.logged("the worker died: ", c.processors...); deaths <= i || deaths > 3*(i+1) {
			t.Fatalf("%d deaths after %q", deaths, what)
		}
	}
	c.do("later fatal")
	c.shows(`crashed or hung this node while executing a message of type later`)
	c.shows(`postponed scheduled messages: 1, such as later until`)
	c.allHave(c.pays())

	first := c.processors[0]
	clitest.MustContain(t, clitest.MustFail(t, c.program, "message", "disable", chain.AddKey, "--config", first.Config),
		"not a message type of the application", "do, later")
	c.command(first, "message", "disable", "later")
	c.shows(`disabled.*: later`)
	c.do("later exit")
	c.shows(`postponed.*have disabled`)
	c.command(first, "message", "disable", "do")
	localnet.Kill(c.processors...)
	c.ok(localnet.Start(c.processors...))
	if refusal := c.rejects("exit", "have disabled"); !refusal.Retryable {
		t.Errorf("%+v", refusal)
	}
	c.pays()
	c.command(first, "message", "enable", "do")
	c.await("the message do", func() (bool, error) { _, err := c.send(c.ann, mistake{"nothing"}); return true, err })
}

// Each retry of a keyed message is a new transaction, and here no call lasts long enough to see an election. Even so,
// the nodes recognize the message that has crashed them. The order stays open until its sender cancels it.
func TestMistakeExitWithIdempotencyKey(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	message, err := chain.EncodeMessage(newOops(""), mistake{"exit"})
	c.ok(err)
	for range 5 { // a service keeps repeating an open order
		c.await("the rejection", func() (bool, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			settlement, err := c.ann.SendOnce(ctx, "order-1", message)
			unknown, open := errors.AsType[*client.UnknownOutcomeError](err)
			if !open {
				t.Fatalf("got %+v, %v, want an open order", settlement, err)
			}
			return client.IsCode(unknown.Reason, api.CodeRejected), nil
		})
	}
	if settlement, err := c.ann.Cancel(t.Context(), "order-1"); err != nil || !settlement.Canceled {
		t.Errorf("the cancellation returned %+v, %v", settlement, err)
	}
	c.allHave(c.pays())
	// A node that is unsure what has crashed it refuses the message only after a second crash.
	for _, n := range c.processors {
		if deaths := c.logged("the worker died: ", n); deaths > 2 {
			t.Errorf("the message has crashed %s %d times", n.ID, deaths)
		}
	}
	if c.logged("the worker died: ", c.processors...) == 0 {
		t.Error("the message has crashed no node")
	}
}

// A service has more open orders of a faulty type than the supervisor can remember, in varying mixes with other types.
// They crash or hang each node only a few times, and stay open. Everything else keeps working.
func TestMistakeBacklog(t *testing.T) {
	// A node usually needs 3 faults to refuse the backlog, but up to 5 if it is unsure what has crashed it.
	const backlog, maxFaults = 1100, 5
	for what, fault := range map[string]string{"fatal": "the worker died: ", "loop": "skipping the message"} {
		t.Run(what, func(t *testing.T) {
			c := newOopsCluster(t, 0, 0)
			encode := func(m any) json.RawMessage {
				text, err := chain.EncodeMessage(newOops(""), m)
				c.ok(err)
				return text
			}
			faulty, harmless, noop := encode(mistake{what}), encode(mistake{"nothing"}), []byte(`{"type":"noop"}`)
			pay := encode(chain.Transfer{To: apptest.Account("cy"), Asset: "native", Amount: chain.NewAmount(1)})
			executes := func(from *client.Sender, key string, messages ...json.RawMessage) (s client.Settlement) {
				t.Helper()
				c.await("the order "+key, func() (_ bool, err error) {
					ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
					defer cancel()
					s, err = from.SendOnce(ctx, key, messages...)
					return !s.Canceled, err
				})
				return s
			}
			done := executes(c.ann, "done", harmless)

			ctx, cancel := context.WithCancel(t.Context())
			var service sync.WaitGroup
			defer service.Wait()
			defer cancel()
			var rejected atomic.Int32
			mixes := [][]json.RawMessage{{pay, faulty}, {faulty}, {noop, faulty, pay}, {faulty, noop}, {harmless, faulty}}
			for i := range backlog {
				service.Go(func() {
					for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
						s, err := c.ann.SendOnce(ctx, fmt.Sprint("order-", i), mixes[i%len(mixes)]...)
						unknown, open := errors.AsType[*client.UnknownOutcomeError](err)
						if !open {
							t.Errorf("order %d: got %+v, %v, want it to stay open", i, s, err)
						}
						if !open || client.IsCode(unknown.Reason, api.CodeRejected) {
							rejected.Add(1)
							return
						}
					}
				})
			}
			for count := int32(0); count < backlog; count = rejected.Load() {
				c.await("the next rejection", func() (bool, error) { return rejected.Load() > count, nil })
				for _, n := range c.processors {
					if faults := c.logged(fault, n); faults > maxFaults {
						t.Fatalf("%s has had %d faults after %d rejections, want at most %d", n.ID, faults, count, maxFaults)
					}
				}
			}
			t.Logf("%d faults in total", c.logged(fault, c.processors...))
			c.shows(`executing a message of type do.* in several orders of one account`)

			if again := executes(c.ann, "done", harmless); again.Hash != done.Hash {
				t.Errorf("the repeat of an executed order got %+v, want %+v", again, done)
			}
			executes(c.ann, "other types", pay, noop)
			executes(c.bob, "another account", harmless)
			if s, err := c.ann.Cancel(ctx, "order-0"); err != nil || !s.Canceled {
				t.Errorf("the cancellation returned %+v, %v", s, err)
			}
		})
	}
}

// On every node, a goroutine panics after the handler that started it has returned. No transaction can be blamed, but
// the status and the history must still report the crash. They also report a fatal runtime error and a SIGKILL.
func TestMistakeLatePanic(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	history := func(pattern string) {
		t.Helper()
		c.await("the history "+pattern, func() (bool, error) {
			_, out, _ := clitest.Run(t, c.program, "history", "--config", c.processors[0].Config)
			return regexp.MustCompile(pattern).MatchString(out), nil
		})
	}
	var s api.Status
	c.ok(c.processors[1].GetJSON(t.Context(), waitTimeout, "/v1/status", &s))
	c.ok(syscall.Kill(s.PID, syscall.SIGKILL))
	c.shows(`(?s)^OK.*node2.*process died at .*: signal: killed`)
	history(`node2.* exits unexpectedly: signal: killed`)

	c.do("panic afterwards")
	for _, n := range c.processors {
		c.shows(`(?s)^WARNING.*` + n.ID + `[^\n]*process died at [^\n]*: panic: no connection\n`)
		history(n.ID + `.* exits unexpectedly: panic: no connection\n`)
	}
	c.rejects("overflow", "crashed")
	c.shows(`process died at .*: a fatal error of the Go runtime`)
	c.pays()
}

// An infinite loop in a handler stalls only one leader, which rejects the transaction and restarts.
func TestMistakeLoop(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	c.rejects("loop", "hung while executing a message of type do")
	c.pays()
	c.await("the restart", func() (bool, error) { return c.logged("restarting the worker", c.processors...) > 0, nil })
	c.allHave(c.pays())
	c.shows(`or hung this node while executing a message of type do`)
	if c.logged("makeMistake", c.processors...) == 0 {
		t.Error("no log has the stack of the handler")
	}
	c.do("later loop")
	c.shows(`postponed scheduled messages: 1, such as later until`)
	c.pays()
}

// After a query has hung or crashed the process, the node refuses further queries with that name. Dry runs that crash
// the process are refused too.
func TestMistakeQuery(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	n := c.processors[0]
	request := func(method, path, body string, status int, text string) {
		t.Helper()
		c.await(fmt.Sprint(status, " for ", path), func() (bool, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			req, _ := http.NewRequestWithContext(ctx, method, n.URL+path, strings.NewReader(body))
			resp, err := c.HTTP.Do(req)
			if err != nil {
				return false, err
			}
			defer resp.Body.Close() //nolint:errcheck // only read from
			var response bytes.Buffer
			_, err = response.ReadFrom(resp.Body)
			return resp.StatusCode == status && strings.Contains(response.String(), text), err
		})
	}
	request("GET", "/v1/app/ask?what=loop", "", 503, "has not returned")
	request("GET", "/v1/app/other?what=nothing", "", 200, "fine")
	request("GET", "/v1/app/other?what=odds", "", 422, `"app_code":"odds_fell","retryable":true`)
	c.shows(`node1.*is hung in the query "ask"`)
	c.pays()

	request("GET", "/v1/app/other?what=fatal", "", 503, "crashed")
	body, _ := json.Marshal(map[string]string{"payload": fmt.Sprintf(
		`{"chain_id":%q,"public_key":"%x","nonce":0,"messages":[{"type":"do","what":"exit"}]}`,
		c.Genesis.ChainID, apptest.Key("ann").Public().(ed25519.PublicKey))})
	request("POST", "/v1/transactions?dry_run=1", string(body), 503, "crashed")
	request("GET", "/v1/app/ask?what=nothing", "", 200, "fine")
	if deaths := c.logged("the worker died: ", n); deaths != 4 {
		t.Errorf("%d deaths, want two by the query and two by the dry run", deaths)
	}
	c.pays()
}

// If a binary changes without a new version name, `baton status` reports the node that runs it. Reading a stored field
// that was renamed fails instead of returning zero.
func TestMistakeChangedProgram(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	c.allHave(c.do("credit").Height)
	for i, n := range c.processors {
		n.Kill()
		n.Env = []string{asBaton + "=oops, changed"}
		c.ok(n.Start())
		c.allHave(c.pays())
		if i == 0 {
			c.shows(`node1.*different messages for version oops-1 than the binary on node2.*node3`)
		}
	}
	c.rejects("credit", `unknown field "Credits"`)
	c.pays()
}

// The cluster status reports application faults, including faults that occur on an indexer.
func TestMistakesInTheStatus(t *testing.T) {
	c := newOopsCluster(t, 0, 1)
	postgres := indextest.NeedPostgres(t)
	indexer := c.Roles[0]
	database, err := postgres.NewDatabase(t.Context())
	c.ok(errors.Join(err, indexer.Configure("index", "database", database), indexer.Start()))
	said := c.do("a\x00b")
	c.await("the index", func() (bool, error) {
		h, err := indexer.Metric(t.Context(), "index_height")
		return h >= int(said.Height), err
	})
	c.do("taboo")
	c.shows(`the replica indexer1 .* the application's Index method is failing`)

	if refusal := c.rejects("odds", "the odds are 2 now"); refusal.AppCode != "odds_fell" || !refusal.Retryable {
		t.Errorf("%+v", refusal)
	}
	c.rejects("load", "failed to fetch the oracle response")
	c.shows(`cannot fetch oracle data`)
	var metrics []byte
	for _, n := range c.processors {
		text, err := n.Get(t.Context(), "/metrics")
		c.ok(err)
		metrics = append(metrics, text...)
	}
	clitest.MustContain(t, string(metrics), `baton_messages_total{result="rejected",type="do"}`,
		`baton_messages_total{result="included",type="transfer"}`, `baton_oracle_fetches_total{result="failed"}`)

	for _, n := range c.processors {
		n.Kill()
		n.Env = []string{asBaton + "=oops, next"}
		c.ok(n.Start())
		c.allHave(c.pays())
	}
	c.await("the proposal", func() (bool, error) { // c.command would not tolerate the warning about the indexer
		code, _, stderr := execute(t, c.program, "upgrade", "propose", "--to", "oops-2", "--ignore-replicas", "--config",
			c.processors[0].Config)
		if code != 0 {
			return false, errors.New(stderr)
		}
		return true, nil
	})
	c.shows(`the replica indexer1 .* lacks the application version`)

	c.do("again")
	c.shows(`scheduled messages of type later are continuously due, and the oldest has waited \d`)
	c.pays()
}

// A cleanup job empties the data directories of all nodes while they are running. Following the advice of `baton
// status` saves the chain.
func TestMistakeDeletedFiles(t *testing.T) {
	c := newOopsCluster(t, 0, 0)
	height := c.pays()
	c.allHave(height)
	for _, n := range c.processors {
		files, err := filepath.Glob(filepath.Join(n.Data, "*"))
		for _, file := range files {
			err = errors.Join(err, os.RemoveAll(file))
		}
		c.ok(err)
	}
	c.shows(`(?s)(deleted or replaced.*){3}block export.*before you stop the node`)
	c.command(c.processors[0], "block", "export", "--out", filepath.Join(t.TempDir(), "backup"))
	clitest.MustContain(t, clitest.MustFail(t, c.program, "reinit", "--force", "--config", c.processors[0].Config),
		"in use")
	for _, n := range c.processors {
		for _, other := range c.processors { // reinit may ask any of them
			c.await(other.ID+" knows of the damage", func() (bool, error) {
				body, err := other.Get(t.Context(), "/v1/cluster")
				return regexp.MustCompile(n.ID + ` \(\S+\): data files`).Match(body), err
			})
		}
		c.command(n, "check", "--wipe", n.ID)
		_, err := n.Terminate(t.Context(), waitTimeout)
		c.ok(err)
		c.command(n, "reinit")
		c.ok(n.Start())
		c.allHave(height, n)
	}
	c.shows(`OK: 3 of 3`)
	c.allHave(c.pays())
}
