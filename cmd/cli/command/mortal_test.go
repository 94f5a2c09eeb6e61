package command

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// mortal is the ledger, but a payment of 666 ends the process, as a stack overflow does.
type mortal struct{ chain.Ledger }

func (mortal) CodeVersion() string { return "mortal" }

func (m mortal) Execute(ctx *chain.Context, msg chain.Message) error {
	if t, ok := msg.Value.(chain.Transfer); ok && t.Amount == chain.NewAmount(666) {
		go panic("as asked")
		select {}
	}
	return m.Ledger.Execute(ctx, msg)
}

// A transaction that ends the process ends it once. Then it is rejected, and others are executed. A dry
// run ends it once, too, whatever bytes the later ones have.
func TestDeadlyTransactionIsRejected(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	t.Setenv(asBaton, "mortal") // the worker
	p := New("baton", allModules, mortal{})
	me := filepath.Join(t.TempDir(), "me.json")
	pub := strings.TrimSpace(good(t, "key", "new", "--out", me))
	host, dir := ownHost(), filepath.Join(t.TempDir(), "cluster")
	if code, _, stderr := p.run(t, "init", "--out", dir, "--nodes", "1", "--hosts", host, "--fund",
		pub+"=1000"); code != 0 {
		t.Fatal(stderr)
	}
	ctx, stop := context.WithCancel(t.Context())
	var stderr bytes.Buffer
	ended := make(chan int, 1)
	go func() {
		ended <- p.Execute(ctx, []string{"run", "--config", filepath.Join(dir, "node1", "config.json")},
			&bytes.Buffer{}, &stderr)
	}()

	key, err := p.LoadKey(me)
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New([]string{at(host)}, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	limit, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	sender := c.NewSender(key)
	pay := func(amount string) error {
		text, err := json.Marshal(map[string]string{
			"type": "transfer", "to": receiver, "asset": "native",
			"amount": amount,
		})
		if err != nil {
			t.Fatal(err)
		}
		_, err = sender.Send(limit, text)
		return err
	}
	if err := pay("1"); err != nil {
		t.Fatal(err)
	}
	if err := pay("666"); !client.IsCode(err, "rejected") || !strings.Contains(err.Error(), "died") {
		t.Errorf("the deadly payment: %v", err)
	}
	if err := pay("2"); err != nil {
		t.Errorf("the next payment: %v", err)
	}
	id, err := c.Chain(limit)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		body, _ := json.Marshal(map[string]string{"payload": fmt.Sprintf(
			`{"chain_id":%q,"public_key":%q,"nonce":%d,"messages":[`+
				`{"type":"transfer","to":%q,"asset":"native","amount":"666"}]}`, id.ID, pub, 2+i, receiver)})
		req, _ := http.NewRequestWithContext(limit, "POST", at(host)+"/v1/transactions?dry_run=1",
			bytes.NewReader(body))
		status := 0 // the node has died
		if resp, err := http.DefaultClient.Do(req); err == nil {
			status = resp.StatusCode
			_ = resp.Body.Close()
		}
		if want := min(i, 1) * http.StatusServiceUnavailable; status != want {
			t.Errorf("deadly dry run %d: status %d, want %d", i, status, want)
		}
		if err := pay("3"); err != nil {
			t.Fatalf("the payment after dry run %d: %v", i, err)
		}
	}
	stop()
	if code := <-ended; code != 0 {
		t.Errorf("status %d", code)
	}
	if n := strings.Count(stderr.String(), "the worker died: "); n != 2 {
		t.Errorf("the worker died %d times:\n%s", n, stderr.String())
	}
}
