package devchain

import (
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// guardState holds the contract's state for rate limits, delayed calls and pauses. Times are in Unix seconds.
type guardState struct {
	pausedUntil, heldUntil, keysAt uint64
	pauses, stops                  uint64
	held                           map[ledger.PayoutID]bool // by payout id
	waitingSince                   uint64                   // block number
	unanimous                      bool
	nextPause                      [3]uint64
	quotas                         map[ethsig.Address]quota
	waits                          map[[32]byte]delayedCall
}

// quota tracks how much of a token's limit has been used in the current period. It corresponds to Allowance in
// Bridge.sol.
type quota struct {
	used  chain.Amount
	until uint64
}

type delayedCall struct{ until, round uint64 }

const allGroups = 3

// quotaAfter returns what the token's quota would be after paying amount, and whether the limit allows that payment
// now.
func (b *bridge) quotaAfter(now uint64, token ethsig.Address, amount chain.Amount) (quota, bool) {
	q := b.quotas[token]
	var limit chain.Amount // stays zero for an unlisted token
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

// announce starts or checks the delay for new sets, like _hasWaited in Bridge.sol. It returns nil, nil if the delay is
// over and the sets can be installed.
func (b *bridge) announce(l *worldState, digest, hash [32]byte, byAll bool) (func() ethwire.Log, error) {
	waited, announced := b.waits[digest]
	switch {
	case b.sets.Delay == 0:
	case !announced || waited.round != b.pauses && !b.unanimous:
		return func() ethwire.Log {
			b.keysAt = b.startDelay(l, digest, b.pauses)
			b.unanimous = byAll
			order := contract.AnnouncedChange{Version: b.version + 1, Sets: hash, Until: b.keysAt, Unanimous: byAll}
			return order.Log(b.address)
		}, nil
	case l.now < waited.until:
		return nil, revertError("TooEarly")
	}
	return nil, nil
}

func (b *bridge) startDelay(l *worldState, digest [32]byte, round uint64) (until uint64) {
	if b.heldUntil == 0 && b.keysAt == 0 {
		b.waitingSince = l.number
	}
	until = l.now + uint64(b.sets.Delay)
	b.waits[digest] = delayedCall{until, round}
	return until
}

// groupsWithQuorum returns the signer groups that have a quorum among the signatures: 0 for the processor, 1 for the
// listeners and 2 for the approvers. It returns nil if any signature is invalid, out of order or from a non-member.
func (b *bridge) groupsWithQuorum(digest [32]byte, signatures []byte) (groups []int) {
	by, ok := b.recoverSigners(digest, signatures)
	if !ok || !isAscending(by) {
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
	groups := b.groupsWithQuorum(b.domain().GuardDigest(action, *round), signatures)
	if action < ledger.EmergencyPause || action > ledger.EmergencyStop || len(groups) == 0 {
		return nil, revertError("BadSignatures")
	}
	turn := slices.IndexFunc(groups, func(g int) bool { return now >= b.nextPause[g] })
	if action == ledger.EmergencyPause && turn < 0 && len(groups) < allGroups {
		return nil, revertError("TooEarly")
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
