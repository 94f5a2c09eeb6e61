package blockstore

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
)

// A corrupt manifest can make older writes disappear even though the end of the log is intact. Open must detect a vote
// that was lost in this way.
func TestLostWritesBeforeTheEndOfLog(t *testing.T) {
	for key, old := range map[string][]byte{
		metaElection: []byte("term 4, vote a"),
		"":           nil,
	} {
		disk := dirAfterKill(t, ackedHistory(chain(5))...)
		cache := pebble.NewCache(1 << 20)
		db, err := pebble.Open(testDir, pebbleOptions(disk, cache, zerolog.Nop(), func(err error) { t.Error(err) }))
		if err != nil {
			t.Fatal(err)
		}
		if key != "" {
			err = db.Set([]byte(key), old, pebble.Sync)
		}
		if err := errors.Join(err, db.Close()); err != nil {
			t.Fatal(err)
		}
		cache.Unref()
		if key != "" {
			refused(t, disk, "differs from the journal")
		} else if rep, err := VerifyDir(disk, testDir, testSigners, block.Hash{}, nil); err != nil || !rep.OK() {
			t.Errorf("nothing is wrong: %v %v", rep.Problems, err)
		}
	}
}
