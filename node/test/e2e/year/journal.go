package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
)

// journalFile contains one entry per line, as JSON. Several processes append to it.
const journalFile = "journal"

// entry records a receipt, a reported loss, or the end of a step.
type entry struct {
	Time time.Time

	Payment payment       `json:",omitzero"`
	Receipt receipt       `json:",omitzero"`
	Wait    time.Duration `json:",omitzero"`

	LostFrom block.Height `json:",omitzero"`

	// Checked is the time up to which a step has checked all receipts.
	Checked time.Time `json:",omitzero"`
}

// receipt is a comparable form of [client.Receipt].
type receipt struct {
	Hash, BlockHash block.Hash
	Height          block.Height
	Index           uint32
}

func receiptOf(r client.Receipt) receipt { return receipt{r.Hash, r.BlockHash, r.Height, r.Index} }

// record appends an entry to the journal, with the current time.
func record(e entry) error {
	e.Time = time.Now()
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	return appendLine(journalFile, string(line))
}

func appendLine(path, line string) error {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line + "\n")
	return errors.Join(err, f.Close())
}

// journal is the clients' knowledge of the chain, in chronological order.
type journal []entry

func readJournal() (journal, error) {
	data, err := os.ReadFile(journalFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var j journal
	for line := range bytes.Lines(data[:bytes.LastIndexByte(data, '\n')+1]) { // the last line may be incomplete
		var e entry
		if err := json.Unmarshal(line, &e); err != nil {
			return nil, err
		}
		j = append(j, e)
	}
	return j, nil
}

// receipts returns the entries whose receipts the chain must contain, and the others. A reported loss excuses only the
// receipts that were issued before it, from its height on.
func (j journal) receipts() (binding, excused []entry) {
	lostFrom := ^block.Height(0)
	for _, e := range slices.Backward(j) {
		switch {
		case e.LostFrom > 0:
			lostFrom = min(lostFrom, e.LostFrom)
		case e.Receipt.Height >= lostFrom:
			excused = append(excused, e)
		case e.Receipt.Height > 0:
			binding = append(binding, e)
		}
	}
	slices.Reverse(binding)
	return binding, excused
}

// nextPayment returns the payer's first payment that has no binding receipt.
func (j journal) nextPayment(payer int) payment {
	next := payment{Payer: payer}
	binding, _ := j.receipts()
	for _, e := range binding {
		if e.Payment.Payer == payer {
			next.Nonce = e.Payment.Nonce + 1
		}
	}
	return next
}

// last returns the latest entry that matches, or a zero entry.
func (j journal) last(match func(entry) bool) entry {
	for _, e := range slices.Backward(j) {
		if match(e) {
			return e
		}
	}
	return entry{}
}

// lastPaid returns the time of a steady payer's latest receipt, or zero if it has none.
func (j journal) lastPaid(payer int) time.Time {
	return j.last(func(e entry) bool { return e.Payment.Payer == payer }).Time
}
