package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/e2e/year/billing"
)

const (
	// timeout limits the wait for a payment or a receipt after a step.
	timeout = 2 * time.Minute
	// oldSamples is the number of old receipts that each step requests from each machine.
	oldSamples = 30
	// memoryFile is where the lab logs the size of the largest baton process, in lines of Unix milliseconds and KiB.
	memoryFile = "/mnt/backup/memory"
)

// check ends a step. It does not wait for any node's backfill, so the next step may start in the middle of one.
func (c *cluster) check(ctx context.Context, step string) error {
	ended := time.Now()
	j, err := awaitPayments(ctx, ended)
	if err != nil {
		return err
	}
	previous := j.last(func(e entry) bool { return !e.Checked.IsZero() })
	if err := checkReceipts(ctx, c.nodes, j, previous.Checked); err != nil {
		return err
	}
	var longest time.Duration
	for _, e := range j {
		// A wait that spans the end of a step counts towards that step.
		if e.Time.Add(-e.Wait).After(previous.Checked) {
			longest = max(longest, e.Wait)
		}
	}
	memory, err := peakMemory(previous.Time)
	if err != nil {
		return err
	}
	_, excused := j.receipts()
	row := fmt.Sprintf("| %s | %.0f s | %.2f s | %d MiB | %d |",
		step, ended.Sub(previous.Time).Seconds(), longest.Seconds(), memory>>10, len(excused))
	fmt.Println(row)
	if err := appendLine("report", row); err != nil {
		return err
	}
	return record(entry{Checked: ended})
}

// awaitPayments returns the journal once every steady payer has received a receipt after the given time.
func awaitPayments(ctx context.Context, after time.Time) (j journal, err error) {
	for payer := firstSteadyPayer; payer < billing.Payers && err == nil; payer++ {
		err = localnet.Await(ctx, timeout, fmt.Sprint("a receipt for payer ", payer), func() (done bool, err error) {
			j, err = readJournal()
			return j.lastPaid(payer).After(after), err
		})
	}
	return j, err
}

// checkReceipts requests the first receipt and a random sample from every node, and each receipt that was issued after
// the given time from one of the nodes.
func checkReceipts(ctx context.Context, nodes []*client.Client, j journal, after time.Time) error {
	binding, _ := j.receipts()
	for n, node := range nodes {
		entries := []entry{binding[0]}
		for range oldSamples {
			// Favour the start of the journal, which stands for the whole aged chain.
			entries = append(entries, binding[rand.N(1+rand.N(len(binding)))])
		}
		for i, e := range binding {
			if i%len(nodes) == n && e.Time.After(after) {
				entries = append(entries, e)
			}
		}
		for _, e := range entries {
			if err := checkReceipt(ctx, node, e.Receipt); err != nil {
				return fmt.Errorf("node%d, payment %v in block %d: %w", n+1, e.Payment, e.Receipt.Height, err)
			}
		}
	}
	return nil
}

func checkReceipt(ctx context.Context, node *client.Client, want receipt) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	got, err := node.Receipt(ctx, want.Hash)
	if err == nil && receiptOf(got) != want {
		err = fmt.Errorf("the receipt has changed from %v to %v", want, receiptOf(got))
	}
	return err
}

// recordLoss records a loss that baton has reported, and prints the period in which the lost receipts were issued.
func recordLoss(from block.Height) error {
	if err := record(entry{LostFrom: from}); err != nil {
		return err
	}
	j, err := readJournal()
	if err != nil {
		return err
	}
	_, excused := j.receipts()
	if len(excused) == 0 {
		return fmt.Errorf("no receipt is at or above height %d", from)
	}
	period := excused[0].Time.Sub(excused[len(excused)-1].Time).Abs()
	fmt.Printf("lost %d receipts, which were issued within %.0f s\n", len(excused), period.Seconds())
	return nil
}

// peakMemory returns the largest resident set of any baton process since the given time, in KiB.
func peakMemory(since time.Time) (peak int64, err error) {
	data, err := os.ReadFile(memoryFile)
	for line := range strings.Lines(string(data)) {
		var at, size int64
		if n, _ := fmt.Sscan(line, &at, &size); n == 2 && at >= since.UnixMilli() {
			peak = max(peak, size)
		}
	}
	if err == nil && peak == 0 {
		err = fmt.Errorf("%s has no measurement for this step", memoryFile)
	}
	return peak, err
}
