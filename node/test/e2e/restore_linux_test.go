package e2e

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/internal/aged"
	"github.com/baton-ha/baton/node/test/internal/aged/agedcluster"
)

// The flags of TestRestoreDuringExport.
var (
	agedAccounts  = flag.Int("accounts", 3000, "number of accounts in the state")
	agedBlocks    = flag.Int("blocks", 100, "length of the chain")
	agedDir       = flag.String("aged", "", "use the cluster that agechain has created in `DIR`, with the key DIR.json")
	blockInterval = flag.Duration("block-interval", 500*time.Millisecond, "period of the backup timers")
)

// age gives the site a stopped cluster with a long chain and a large state.
func (s *site) age() {
	if dir := *agedDir; dir != "" {
		var err error
		s.Genesis, err = s.program.LoadGenesis(filepath.Join(dir, "genesis.json"))
		s.must(err)
		s.payerKey = dir + ".json"
		s.addNodes(dir, []string{"http://127.0.0.1:7002", "http://127.0.0.1:7012", "http://127.0.0.1:7022"})
		s.setUpBackups(dir)
		return
	}
	s.create()
	key, err := s.program.LoadKey(s.payerKey)
	s.must(err)
	s.must(agedcluster.Age(s.t.Context(), s.Cluster, s.program, []chain.App{chain.Ledger()}, aged.Options{
		Blocks: *agedBlocks, Messages: aged.Transfers(*agedBlocks, *agedAccounts), Sender: key, Until: time.Now(),
	}))
}

// runTimer emulates baton-backup.timer, which never starts a run while the previous run is active.
func (s *site) runTimer(ctx context.Context, n *localnet.Node, stateDue *atomic.Bool) {
	period := *blockInterval
	next := time.Now().Add(period * time.Duration(n.Index) / 3)
	for localnet.Sleep(ctx, time.Until(next)) == nil {
		next = time.Now().Add(period - rand.N(period/6))
		stateInterval := "24h"
		if stateDue.Load() {
			stateInterval = "0"
		}
		out, err := s.try(ctx, "backup", "--config", n.Config, "--scheduled", "--interval", stateInterval,
			"--block-interval", period.String())
		s.t.Logf("%s %s: %s (error: %v)", time.Now().Format(time.TimeOnly), n.ID, strings.TrimSpace(out), err)
	}
}

// lastSavedBlock returns the highest height in the name of any segment.
func (s *site) lastSavedBlock() (last client.Height) {
	segments, err := filepath.Glob(s.store + "/*/blocks/*/*-*")
	s.must(err)
	for _, segment := range segments {
		var from, to client.Height
		_, err := fmt.Sscanf(filepath.Base(segment), "%d-%d-", &from, &to)
		s.must(err)
		last = max(last, to)
	}
	return last
}

// awaitLateExport waits until an export has written nine tenths of the size of the first state, and returns when that
// export was first seen. A small state may be complete by then.
func (s *site) awaitLateExport(first string) (began time.Time) {
	first = filepath.Join(s.store, first)
	whole, err := os.Stat(first)
	s.must(err)
	s.await("the next export", func() (bool, error) {
		files, err := filepath.Glob(filepath.Dir(first) + "/*")
		if len(files) > 1 && began.IsZero() {
			began = time.Now()
		}
		late := false
		for _, file := range files {
			if info, err := os.Stat(file); err == nil && file != first {
				late = late || info.Size() > whole.Size()*9/10
			}
		}
		return late, err
	})
	return began
}

// All nodes of an aged cluster are lost under load, near the end of a state export. The restored chain must contain
// every saved payment.
func TestRestoreDuringExport(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, build(t, repository, "baton"))
	s.patience += 20 * *blockInterval
	s.age()
	s.start()
	key, err := s.program.LoadKey(s.payerKey)
	s.must(err)
	nodes, err := s.Client(0)
	s.must(err)
	transfer := client.Transfer{To: s.shop, Amount: "1"}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	type payment struct {
		height       client.Height
		acknowledged time.Time
	}
	var payments []payment
	message, err := transfer.Message()
	s.must(err)
	running.Go(func() {
		const paymentsPerSecond = 10
		sender := nodes.NewSender(key)
		for range time.Tick(time.Second / paymentsPerSecond) {
			receipt, err := sender.Send(ctx, message)
			if err != nil {
				if ctx.Err() == nil {
					t.Error(err)
				}
				return
			}
			payments = append(payments, payment{receipt.Height, time.Now()})
		}
	})

	var first backup.Result
	s.must(json.Unmarshal([]byte(s.retry(s.Nodes[0], "backup", "--recheck", "--json")), &first))
	var stateDue atomic.Bool
	for _, n := range s.Nodes {
		running.Go(func() { s.runTimer(ctx, n, &stateDue) })
	}
	s.await("blocks above the state", func() (bool, error) { return s.lastSavedBlock() > first.Latest.To, nil })
	stateDue.Store(true)
	exportBegan := s.awaitLateExport(first.State)
	disaster := time.Now()
	cancel() // kills the backup commands
	localnet.Kill(s.Nodes...)
	running.Wait()
	saved := s.lastSavedBlock()
	unfinished, err := filepath.Glob(s.store + "/*/states/*.part")
	s.must(err)

	began := time.Now()
	t.Log(s.restore())
	resumed, cancelResumed := context.WithTimeout(t.Context(), s.patience)
	defer cancelResumed()
	_, err = nodes.NewSender(key).Send(resumed, message)
	s.must(err)
	t.Logf("the first new receipt arrived %.1f s after `restore` started", time.Since(began).Seconds())

	// The payments have consecutive nonces, so the balance shows which have survived.
	lost := payments[min(s.received()-1, len(payments)):]
	t.Logf("unfinished exports: %d, after %.1f s; blocks saved above the first state: %d; payments lost: %d of %d",
		len(unfinished), disaster.Sub(exportBegan).Seconds(), saved-first.Latest.Height, len(lost), len(payments))
	if len(lost) == 0 {
		return
	}
	oldest := disaster.Sub(lost[0].acknowledged)
	t.Logf("the oldest lost payment was %.1f s old, and the interval is %v", oldest.Seconds(), *blockInterval)
	if lost[0].height <= saved {
		t.Errorf("the payment in block %d is lost, although the blocks up to %d were saved", lost[0].height, saved)
	}
	// A busy machine cannot keep to a shortened interval. Package backup checks this limit in virtual time.
	if *blockInterval >= backup.BlockInterval && oldest > 2**blockInterval {
		t.Error("a payment older than two intervals is lost")
	}
}
