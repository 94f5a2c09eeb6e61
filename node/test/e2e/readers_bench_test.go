package e2e

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/indextest"
)

var (
	benchBinary   = flag.String("baton", repository+"/bin/baton", "the binary that the benchmarks run")
	benchPostgres = flag.Bool("postgres", false, "benchmark the webhook with PostgreSQL instead of SQLite")
)

// readersBench is a cluster of one processor and one indexer, with accounts that pay at a steady rate.
type readersBench struct {
	*localnet.Cluster
	b    *testing.B
	keys []ed25519.PrivateKey
}

func newReadersBench(b *testing.B) *readersBench {
	b.Helper()
	r := &readersBench{Cluster: localnet.NewCluster(), b: b}
	opts := provision.InitOptions{Out: b.TempDir(), Nodes: 1, Indexers: 1, Fund: map[string]map[string]string{}}
	b.Cleanup(r.Close)
	for range 50 {
		key := config.NewKey()
		r.keys = append(r.keys, key)
		opts.Fund[fmt.Sprintf("%x", config.PublicKey(key))] = map[string]string{"native": "1000000000"}
	}
	program, err := filepath.Abs(*benchBinary)
	r.must(err)
	opts.BasePort, err = localnet.FindPorts(b.Context(), 2)
	r.must(err)
	r.must(r.Init(config.Program{Name: "baton"}, []string{program}, opts))
	node := r.Nodes[0]
	node.Command = append(node.Command, "--no-supervise")
	r.must(errors.Join(node.Configure("limits", "event_streams", 2000), node.Start()))
	r.pay(len(r.keys), time.Second)
	return r
}

func (r *readersBench) must(err error) {
	r.b.Helper()
	if err != nil {
		r.b.Fatal(err)
	}
}

// pay makes rate payments per second for about d, and returns how many it has made.
func (r *readersBench) pay(rate int, d time.Duration) int {
	r.b.Helper()
	c, err := r.Client(0)
	r.must(err)
	interval := time.Second / time.Duration(rate)
	count := int(d / interval)
	senders := make([]*client.Sender, len(r.keys))
	for i, key := range r.keys {
		senders[i] = c.NewSender(key)
	}
	message := fmt.Appendf(nil, `{"type":"transfer","to":"%x","asset":"native","amount":"1"}`, config.PublicKey(config.NewKey()))
	var payments sync.WaitGroup
	for i, started := 0, time.Now(); i < count; i++ {
		time.Sleep(time.Until(started.Add(time.Duration(i) * interval)))
		payments.Go(func() {
			if _, err := senders[i%len(senders)].Send(r.b.Context(), message); err != nil {
				r.b.Error(err)
			}
		})
	}
	payments.Wait()
	return count
}

// cpuTime returns the CPU time that the processor has used.
func (r *readersBench) cpuTime() (total time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", r.Nodes[0].Process().PID()))
	for _, file := range threads {
		var used time.Duration
		text, _ := os.ReadFile(file)
		_, _ = fmt.Sscan(string(text), &used)
		total += used
	}
	return total
}

// subscribe opens a stream on the processor, which stays open until ctx is done.
func (r *readersBench) subscribe(ctx context.Context, query string) io.Reader {
	r.b.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.Nodes[0].URL+"/v1/events?"+query, nil)
	r.must(err)
	resp, err := http.DefaultClient.Do(req) //nolint:bodyclose // ctx closes it
	r.must(err)
	if resp.StatusCode != http.StatusOK {
		r.b.Fatal(resp.Status)
	}
	return resp.Body
}

// BenchmarkIdleSubscribers compares the processor's CPU time per payment with 1,000 subscribers that match nothing, and
// with one.
func BenchmarkIdleSubscribers(b *testing.B) {
	r := newReadersBench(b)
	cost := func(subscribers int) float64 {
		ctx, cancel := context.WithCancel(b.Context())
		defer cancel()
		for i := range subscribers {
			go io.Copy(io.Discard, r.subscribe(ctx, fmt.Sprintf("account=%064x", i+1))) //nolint:errcheck // until ctx ends
		}
		before := r.cpuTime()
		payments := r.pay(200, 10*time.Second)
		return float64((r.cpuTime() - before).Microseconds()) / float64(payments)
	}
	for b.Loop() {
		one, many := cost(1), cost(1000)
		b.ReportMetric(one, "µs/payment-1")
		b.ReportMetric(many, "µs/payment-1000")
		b.ReportMetric(many/one, "ratio")
	}
}

// BenchmarkHeaderReplay measures the processor's CPU time for replaying the header of a block of about 100 payments.
func BenchmarkHeaderReplay(b *testing.B) {
	r := newReadersBench(b)
	r.pay(10_000, 5*time.Second)
	_, err := r.Nodes[0].Terminate(b.Context(), patience)
	r.must(errors.Join(err, r.Nodes[0].Start())) // so that no block is cached
	r.pay(1, time.Second)
	var status api.Status
	r.must(r.Nodes[0].GetJSON(b.Context(), time.Minute, "/v1/status", &status))
	before := r.cpuTime()
	for b.Loop() {
		ctx, cancel := context.WithCancel(b.Context())
		for lines := bufio.NewScanner(r.subscribe(ctx, "from=1")); lines.Scan(); {
			if strings.HasPrefix(lines.Text(), fmt.Sprint("id: ", status.Height, "-")) {
				break
			}
		}
		cancel()
	}
	b.ReportMetric(float64((r.cpuTime()-before).Microseconds())/float64(b.N*int(status.Height)), "µs/block")
	b.ReportMetric(float64(status.Height), "blocks")
}

// BenchmarkWebhookDelay measures the longest delay of a webhook at 1,000 payments per second, with a receiver that takes
// 100 ms and accepts 100 kB.
func BenchmarkWebhookDelay(b *testing.B) {
	r := newReadersBench(b)
	var delivered, longestMs atomic.Int64
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		var d api.Delivery
		if err := json.NewDecoder(req.Body).Decode(&d); err != nil {
			b.Error(err)
			return
		}
		time.Sleep(100 * time.Millisecond)
		longestMs.Store(max(longestMs.Load(), time.Now().UnixMilli()-d.Events[0].Time))
		delivered.Add(int64(len(d.Events)))
	}))
	defer receiver.Close()
	indexer := r.Roles[0]
	var database string
	if *benchPostgres {
		var err error
		database, err = indextest.NeedPostgres(b).NewDatabase(b.Context())
		r.must(errors.Join(err, indexer.Configure("index", "database", database)))
	}
	r.must(errors.Join(os.WriteFile(filepath.Join(indexer.Dir, "secret"), []byte("0123456789abcdef"), 0o600),
		indexer.Configure("index", "webhooks", []config.Webhook{
			{Name: "till", URL: receiver.URL, Secret: "file:secret", BatchBytes: 100_000},
		}), indexer.Start()))
	await := func(count int) {
		r.must(localnet.Await(b.Context(), patience, "the events", func() (bool, error) {
			return delivered.Load() >= int64(count), nil
		}))
	}
	paid := len(r.keys)
	await(paid)
	if *benchPostgres { // the planner now takes the tables for small
		r.must(indextest.Exec(b.Context(), database, "ANALYZE"))
	}
	for b.Loop() {
		longestMs.Store(0)
		paid += r.pay(1000, 20*time.Second)
		await(paid)
		b.ReportMetric(float64(longestMs.Load()), "ms-longest-delay")
	}
}
