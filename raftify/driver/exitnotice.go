package driver

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// An exit notice is a signed message reporting that one run (process) of a node has exited. The layout is:
//
//	15 bytes  "baton/death/v1\n"; nothing else that a node key signs starts with this prefix
//	1 + n     length of the id, followed by the id
//	16        incarnation
//	8, 8      boot number and session, big-endian
//	64        Ed25519 signature over all preceding bytes, made with the node's own key
//
// The node's supervisor holds no keys, so it sends the notice to the gossip port as a single unencrypted UDP packet.
// No other packet starts with this prefix.
const (
	noticePrefix     = "baton/death/v1\n"
	noticeFixedBytes = len(noticePrefix) + 1 + len(core.Inc{}) + 8 + 8 + ed25519.SignatureSize
	maxNoticeBytes   = noticeFixedBytes + maxIDBytes
)

// SignExitNotice encodes d and signs it with the node's own key, ignoring d.Sig. A node creates its notice in advance,
// while it is running, and must keep it secret: only the supervisor may send it, after it has seen the node's process
// exit. SignExitNotice panics if the id is longer than [Config] allows.
func SignExitNotice(key ed25519.PrivateKey, d core.ExitNotice) []byte {
	b := encodeExitNotice(d)
	return append(b, ed25519.Sign(key, b)...)
}

// encodeExitNotice returns the bytes to sign, which are the encoded notice without its signature.
func encodeExitNotice(d core.ExitNotice) []byte {
	invariant(len(d.ID) <= maxIDBytes, "id of %d bytes", len(d.ID))
	b := []byte(noticePrefix)
	b = append(b, byte(len(d.ID)))
	b = append(b, d.ID...)
	b = append(b, d.Inc[:]...)
	b = binary.BigEndian.AppendUint64(b, d.Boot)
	return binary.BigEndian.AppendUint64(b, d.Session)
}

// parseExitNotice decodes the output of [SignExitNotice], and returns [errMalformed] for any other input. It does not
// verify the signature; use [verifyExitNotice] for that. The result does not alias b.
func parseExitNotice(b []byte) (core.ExitNotice, error) {
	var d core.ExitNotice
	if len(b) < noticeFixedBytes || len(b) > maxNoticeBytes || string(b[:len(noticePrefix)]) != noticePrefix {
		return d, fmt.Errorf("%w: input of %d bytes is not an exit notice", errMalformed, len(b))
	}
	n := int(b[len(noticePrefix)])
	b = b[len(noticePrefix)+1:]
	if n == 0 || len(b) != n+noticeFixedBytes-len(noticePrefix)-1 {
		return d, fmt.Errorf("%w: exit notice has an invalid id length of %d bytes", errMalformed, n)
	}
	d.ID = core.NodeID(b[:n])
	b = b[n:]
	b = b[copy(d.Inc[:], b):]
	d.Boot, d.Session = binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])
	d.Sig = append([]byte(nil), b[16:]...)
	return d, nil
}

// verifyExitNotice reports whether d carries a valid signature by key.
func verifyExitNotice(key ed25519.PublicKey, d core.ExitNotice) bool {
	return len(key) == ed25519.PublicKeySize && len(d.ID) > 0 && len(d.ID) <= maxIDBytes &&
		ed25519.Verify(key, encodeExitNotice(d), d.Sig)
}

// ExitNotice returns the unsigned exit notice for the current run of this node. The caller signs it with
// [SignExitNotice] and passes it to the node's supervisor through a private pipe. It is safe for concurrent use.
func (n *Node) ExitNotice() core.ExitNotice { return n.exitNotice }

// exitNoticeVerifier verifies the signatures of exit notices before they reach the core.
type exitNoticeVerifier struct {
	key func(core.NodeID) ed25519.PublicKey // if nil, all notices are rejected

	mu       sync.Mutex
	last     core.ExitNotice // the latest verified notice, cached because vote requests include it again
	failedAt time.Time       // when a signature last failed verification
}

// invalidNoticeBackoff is how long we stop verifying exit notices after receiving one with an invalid signature.
const invalidNoticeBackoff = time.Millisecond

// verify reports whether d is about a current member and was signed by that member. Notices are unencrypted, so an
// attacker can send forgeries that each cost us a signature check. After each failed check we therefore reject new
// notices for [invalidNoticeBackoff]. A flood then cannot delay heartbeats; at worst, a failover takes a full election
// timeout.
func (v *exitNoticeVerifier) verify(cfg core.Configuration, d core.ExitNotice) bool {
	m, ok := cfg.Member(d.ID)
	if !ok || m.Inc != d.Inc || v.key == nil {
		return false
	}
	v.mu.Lock()
	known := v.last.ID == d.ID && v.last.Inc == d.Inc && v.last.Boot == d.Boot && v.last.Session == d.Session &&
		bytes.Equal(v.last.Sig, d.Sig)
	paused := time.Since(v.failedAt) < invalidNoticeBackoff
	v.mu.Unlock()
	if known || paused {
		return known
	}
	valid := verifyExitNotice(v.key(d.ID), d)
	v.mu.Lock()
	defer v.mu.Unlock()
	if valid {
		v.last = d
	} else {
		v.failedAt = time.Now()
	}
	return valid
}
