package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/test/e2e/year/billing"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

// age appends the history payer's payments to the stores in dirs, and signs the blocks with this node's processor key.
func age(ctx context.Context, blocks int, dirs []string) (err error) {
	debug.SetGCPercent(200)
	node, err := config.Program{Name: "billing"}.Open("/etc/baton/config.json")
	if err != nil {
		return err
	}
	ex, err := statemachine.New(node.Genesis, billing.V1())
	if err != nil {
		return err
	}
	stores := make([]*blockstore.Store, len(dirs))
	for i, dir := range dirs {
		if stores[i], err = blockstore.Open(blockstore.Options{Dir: dir}); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stores[i].Close()) }()
	}
	return aged.Grow(ctx, ex, node.ProcessorKey, aged.Options{
		Blocks: blocks, Sender: billing.Key(historyPayer), Until: time.Now(),
		Messages: func(i int) []json.RawMessage {
			return []json.RawMessage{payment{historyPayer, uint64(i)}.message()}
		},
	}, stores...)
}

// flip corrupts the table files of this machine's stopped node. It finds a record by its random bytes, which
// compression leaves intact. The files may also hold outdated copies of the record, so it flips the bit in every copy.
func flip(target string) error {
	const height = 1000 // a node reads its first block at startup, and would refuse to start
	old := payment{historyPayer, height - 1}
	var pattern []byte
	switch target {
	case "block":
		tx, err := old.sign()
		if err != nil {
			return err
		}
		pattern = tx.Signature[:]
		fmt.Printf("/v1/blocks/%d\n", height)
	case "state":
		pattern = []byte(billing.Reference(old.invoice()))
		fmt.Println("/v1/maps/invoices-2?key=" + old.invoice())
	default:
		return errUsage
	}
	pattern = pattern[8:24] // either end may be compressed together with the bytes next to it
	flipped := bytes.Clone(pattern)
	flipped[0] ^= 1
	files, err := filepath.Glob("/var/lib/baton/data/*.sst")
	if err != nil {
		return err
	}
	found := false
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err == nil && bytes.Contains(data, pattern) {
			found = true
			err = os.WriteFile(file, bytes.ReplaceAll(data, pattern, flipped), 0o644)
		}
		if err != nil {
			return err
		}
	}
	if !found {
		return fmt.Errorf("none of the %d table files contains %x", len(files), pattern)
	}
	return nil
}
