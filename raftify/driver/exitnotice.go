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

// An exit notice is a signed statement that one run of a node has ended:
//
//	15 bytes  "baton/death/v1\n": no other use of a node key signs bytes with this prefix
//	1 + n     length of the id, the id
//	16        incarnation
//	8, 8      boot number and session, big-endian
//	64        Ed25519 signature with the node's own key over all bytes before it
//
// A supervisor sends it to the gossip port in one UDP packet without encryption, since it has no gossip key. No other
// packet has this prefix.
const (
	noticePrefix   = "baton/death/v1\n"
	noticeFixed    = len(noticePrefix) + 1 + len(core.Inc{}) + 8 + 8 + ed25519.SignatureSize
	maxNoticeBytes = noticeFixed + maxIDBytes
)

// SignExitNotice returns d in its encoded form, signed with the node's own key. d.Sig is ignored. The node itself
// makes the notice while it runs, and keeps it secret. Only the process that saw the node's process exit sends it.
// SignExitNotice panics if the id is longer than a Config allows.
func SignExitNotice(key ed25519.PrivateKey, d core.ExitNotice) []byte {
	b := encodeExitNotice(d)
	return append(b, ed25519.Sign(key, b)...)
}

// encodeExitNotice returns the signed bytes: the notice without its signature.
func encodeExitNotice(d core.ExitNotice) []byte {
	invariant(len(d.ID) <= maxIDBytes, "id of %d bytes", len(d.ID))
	b := []byte(noticePrefix)
	b = append(b, byte(len(d.ID)))
	b = append(b, d.ID...)
	b = append(b, d.Inc[:]...)
	b = binary.BigEndian.AppendUint64(b, d.Boot)
	return binary.BigEndian.AppendUint64(b, d.Session)
}

// ParseExitNotice reads what SignExitNotice has written, and returns ErrMalformed for everything else. It does not
// check the signature: see VerifyExitNotice. The result shares no memory with b.
func ParseExitNotice(b []byte) (core.ExitNotice, error) {
	var d core.ExitNotice
	if len(b) < noticeFixed || len(b) > maxNoticeBytes || string(b[:len(noticePrefix)]) != noticePrefix {
		return d, fmt.Errorf("%w: no exit notice in %d bytes", ErrMalformed, len(b))
	}
	n := int(b[len(noticePrefix)])
	b = b[len(noticePrefix)+1:]
	if n == 0 || len(b) != n+noticeFixed-len(noticePrefix)-1 {
		return d, fmt.Errorf("%w: exit notice with an id of %d bytes", ErrMalformed, n)
	}
	d.ID = core.NodeID(b[:n])
	b = b[n:]
	b = b[copy(d.Inc[:], b):]
	d.Boot, d.Session = binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])
	d.Sig = append([]byte(nil), b[16:]...)
	return d, nil
}

// VerifyExitNotice reports whether the owner of a key has signed d.
func VerifyExitNotice(key ed25519.PublicKey, d core.ExitNotice) bool {
	return len(key) == ed25519.PublicKeySize && len(d.ID) > 0 && len(d.ID) <= maxIDBytes &&
		ed25519.Verify(key, encodeExitNotice(d), d.Sig)
}

// ExitNotice returns the exit notice for this run, without a signature. The node passes it, signed by SignExitNotice,
// to its supervisor through a private pipe. It is safe for concurrent use.
func (n *Node) ExitNotice() core.ExitNotice { return n.exitNotice }

// exitNoticeVerifier checks exit notices before the core gets them.
type exitNoticeVerifier struct {
	key func(core.NodeID) ed25519.PublicKey // nil: no notice is accepted

	mu       sync.Mutex
	last     core.ExitNotice // the newest verified notice; vote requests repeat it
	failedAt time.Time       // of the last wrong signature
}

// forgeryPause is how long no signature of a notice is verified after a wrong one.
const forgeryPause = time.Millisecond

// verify reports whether a notice is about a member and was signed by it. Notices are sent in the clear, so
// a stranger can forge ones that cost a verification. After each failure, new notices are refused for a moment. So a
// flood does not delay heartbeats; at worst a failover takes an election timeout.
func (v *exitNoticeVerifier) verify(cfg core.Configuration, d core.ExitNotice) bool {
	m, ok := cfg.Member(d.ID)
	if !ok || m.Inc != d.Inc || v.key == nil {
		return false
	}
	v.mu.Lock()
	known := v.last.ID == d.ID && v.last.Inc == d.Inc && v.last.Boot == d.Boot && v.last.Session == d.Session &&
		bytes.Equal(v.last.Sig, d.Sig)
	paused := time.Since(v.failedAt) < forgeryPause
	v.mu.Unlock()
	if known || paused {
		return known
	}
	valid := VerifyExitNotice(v.key(d.ID), d)
	v.mu.Lock()
	defer v.mu.Unlock()
	if valid {
		v.last = d
	} else {
		v.failedAt = time.Now()
	}
	return valid
}
