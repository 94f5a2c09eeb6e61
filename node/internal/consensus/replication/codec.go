package replication

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/boundedmsgpack"
)

// ErrMalformed is returned by [DecodeMessage] and [DecodeFetchResponse] for input that is not a valid encoding.
var ErrMalformed = boundedmsgpack.ErrMalformed

const (
	codecVersion   = 1
	prunedResponse = 2  // replaces the version in a fetch response that encodes a [PrunedError]
	messageLen     = 17 // number of fields in an encoded message
	maxIDBytes     = 64
	headBytes      = 384 // maximum size of an encoded message, excluding its block and signatures
)

// EncodeMessage encodes a message as a msgpack array with a fixed number of fields. A proposed block is embedded in the
// encoding of [block.Block.Encode].
func EncodeMessage(m *Message) ([]byte, error) {
	size := 0
	if m.Block != nil {
		size = m.Block.Size()
	}
	buf := bytes.NewBuffer(make([]byte, 0, headBytes+size+len(m.Signatures)*block.SignatureBytes))
	e := msgpack.NewEncoder(buf)
	e.UseCompactInts(true)
	err := errors.Join(
		e.EncodeArrayLen(messageLen), e.EncodeUint(codecVersion), e.EncodeUint(uint64(m.Type)),
		e.EncodeBytes(m.ClusterID[:]), e.EncodeBytes([]byte(m.From)), e.EncodeBytes([]byte(m.To)),
		e.EncodeBytes(m.Inc[:]),
		e.EncodeUint(m.Boot), e.EncodeUint(m.Session), e.EncodeUint(uint64(m.Term)),
		encodeRef(e, m.Ref), e.EncodeUint(uint64(m.CTerm)), e.EncodeBool(m.Resend), e.EncodeBool(m.NoCode),
		encodeRef(e, m.Commit), e.EncodeBytes(JoinSignatures(m.Signatures)),
	)
	if m.Block == nil {
		err = errors.Join(err, e.EncodeNil())
	} else {
		err = errors.Join(err, e.EncodeBytesLen(size))
	}
	if err != nil {
		return nil, fmt.Errorf("encode %v: %w", m.Type, err)
	}
	if m.Block != nil {
		return m.Block.Append(buf.Bytes()), nil
	}
	return buf.Bytes(), nil
}

func encodeRef(e *msgpack.Encoder, r Ref) error { return e.EncodeBytes(appendRef(nil, r)) }

// JoinSignatures concatenates a list of signatures into one byte slice.
func JoinSignatures(list []block.Signature) []byte {
	b := make([]byte, 0, len(list)*block.SignatureBytes)
	for i := range list {
		b = append(b, list[i][:]...)
	}
	return b
}

// ReadSignatures reads a byte string that was produced by [JoinSignatures], and splits it into signatures. It accepts
// at most [MaxSignatures].
func ReadSignatures(d *boundedmsgpack.Reader) (list []block.Signature) {
	b := d.View(MaxSignatures * block.SignatureBytes)
	if len(b)%block.SignatureBytes != 0 {
		d.Fail("signature list has an invalid length of %d bytes", len(b))
		return nil
	}
	for one := range slices.Chunk(b, block.SignatureBytes) {
		list = append(list, block.Signature(one))
	}
	return list
}

// decoder extends the msgpack reader with methods for block references and blocks.
type decoder struct{ *boundedmsgpack.Reader }

func newDecoder(b []byte) decoder { return decoder{boundedmsgpack.New(b)} }

func (d decoder) ref() Ref {
	var b [40]byte
	d.Fixed(b[:])
	return decodeRef(b[:])
}

func (d decoder) block() *block.Block {
	b := d.View(d.Len()) // no copy is needed here, because [block.Decode] copies its input
	if len(b) == 0 {
		return nil
	}
	blk, err := block.Decode(b)
	if err != nil {
		d.Fail("block: %v", err)
	}
	return blk
}

// DecodeMessage decodes the output of [EncodeMessage]. The message shares no memory with b. The caller must check that
// the sender named in the message is the authenticated peer. [Deliver] performs the protocol's checks.
func DecodeMessage(b []byte) (Message, error) {
	d := newDecoder(b)
	d.Fields(messageLen)
	if v := d.Uint(); d.Err() == nil && v != codecVersion {
		d.Fail("version %d", v)
	}
	var m Message
	m.Type = MessageType(min(d.Uint(), 255))
	if d.Err() == nil && (m.Type == 0 || m.Type >= msgEnd) {
		d.Fail("type %d", m.Type)
	}
	d.Fixed(m.ClusterID[:])
	m.From = core.NodeID(d.Bytes(maxIDBytes))
	m.To = core.NodeID(d.Bytes(maxIDBytes))
	d.Fixed(m.Inc[:])
	m.Boot = d.Uint()
	m.Session = d.Uint()
	m.Term = core.Term(d.Uint())
	m.Ref = d.ref()
	m.CTerm = core.Term(d.Uint())
	m.Resend = d.Bool()
	m.NoCode = d.Bool()
	m.Commit = d.ref()
	m.Signatures = ReadSignatures(d.Reader)
	// The signatures belong to consecutive blocks that end at [Message.Ref]. Block 0 is not signed, so a message for
	// height n carries at most n signatures.
	if n := block.Height(len(m.Signatures)); n > m.Ref.Height {
		d.Fail("%v message for block %v has an invalid number of signatures (%d)", m.Type, m.Ref, n)
	}
	m.Block = d.block()
	if d.Err() == nil && (m.Block != nil) != (m.Type == MsgProp) {
		d.Fail("%v message has an unexpected or missing block (present: %v)", m.Type, m.Block != nil)
	}
	if d.Err() == nil && m.Block != nil && (m.Ref != Ref{m.Block.Header.Height, m.Block.Hash()}) {
		d.Fail("block does not match the reference %v", m.Ref)
	}
	return m, d.End()
}

