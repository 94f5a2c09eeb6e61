package driver

import (
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// A statement is a node's signed high-water mark: the most recent state that it has revealed to other nodes. It can
// later prove that an older copy of the node's directory is stale (R3 in PROTOCOL.md). The layout is:
//
//	15 bytes  "baton/shown/v1\n"; nothing else that a node key signs starts with this prefix
//	1 + n     length of the id, followed by the id
//	16        incarnation
//	7 x 8     boot number, session, term, configuration version (cterm, ver), position (synced term, height),
//	          big-endian
//	64        Ed25519 signature over all preceding bytes, made with the node's own key; omitted if it has no key
const (
	statementPrefix     = "baton/shown/v1\n"
	statementFixedBytes = len(statementPrefix) + 1 + len(core.Inc{}) + 7*8
	// maxStatementBytes is the maximum size of a signed statement.
	maxStatementBytes = statementFixedBytes + maxIDBytes + ed25519.SignatureSize
)

// encodeHighWaterMark returns the bytes to sign, which are the encoded statement without its signature.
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

// EncodeStatement returns the encoded form of a statement. It panics if the id is longer than [Config] allows.
func EncodeStatement(s core.Statement) []byte {
	return append(encodeHighWaterMark(s.HighWaterMark), s.Sig...)
}

// ParseStatement decodes the output of [EncodeStatement], and returns an error for any other input. It does not
// verify the signature; use [VerifyStatement] for that. The result does not alias b.
func ParseStatement(b []byte) (core.Statement, error) {
	var s core.Statement
	if len(b) < statementFixedBytes || string(b[:len(statementPrefix)]) != statementPrefix {
		return s, errors.Join(fmt.Errorf("%w: input of %d bytes is not a statement", errMalformed, len(b)),
			checkFormatVersion(b, statementPrefix))
	}
	n := int(b[len(statementPrefix)])
	signature := len(b) - statementFixedBytes - n
	if n == 0 || n > maxIDBytes || signature != 0 && signature != ed25519.SignatureSize {
		return s, fmt.Errorf("%w: statement of %d bytes has an invalid id length of %d", errMalformed, len(b), n)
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
		return core.Statement{}, fmt.Errorf("%w: statement lacks a boot number or an incarnation", errMalformed)
	}
	if signature > 0 {
		s.Sig = append([]byte(nil), b...)
	}
	return s, nil
}

// VerifyStatement reports whether s carries a valid signature by key.
func VerifyStatement(key ed25519.PublicKey, s core.Statement) bool {
	return len(key) == ed25519.PublicKeySize && len(s.ID) > 0 && len(s.ID) <= maxIDBytes &&
		ed25519.Verify(key, encodeHighWaterMark(s.HighWaterMark), s.Sig)
}

// newStatementSigner returns a function that signs this node's statements with key, or nil if key is nil.
func newStatementSigner(key ed25519.PrivateKey) func(core.HighWaterMark) []byte {
	if key == nil {
		return nil
	}
	return func(s core.HighWaterMark) []byte { return ed25519.Sign(key, encodeHighWaterMark(s)) }
}

// publicKeyOf returns the public key that verifies the statements and exit notices of node id, or nil if it is
// unknown. For this node, we derive it from our private key rather than trusting [Options.PeerKey], because only our
// own signature can prove that our directory is stale.
func (n *Node) publicKeyOf(id core.NodeID) ed25519.PublicKey {
	switch {
	case id == n.cfg.ID && n.opt.NodeKey != nil:
		return n.opt.NodeKey.Public().(ed25519.PublicKey)
	case id == n.cfg.ID || n.opt.PeerKey == nil:
		return nil
	}
	return n.opt.PeerKey(id)
}

// verifiedStatement checks the signature of s and returns the statement to pass to the core. It returns nil if the
// signature is invalid or missing. If there is no key to verify it with, it returns the statement with the signature
// stripped.
func (n *Node) verifiedStatement(s *core.Statement) *core.Statement {
	key := n.publicKeyOf(s.ID)
	switch {
	case key == nil:
		return &core.Statement{HighWaterMark: s.HighWaterMark}
	case VerifyStatement(key, *s):
		return s
	}
	n.counters.badSignature.Add(1)
	return nil
}

// HighWaterMark returns the most recent state that this process may have revealed to other nodes. If the node later
// starts with older state, its directory is a stale copy (see [core.HighWaterMark.StaleReason]). An application can
// store the result outside the directory to detect such a copy itself. HighWaterMark is safe for concurrent use, even
// after [Node.Close].
func (n *Node) HighWaterMark() core.HighWaterMark { return *n.highWaterMark.Load() }

// publishHighWaterMark updates the value that [Node.HighWaterMark] returns. It must be called from the owner loop, or
// before the loop starts.
func (n *Node) publishHighWaterMark() {
	if s := n.core.HighWaterMark(); s != *n.highWaterMark.Load() {
		n.highWaterMark.Store(new(s)) // a copy, so that only a change allocates
	}
}
