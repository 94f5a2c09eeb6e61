package chain

import (
	"encoding/binary"
	"fmt"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/internal/codec"
)

// The scheduled messages wait in two queues, each in the order of time and Timer (PROTOCOL W1). The second one has the
// postponed messages, and its keys begin with the number of switches that the chain had when they were postponed. So a
// switch makes all of them due, however many there are, and need not rewrite any (PROTOCOL W3).

// queueKey returns the key of the message in its queue.
func (w *scheduledMessage) queueKey() []byte {
	key := []byte(keyQueuePrefix)
	if w.postponed > 0 {
		key = binary.BigEndian.AppendUint32([]byte(keyPostponedPrefix), w.switches)
	}
	key = binary.BigEndian.AppendUint64(key, uint64(w.queuedMs))
	return binary.BigEndian.AppendUint64(key, uint64(w.timer))
}

// timerOfKey returns the Timer at the end of a scheduledKey or a queueKey.
func timerOfKey(key string) Timer { return Timer(binary.BigEndian.Uint64([]byte(key[len(key)-8:]))) }

// switches returns how often the chain has switched to another version.
func (p *params) switches() uint32 { return uint32(len(p.earlier)) }

// queued is an entry of a queue. The zero value stands for none.
type queued struct {
	timer Timer
	dueMs int64 // from when the message is due
}

// atOnceMs is the time of a message that an earlier version has postponed. It is before that of any block.
const atOnceMs = 1

func (q queued) before(other queued) bool {
	if q.timer == 0 || other.timer == 0 {
		return q.timer != 0
	}
	if q.dueMs != other.dueMs {
		return q.dueMs < other.dueMs
	}
	return q.timer < other.timer
}

// queuePositions has a key of each queue below which that queue is empty, or nil. With them a block does not walk again
// over the entries that it has deleted.
type queuePositions struct{ onTime, postponed []byte }

// pass records that a message, which was the first of its queue, has left it.
func (p *queuePositions) pass(w *scheduledMessage) {
	if w.postponed > 0 {
		p.postponed = w.queueKey()
	} else {
		p.onTime = w.queueKey()
	}
}

// firstQueued returns the first entry of both queues, on a chain with a number of switches.
func (o *overlay) firstQueued(switches uint32, from queuePositions) (queued, error) {
	_, onTime, err := o.firstOfQueue(keyQueuePrefix, from.onTime)
	if err != nil {
		return queued{}, err
	}
	key, postponed, err := o.firstOfQueue(keyPostponedPrefix, from.postponed)
	if err != nil {
		return queued{}, err
	}
	if key != nil && binary.BigEndian.Uint32(key[len(keyPostponedPrefix):]) < switches {
		postponed.dueMs = atOnceMs
	}
	if postponed.before(onTime) {
		return postponed, nil
	}
	return onTime, nil
}

// firstOfQueue returns the first entry of the queue with a prefix, and its key. The key is nil if the queue is empty.
func (o *overlay) firstOfQueue(prefix string, from []byte) (key []byte, first queued, err error) {
	if from == nil {
		from = []byte(prefix)
	}
	err = o.walk(from, codec.PrefixEnd([]byte(prefix)), func(k string, _ []byte) bool {
		key = []byte(k)
		first = queued{timer: timerOfKey(k), dueMs: int64(binary.BigEndian.Uint64(key[len(key)-16:]))}
		return false
	})
	return key, first, err
}

// readNextDue sets the time of the first message in the queues of a state. It needs the earlier versions.
func (p *params) readNextDue(tree *merkle.Map) error {
	first, err := newOverlay(tree).firstQueued(p.switches(), queuePositions{})
	if err != nil {
		return fmt.Errorf("read the queue of messages: %w", err)
	}
	p.dueMs = first.dueMs
	return nil
}
