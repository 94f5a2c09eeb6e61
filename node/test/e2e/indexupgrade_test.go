package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/indextest"
)

// guideReceiver matches the webhook receiver in the indexer's guide.
var guideReceiver = regexp.MustCompile(`(?s)cat >receiver\.py <<'END'\n(.*?)> END`)

// Indexers of the reference release and of this release share a PostgreSQL database, and take turns at a webhook whose
// receiver comes from the reference's guide. That receiver deduplicates by block, and must get every payment once.
func TestIndexersOfNeighbouringReleases(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	ctx, dir, source := t.Context(), t.TempDir(), referenceSource(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	older, newer := build(t, source, "older"), build(t, repository, "newer")
	database, err := indextest.NeedPostgres(t).NewDatabase(ctx)
	must(err)
	port, err := localnet.FindPorts(ctx, 4)
	must(err)
	payer := config.NewKey()
	run := func(program, args string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, program, strings.Fields(args)...)
		cmd.Dir = dir
		return cmd
	}
	must(run(older, fmt.Sprintf("init --out cluster --nodes 1 --indexers 2 --base-port %d --fund %x=100000", port,
		config.PublicKey(payer))).Run())

	guide, err := os.ReadFile(filepath.Join(source, "node/docs/coding/indexer.md"))
	must(err)
	receiverAddr := net.JoinHostPort("127.0.0.1", fmt.Sprint(port+30))
	script := strings.NewReplacer("\n> ", "\n", "7090", fmt.Sprint(port+30)).
		Replace("\n" + string(guideReceiver.FindSubmatch(guide)[1]))
	secret := filepath.Join(dir, "cluster/indexer1/secret")
	must(errors.Join(os.WriteFile(filepath.Join(dir, "receiver.py"), []byte(script), 0o600),
		os.WriteFile(secret, bytes.Repeat([]byte("5e"), 32), 0o600)))
	paid, err := os.Create(filepath.Join(dir, "paid"))
	must(err)
	defer paid.Close() //nolint:errcheck // the receiver writes it
	receiver := run("python3", "receiver.py")
	receiver.Stdout = paid
	must(receiver.Start())
	t.Cleanup(func() { _ = receiver.Wait() })

	c := localnet.NewCluster()
	defer c.Close()
	add := func(id string, position int) *localnet.Node {
		return c.Add(filepath.Join(dir, "cluster", id, "config.json"), fmt.Sprint("http://127.0.0.1:", port+10*position+2))
	}
	node, first, second := add("node1", 0), add("indexer1", 1), add("indexer2", 2)
	start := func(n *localnet.Node, program string) {
		t.Helper()
		n.Kill()
		n.Command = []string{program, "run", "--no-supervise", "--config", n.Config}
		must(n.Start())
	}
	for _, n := range []*localnet.Node{first, second} {
		must(errors.Join(n.Configure("index", "database", database), n.Configure("index", "webhooks",
			[]map[string]string{{"name": "till", "url": "http://" + receiverAddr, "secret": "file:" + secret}})))
	}
	await := func(query, want string) {
		t.Helper()
		must(localnet.Await(ctx, patience, query+" = "+want, func() (bool, error) {
			rows, err := indextest.Rows(ctx, database, query)
			return strings.Join(rows, ",") == want, err
		}))
	}
	start(node, older)
	reader, err := client.New([]string{node.URL}, client.Options{})
	must(err)
	defer reader.Close()
	var want []string
	// pay makes two blocks with two payments each, and waits until the given indexer has indexed and delivered them.
	pay := func(writer *localnet.Node) {
		t.Helper()
		var height client.Height
		for range 2 {
			n := uint64(len(want))
			var messages []json.RawMessage
			for i := range uint64(2) {
				messages = append(messages, fmt.Appendf(nil, `{"type":"transfer","to":"%x","asset":"native","amount":"%d"}`,
					config.PublicKey(config.NewKey()), n+i+1))
			}
			receipt, err := reader.NewSender(payer).Send(ctx, messages...)
			must(err)
			height = receipt.Height
			for i := range uint64(2) {
				want = append(want, fmt.Sprintf("block %d-%s %d", height, receipt.BlockHash, n+i+1))
			}
		}
		await(`SELECT DISTINCT height, writer FROM cursors`, fmt.Sprint(height, " ", writer.ID))
	}
	serves := func(n *localnet.Node) {
		t.Helper()
		must(localnet.Await(ctx, patience, n.ID+" serves the index", func() (bool, error) {
			return true, n.GetJSON(ctx, time.Minute, "/v1/assets", new(any))
		}))
	}

	start(first, older)
	await(`SELECT count(*) FROM cursors`, "2")
	pay(first)
	start(second, newer) // changes the tables beside the older writer
	await(`SELECT count(*) FROM pg_index WHERE indrelid = 'index_info'::regclass`, "1")
	must(indextest.Exec(ctx, database, `CREATE PUBLICATION warehouse FOR ALL TABLES`))
	serves(first)
	first.Kill()
	pay(second)
	start(first, older)
	serves(first)
	first.Kill()
	start(second, older) // the rollback
	pay(second)

	await(`SELECT schema_version FROM index_info`, "1")
	text, err := os.ReadFile(paid.Name())
	must(err)
	var got []string
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); !slices.Contains(got, line) { // a block may be delivered twice
			got = append(got, line)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the receiver printed\n%s\nwant\n%s", text, strings.Join(want, "\n"))
	}
}
