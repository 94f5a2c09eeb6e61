package devchain

import (
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// closed reports whether the contract waits for its predecessor, or has moved.
func (b *bridge) closed() bool { return !b.predecessor.IsZero() || !b.successor.IsZero() }

// isPaid reports whether this contract or an earlier one has ended a withdrawal.
func (b *bridge) isPaid(id uint64) bool {
	return b.paid[id] || b.previous != nil && b.previous.isPaid(id)
}

func (b *bridge) move(l *accounting, next ledger.Sets, to ethsig.Address, signatures []byte) (func() ethwire.Log,
	error,
) {
	hash := next.Hash()
	digest := b.domain().Move(b.version+1, hash, to)
	if len(b.groups(digest, signatures)) < 2 {
		return nil, refusal("BadSignatures")
	}
	if announce, err := b.announce(l, digest, hash, to); announce != nil || err != nil {
		return announce, err
	}
	heir := l.bridges[to]
	if heir == nil {
		return nil, errRefused
	}
	if heir.predecessor != b.address {
		return nil, refusal("Closed")
	}
	configure, err := heir.configureTo(next, false)
	if err != nil {
		return nil, err
	}
	return func() ethwire.Log {
		heir.predecessor = ethsig.Address{}
		heir.previous = b
		heir.history = b.history
		heir.events = b.events
		heir.version = b.version
		heir.pausedUntil = b.pausedUntil
		heir.pauses = b.pauses + 1
		heir.stops = b.stops + 1
		l.logs = append(l.logs, configure())
		for _, token := range append([]ethsig.Address{{}}, next.Tokens...) {
			from, into := holding{token, b.address}, holding{token, to}
			l.balances[into], _ = l.balances[into].Add(l.balances[from])
			delete(l.balances, from)
		}
		b.successor = to
		b.version++
		b.setsHash = hash
		b.keysAt = 0
		return b.record(ledger.Event{Kind: ledger.KindConfigured, Version: b.version, Sets: hash})
	}, nil
}
