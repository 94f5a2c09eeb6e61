package devchain

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// guardState has the limits, the delays and the pause of a bridge. Times are Unix seconds.
type guardState struct {
	pausedUntil, heldUntil, keysAt uint64
	pauses, stops                  uint64
	held                           map[uint64]bool // by withdrawal
	waitingSince                   uint64          // a block
	unanimous                      bool
	nextPause                      [3]uint64
	quotas                         map[ethsig.Address]quota
	waits                          map[[32]byte]wait
}

// quota is the Allowance of Bridge.sol.
type quota struct {
	used  chain.Amount
	until uint64
}

type wait struct{ until, round uint64 }

const allGroups = 3

// spend returns the quota of a token after a payment, and whether the limit allows the payment now.
func (b *bridge) spend(now uint64, token ethsig.Address, amount chain.Amount) (quota, bool) {
	q := b.quotas[token]
	var limit chain.Amount // of a token that is not listed
	i := slices.Index(b.sets.Tokens, token)
	if i >= 0 {
		limit = b.sets.Limits[i]
	}
	if b.sets.Delay == 0 || i >= 0 && (limit.IsZero() || limit.Bytes32()[0] != 0) {
		return q, true
	}
	if now >= q.until {
		q.used = chain.Amount{}
		q.until = now + uint64(b.sets.Delay)
	}
	var ok bool
	q.used, ok = q.used.Add(amount)
	return q, ok && q.used.Cmp(limit) <= 0
}

// announce is _hasWaited of Bridge.sol. Both results are nil if the signed call for sets is due.
func (b *bridge) announce(l *accounting, digest, hash [32]byte, byAll bool) (func() ethwire.Log, error) {
	waited, announced := b.waits[digest]
	switch {
	case b.sets.Delay == 0:
	case !announced || waited.round != b.pauses && !b.unanimous:
		return func() ethwire.Log {
			b.keysAt = b.beginWait(l, digest, b.pauses)
			b.unanimous = byAll
			order := contract.Announced{Version: b.version + 1, Sets: hash, Until: b.keysAt, Unanimous: byAll}
			return order.Log(b.address)
		}, nil
	case l.now < waited.until:
		return nil, refusal("TooEarly")
	}
	return nil, nil
}

func (b *bridge) beginWait(l *accounting, digest [32]byte, round uint64) (until uint64) {
	if b.heldUntil == 0 && b.keysAt == 0 {
		b.waitingSince = l.number
	}
	until = l.now + uint64(b.sets.Delay)
	b.waits[digest] = wait{until, round}
	return until
}

// groups returns the groups that have signed: 0 the processor, 1 the listeners, 2 the approvers. It returns none if a
// signature is wrong.
func (b *bridge) groups(digest [32]byte, signatures []byte) (groups []int) {
	by, ok := b.signers(digest, signatures)
	if !ok || !ascending(by) {
		return nil
	}
	var count [3]int
	for _, a := range by {
		switch r := b.roles[a]; {
		case a == b.sets.Processor:
			count[0]++
		case r == listener || r == approver:
			count[r]++
		default:
			return nil
		}
	}
	for g, quorum := range []int{1, b.sets.ListenerQuorum, b.sets.ApproverQuorum} {
		if count[g] >= quorum {
			groups = append(groups, g)
		}
	}
	return groups
}

func (b *bridge) guard(now uint64, action ledger.EmergencyAction, signatures []byte) (func() ethwire.Log, error) {
	round := &b.pauses
	if action == ledger.EmergencyStop {
		round = &b.stops
	}
	groups := b.groups(b.domain().Guard(action, *round), signatures)
	if action < ledger.EmergencyPause || action > ledger.EmergencyStop || len(groups) == 0 {
		return nil, refusal("BadSignatures")
	}
	turn := slices.IndexFunc(groups, func(g int) bool { return now >= b.nextPause[g] })
	if action == ledger.EmergencyPause && turn < 0 && len(groups) < allGroups {
		return nil, refusal("TooEarly")
	}
	return func() ethwire.Log {
		switch action {
		case ledger.EmergencyPause:
			length := uint64(b.sets.Delay) + 24*60*60
			b.pausedUntil = max(b.pausedUntil, now+length)
			if len(groups) < allGroups {
				b.nextPause[groups[turn]] = now + 2*length
			}
			if !b.unanimous {
				b.keysAt = 0
			}
		case ledger.EmergencyStop:
			clear(b.held)
			b.heldUntil = 0
		}
		*round++
		return contract.GuardedLog(b.address, action, *round-1)
	}, nil
}
