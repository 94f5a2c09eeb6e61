package statemachine

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// mixedTypes stands in for the message type while an order with several different types is being admitted. No real type
// has an empty name.
const mixedTypes = ""

// groupID identifies an order group: the keyed transactions of t's account that contain a message of type typ, in the
// given chain version. A leader that has crashed or hung on several orders of a group refuses the whole group, because
// a backlog would otherwise crash it once per order (internals/execution.md A8).
//
// The supervisor remembers only the id, so the id starts with the version's tag and the start of the account's key. See
// [GroupAccount].
func (t *Tx) groupID(version, typ string) (id block.Hash) {
	sum := sha256.Sum256(slices.Concat(t.sender[:], []byte(typ)))
	copy(id[:], slices.Concat(groupTag(version), t.sender[:groupFieldBytes], sum[:]))
	return id
}

// groupFieldBytes is the length of the tag, and of the account's prefix, in the id of an order group.
const groupFieldBytes = 8

func groupTag(version string) []byte {
	sum := sha256.Sum256([]byte("baton/order-group/v2\n" + version))
	return sum[:groupFieldBytes]
}

// GroupAccount reports whether id identifies an order group of the given chain version (see [BuildMonitor.OnGroup]). If
// so, it also returns the first hex digits of the group's account.
func GroupAccount(id block.Hash, version string) (prefix string, ok bool) {
	rest, ok := bytes.CutPrefix(id[:], groupTag(version))
	if !ok {
		return "", false
	}
	return hex.EncodeToString(rest[:groupFieldBytes]), true
}

// admissionType returns the message type that is blamed for a fault in the admission check. The check sees all messages
// at once, so if their types differ, no single type can be blamed.
func (t *Tx) admissionType() string {
	typ := t.messages[0].Type
	if slices.ContainsFunc(t.messages, func(m txMessage) bool { return m.Type != typ }) {
		return mixedTypes
	}
	return typ
}

// checkGroups returns a retryable rejection if [BuildSpec.Veto] refuses any order group that tx belongs to.
func (b *blockBuilder) checkGroups(tx *Tx) *TxError {
	if tx.idempotencyKey == "" {
		return nil
	}
	vetoed := func(typ string) bool { return b.spec.Veto(tx.groupID(b.execution.parent.ChainVersion(), typ)) != "" }
	const format = "this node crashed or hung on several of this account's orders with %s: " +
		"try again later with the same idempotency key"
	for i, m := range tx.messages {
		if (i == 0 || m.Type != tx.messages[i-1].Type) && vetoed(m.Type) {
			return rejectf(codeAppFailed, format, "a message of type "+m.Type)
		}
	}
	if tx.admissionType() == mixedTypes && vetoed(mixedTypes) {
		return rejectf(codeAppFailed, format, "messages of different types")
	}
	return nil
}

// groupTracker follows the order group of the code that a proposer is running. The zero value tracks nothing.
type groupTracker struct {
	onGroup func(id block.Hash) // see [BuildMonitor.OnGroup]
	version string
	current block.Hash // zero if the transaction has no idempotency key
	typ     string     // the message type of current
}

// beginAdmission is called before tx is admitted, which is the first step of its execution.
func (g *groupTracker) beginAdmission(tx *Tx) {
	g.current = block.Hash{}
	if g.onGroup != nil && tx.idempotencyKey != "" {
		g.enter(tx, tx.admissionType())
	}
}

// beginMessage is called before a message of tx is executed.
func (g *groupTracker) beginMessage(tx *Tx, typ string) {
	if g.current != (block.Hash{}) && typ != g.typ {
		g.enter(tx, typ)
	}
}

func (g *groupTracker) enter(tx *Tx, typ string) {
	g.current, g.typ = tx.groupID(g.version, typ), typ
	g.onGroup(g.current)
}
