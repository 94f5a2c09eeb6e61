package cli

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/internal/archive"
)

// These blocks lie below the saved state, so they are never executed, and only their headers expose the forgery.
func TestForgedEventsOfOldBlocks(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.start()
	for range 3 {
		old.pay()
	}
	prefix := old.backUp(0).Prefix
	old.stop()
	next, restore := old.successor(1)
	next.mustSucceed(restore...)
	next.recoverAll()
	next.pay()

	var genuine []block.Final // blocks 3, 2 and 1
	history := old.mustSucceed("backup", "blocks", "--from", old.store+"/"+prefix, "--key", old.key)
	old.must(archive.ReadHistory(strings.NewReader(history), func(f block.Final) error {
		genuine = append(genuine, f)
		return nil
	}))
	recipient, err := age.ParseX25519Recipient(old.recipient)
	old.must(err)
	segment := old.files(old.files(prefix + "/blocks")[0])[0]
	intact := old.read(segment)

	const mismatch = "the events of block 2"
	for name, events := range storetest.ForgedEvents(genuine[1].Events) {
		t.Log(name)
		var forged bytes.Buffer
		w, err := archive.NewHistoryWriter(&forged)
		old.must(err)
		blocks := slices.Clone(genuine)
		blocks[1].Events = events
		old.must(errors.Join(w.Write(blocks[0]), w.Write(blocks[1]), w.Write(blocks[2]), w.Close()))

		file := filepath.Join(t.TempDir(), "history")
		old.must(os.WriteFile(file, forged.Bytes(), 0o600))
		clitest.MustContain(t, next.fails(next.on(0, "block import --in "+file)...), mismatch, "starts at block 3")

		encrypted, err := age.EncryptReader(&forged, recipient)
		old.must(err)
		data, err := io.ReadAll(encrypted)
		old.must(err)
		old.put(segment, data)
		clitest.MustContain(t, old.fails(old.verify()...), segment, mismatch)
	}
	old.put(segment, intact)
	clitest.MustContain(t, next.importBlocks(prefix), "imported 2 blocks")
}
