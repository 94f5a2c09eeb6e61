package driver

import (
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// A statement describes what a node has shown of its own run (PROTOCOL R3). It is the evidence against every older copy
// of the node's directory:
//
//	15 bytes  "baton/shown/v1\n": no other use of a node key signs bytes with this prefix
//	1 + n     length of the id, the id
//	16        incarnation
//	7 x 8     boot number, session, term, configuration version (cterm, ver), position (synced term, height),
//	          big-endian
//	64        Ed25519 signature with the node's own key over all bytes before it; missing if the node has no key
const (
	statementPrefix = "baton/shown/v1\n"
	statementFixed  = len(statementPrefix) + 1 + len(core.Inc{}) + 7*8
	// maxStatementBytes is the largest length of a signed statement.
	maxStatementBytes = statementFixed + maxIDBytes + ed25519.SignatureSize
)

// encodeHighWaterMark returns the signed bytes: a statement without its signature.
func encodeHighWaterMark(s core.HighWaterMark) []byte {
	invariant(len(s.ID) <= maxIDBytes, "id of %d bytes", len(s.ID))
	b := make([]byte, 0, maxStatementBytes)
	b = append(b, statementPrefix...)
	b = append(b, byte(len(s.ID)))
	b = append(b, s.ID...)
	b = append(b, s.Inc[:]...)
	for _, v := range [...]uint64{
		s.Boot, s.Session, uint64(s.Term), uint64(s.Cfg.CTerm), s.Cfg.Ver, uint64(s.Pos.Synced), s.Pos.Height,
	} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

// EncodeStatement returns the encoded form of a statement. It panics if the id is longer than a Config allows.
func EncodeStatement(s core.Statement) []byte {
	return append(encodeHighWaterMark(s.HighWaterMark), s.Sig...)
}

// ParseStatement reads what EncodeStatement has written, and returns ErrMalformed for everything else. It does not
// check the signature: see VerifyStatement. The result shares no memory with b.
func ParseStatement(b []byte) (core.Statement, error) {
	var s core.Statement
	if len(b) < statementFixed || string(b[:len(statementPrefix)]) != statementPrefix {
		return s, errors.Join(fmt.Errorf("%w: no statement in %d bytes", ErrMalformed, len(b)),
			checkNewer(b, statementPrefix))
	}
	n := int(b[len(statementPrefix)])
	signature := len(b) - statementFixed - n
	if n == 0 || n > maxIDBytes || signature != 0 && signature != ed25519.SignatureSize {
		return s, fmt.Errorf("%w: statement of %d bytes with an id of %d", ErrMalformed, len(b), n)
	}
	b = b[len(statementPrefix)+1:]
	s.ID = core.NodeID(b[:n])
	b = b[n:]
	b = b[copy(s.Inc[:], b):]
	u64 := func() uint64 {
		v := binary.BigEndian.Uint64(b)
		b = b[8:]
		return v
	}
	s.Boot = u64()
	s.Session = u64()
	s.Term = core.Term(u64())
	s.Cfg = core.ConfigVersion{CTerm: core.Term(u64()), Ver: u64()}
	s.Pos = core.Position{Synced: core.Term(u64()), Height: u64()}
	if s.Boot == 0 || s.Inc == (core.Inc{}) {
		return core.Statement{}, fmt.Errorf("%w: statement without a boot number or an incarnation", ErrMalformed)
	}
	if signature > 0 {
		s.Sig = append([]byte(nil), b...)
	}
	return s, nil
}

// VerifyStatement reports whether the owner of a key has signed s.
func VerifyStatement(key ed25519.PublicKey, s core.Statement) bool {
	return len(key) == ed25519.PublicKeySize && len(s.ID) > 0 && len(s.ID) <= maxIDBytes &&
		ed25519.Verify(key, encodeHighWaterMark(s.HighWaterMark), s.Sig)
}

// signer returns the function that signs this node's statements, or nil without a key.
func signer(key ed25519.PrivateKey) func(core.HighWaterMark) []byte {
	if key == nil {
		return nil
	}
	return func(s core.HighWaterMark) []byte { return ed25519.Sign(key, encodeHighWaterMark(s)) }
}

// publicKeyOf returns the key that verifies the statements and exit notices of a node, or nil. For this node it is
// derived from the private key, because only that proves a claim about this node's directory.
func (n *Node) publicKeyOf(id core.NodeID) ed25519.PublicKey {
	switch {
	case id == n.cfg.ID && n.opt.NodeKey != nil:
		return n.opt.NodeKey.Public().(ed25519.PublicKey)
	case id == n.cfg.ID || n.opt.PeerKey == nil:
		return nil
	}
	return n.opt.PeerKey(id)
}

// verifiedStatement returns the statement that the core may use: nil if the signature is wrong or missing, and one
// without a signature if there is no key to verify it.
func (n *Node) verifiedStatement(s *core.Statement) *core.Statement {
	key := n.publicKeyOf(s.ID)
	switch {
	case key == nil:
		return &core.Statement{HighWaterMark: s.HighWaterMark}
	case VerifyStatement(key, *s):
		return s
	}
	n.counters.unproven.Add(1)
	return nil
}

// HighWaterMark returns what this run may have shown to others. If a later run begins with less, its directory is a
// stale copy (see core.HighWaterMark.Lacks). An application can keep the result outside of the directory and detect
// such a copy itself. HighWaterMark is safe for concurrent use, also after Close.
func (n *Node) HighWaterMark() core.HighWaterMark { return *n.shown.Load() }

// publishHighWaterMark updates the result of HighWaterMark. It is called in the owner loop, or before that starts.
func (n *Node) publishHighWaterMark() {
	if s := n.core.HighWaterMark(); s != *n.shown.Load() {
		n.shown.Store(&s)
	}
}
