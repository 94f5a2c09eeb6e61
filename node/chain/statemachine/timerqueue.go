package statemachine

import (
	"encoding/binary"
	"fmt"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// Scheduled messages wait in two queues, each sorted by time and then by Timer (internals/execution.md W1). One queue
// holds messages that await their first attempt, and the other holds postponed messages. A postponed message's key
// starts with the number of upgrades that the chain had completed when it was postponed. An upgrade therefore makes all
// postponed messages due immediately, without rewriting any of them (internals/execution.md W3).

// queueKey returns the key of the message in its queue.
func (w *scheduledMessage) queueKey() []byte {
	key := []byte(keyQueuePrefix)
	if w.postponed > 0 {
		key = binary.BigEndian.AppendUint32([]byte(keyPostponedPrefix), w.upgradeCount)
	}
	key = binary.BigEndian.AppendUint64(key, uint64(w.queuedMs))
	return binary.BigEndian.AppendUint64(key, uint64(w.timer))
}

// timerOfKey returns the Timer at the end of a scheduledKey or a queueKey.
func timerOfKey(key string) chain.Timer {
	return chain.Timer(binary.BigEndian.Uint64([]byte(key[len(key)-8:])))
}

// upgradeCount returns the number of upgrades that the chain has completed.
func (p *params) upgradeCount() uint32 { return uint32(len(p.pastVersions)) }

// queueEntry is an entry in a queue of scheduled messages. The zero value means no entry.
type queueEntry struct {
	timer chain.Timer
	dueMs int64 // when the message becomes due
}

// alwaysDueMs is the due time given to messages that were postponed before the latest upgrade. It precedes every
// block's timestamp, so they are due immediately.
const alwaysDueMs = 1

func (q queueEntry) before(other queueEntry) bool {
	if q.timer == 0 || other.timer == 0 {
		return q.timer != 0
	}
	if q.dueMs != other.dueMs {
		return q.dueMs < other.dueMs
	}
	return q.timer < other.timer
}

// earliestTimer returns the earliest entry across both queues. switches is the number of upgrades that the chain has
// completed.
func (o *overlay) earliestTimer(switches uint32) (queueEntry, error) {
	_, onTime, err := o.queueHead(keyQueuePrefix)
	if err != nil {
		return queueEntry{}, err
	}
	key, postponed, err := o.queueHead(keyPostponedPrefix)
	if err != nil {
		return queueEntry{}, err
	}
	if key != nil && binary.BigEndian.Uint32(key[len(keyPostponedPrefix):]) < switches {
		postponed.dueMs = alwaysDueMs
	}
	if postponed.before(onTime) {
		return postponed, nil
	}
	return onTime, nil
}

// queueHead returns the first entry of the queue stored under prefix, and its key. The key is nil if the queue is
// empty.
func (o *overlay) queueHead(prefix string) (key []byte, first queueEntry, err error) {
	err = o.walk([]byte(prefix), codec.PrefixEnd([]byte(prefix)), func(k string, _ []byte) bool {
		key = []byte(k)
		first = queueEntry{timer: timerOfKey(k), dueMs: int64(binary.BigEndian.Uint64(key[len(key)-16:]))}
		return false
	})
	return key, first, err
}

// readNextDue sets p.dueMs to the due time of the earliest scheduled message in tree. p.pastVersions must already be
// set.
func (p *params) readNextDue(tree *merkle.Map) error {
	first, err := newOverlay(tree).earliestTimer(p.upgradeCount())
	if err != nil {
		return fmt.Errorf("read the scheduled message queue: %w", err)
	}
	p.dueMs = first.dueMs
	return nil
}
