package e2e

import (
	be "encoding/binary"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/node/localnet"
)

// The test corrupts the database of a stopped node. After a restart, the node detects the corruption during normal
// operation and repairs it from the other nodes. At the end, all data directories are intact.
func TestCorruptDiskIsRepairedUnderLoad(t *testing.T) {
	long(t)
	t.Setenv("BATON_SCRUB_INTERVAL", "1s")
	t.Setenv("BATON_SYNC_MODE", "block") // a snapshot would replace the corrupt blocks before they are detected
	r := newTestCluster(t, 4)
	r.awaitAcks(60)
	n := r.killed(1, false)[0]
	key := func(space byte, h uint64) []byte { return be.BigEndian.AppendUint64([]byte{space}, h) }
	var db *pebble.DB
	r.ok(localnet.Await(r.ctx, patience, "the worker to release its directory", func() (_ bool, err error) {
		db, err = pebble.Open(n.Data, &pebble.Options{FormatMajorVersion: pebble.FormatWALSyncChunks})
		return true, err
	}))
	r.ok(errors.Join(
		db.Set(key('b', 2), []byte("nonsense"), pebble.Sync), db.DeleteRange(key('b', 3), key('b', 6), pebble.Sync),
		db.Delete(key('s', 7), pebble.Sync), db.Set(key('h', 8), make([]byte, 32), pebble.Sync), db.Close(),
	))
	r.restart(n)
	r.awaitMetric(n, "baton_repaired_blocks_total", func(count int) bool { return count >= 6 })
	r.awaitAcks(20)
	r.settle()
	r.stopAndVerify()
}