// EncodeFetchResponse encodes the response to a [Fetch].
func EncodeFetchResponse(blocks []CertifiedBlock) ([]byte, error) {
	var buf bytes.Buffer
	e := msgpack.NewEncoder(&buf)
	err := errors.Join(e.EncodeArrayLen(2), e.EncodeUint(codecVersion), e.EncodeArrayLen(3*len(blocks)))
	for _, b := range blocks {
		err = errors.Join(err, e.EncodeUint(uint64(b.CTerm)), e.EncodeBytes(b.Signature[:]),
			e.EncodeBytes(b.Block.Encode()))
	}
	if err != nil {
		return nil, fmt.Errorf("encode blocks: %w", err)
	}
	return buf.Bytes(), nil
}

// EncodePrunedResponse encodes the response to a [Fetch] for blocks that this node has pruned.
func EncodePrunedResponse(p *PrunedError) ([]byte, error) {
	var buf bytes.Buffer
	e := msgpack.NewEncoder(&buf)
	e.UseCompactInts(true)
	if err := errors.Join(e.EncodeArrayLen(2), e.EncodeUint(prunedResponse), e.EncodeUint(uint64(p.Base))); err != nil {
		return nil, fmt.Errorf("encode response: %w", err)
	}
	return buf.Bytes(), nil
}

// DecodeFetchResponse decodes the response to a [Fetch]. If the response was produced by [EncodePrunedResponse], it
// returns a [PrunedError].
func DecodeFetchResponse(b []byte) ([]CertifiedBlock, error) {
	d := newDecoder(b)
	d.Fields(2)
	switch v := d.Uint(); {
	case d.Err() == nil && v == prunedResponse:
		p := &PrunedError{Base: block.Height(d.Uint())}
		if err := d.End(); err != nil {
			return nil, err
		}
		return nil, p
	case d.Err() == nil && v != codecVersion:
		d.Fail("version %d", v)
	}
	n := d.Array(len(b))
	if n%3 != 0 {
		d.Fail("list has an invalid length of %d", n)
	}
	var out []CertifiedBlock
	for i := 0; i < n/3 && d.Err() == nil; i++ {
		c := CertifiedBlock{CTerm: core.Term(d.Uint())}
		d.Fixed(c.Signature[:])
		c.Block = d.block()
		if c.Block == nil {
			d.Fail("block is missing")
			break
		}
		out = append(out, c)
	}
	if err := d.End(); err != nil {
		return nil, err
	}
	return out, nil
}

// FillHeader sets the header of an outgoing message to h, which the election core provides for its current term. It
// returns false if the term has changed since the message was created, and the driver must then drop the message (R1).
//
// An outdated Ack, for example, must not be sent with the new term, because it would count for a leader whose chain
// this node has not adopted. It is not sent with the old term either, because a node stops acknowledging blocks in a
// term as soon as it enters a higher term (I3).
func (c *Chain) FillHeader(h core.Header, m *Message) bool {
	if m.Term != h.Term {
		return false
	}
	h.Term = m.Term
	m.Header = h
	return true
}

// Deliver passes a message from another node to the chain, after the election core has checked its sender and term.
// Both happen in the same step, so the term cannot change between the check and the message's effect (R1).
func Deliver(now core.Instant, el *core.Core, ch *Chain, m Message) {
	if m.Type == MsgCommitted {
		// A commit remains true regardless of the sender's term and membership, so skip those checks. The message only
		// has to come from this cluster (R11).
		if own := el.Header(m.From).ClusterID; own == (core.ClusterID{}) || m.ClusterID != own {
			return
		}
		ch.Committed(now, m)
	} else if admit(now, el, m) {
		ch.Step(now, m)
	}
	el.Process(now)
}

// admit reports whether the election core accepts a message. The sender must be a member, and the message must not be
// from an older term. If it is from a newer term, this node first becomes a follower in that term (R2, R3).
func admit(now core.Instant, el *core.Core, m Message) bool {
	if !el.Admit(now, m.Header, m.FromLeader()) {
		return false
	}
	if m.Type != MsgAck {
		return true
	}
	// Let the election core remember the term and height that the sender has acknowledged. If the sender ever restarts
	// with less than that, it is running on a stale copy of its data directory, and its messages are ignored (R3).
	return el.Acknowledged(m.Header, core.Position{Synced: m.Term, Height: uint64(m.Ref.Height)})
}
