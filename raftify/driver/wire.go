package driver

import (
	"bytes"
	"crypto/ed25519"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// An encoded message is a version byte followed by a msgpack array with a fixed number of fields. The encoding is
// canonical: the decoder accepts only the exact bytes that the encoder would write for the decoded message. This rules
// out unknown fields, trailing bytes and alternative encodings of a number.
const (
	wireVersion        = 1
	wireFields         = 21
	maxAttachmentBytes = 4 << 10
	// maxMessageBytes is an upper bound on the size of a valid message, which can contain 64 members of 64+16+256
	// bytes, 64 admissions of 64+512 bytes, 64 ids and an attachment.
	maxMessageBytes = 80 << 10
)

// EncodeMessage returns the encoded form of m. It returns an error if [DecodeMessage] would reject the result.
func EncodeMessage(m *core.Message) ([]byte, error) {
	if len(m.Attachment) > maxAttachmentBytes {
		return nil, fmt.Errorf("attachment has %d bytes, the limit is %d", len(m.Attachment), maxAttachmentBytes)
	}
	if len(m.From) > maxIDBytes || len(m.To) > maxIDBytes || len(m.Addr) > maxAddrBytes ||
		len(m.Reachable) > maxMembers {
		return nil, fmt.Errorf("message %v from %q to %q: a field is too long", m.Type, m.From, m.To)
	}
	for _, id := range m.Reachable {
		if len(id) > maxIDBytes {
			return nil, fmt.Errorf("id of a reachable node has %d bytes, the limit is %d", len(id), maxIDBytes)
		}
	}
	if m.ExitNotice != nil && (len(m.ExitNotice.ID) > maxIDBytes || len(m.ExitNotice.Sig) != ed25519.SignatureSize) {
		return nil, fmt.Errorf("message %v to %q: the exit notice is not signed", m.Type, m.To)
	}
	if m.Statement != nil {
		if err := validateStatement(m.Statement); err != nil {
			return nil, fmt.Errorf("message %v to %q: %w", m.Type, m.To, err)
		}
	}
	if m.Cfg != nil {
		if err := validateConfiguration(m.Cfg); err != nil {
			return nil, err
		}
	}
	return appendMessage(m), nil
}

func appendMessage(m *core.Message) []byte {
	f := newEncoder(wireVersion, wireFields)
	f.uint(uint64(m.Type))
	f.bytes(m.ClusterID[:])
	f.id(m.From)
	f.id(m.To)
	f.bytes(m.Inc[:])
	f.uint(m.Boot)
	f.uint(m.Session)
	f.uint(uint64(m.Term))
	f.uint(uint64(m.NextTerm))
	f.bool(m.OK)
	f.uint(uint64(m.TransferOf))
	f.uint(m.Seq)
	f.cfg(m.Cfg)
	f.array(2)
	f.uint(uint64(m.CfgVersion.CTerm))
	f.uint(m.CfgVersion.Ver)
	f.array(len(m.Reachable))
	for _, id := range m.Reachable {
		f.id(id)
	}
	f.uint(uint64(m.Fitness))
	f.string(m.Addr)
	f.bytes(m.Promise[:])
	f.bytes(m.Attachment)
	if m.ExitNotice == nil {
		f.bytes(nil)
	} else {
		f.bytes(append(encodeExitNotice(*m.ExitNotice), m.ExitNotice.Sig...))
	}
	f.statement(m.Statement)
	return f.buf.Bytes()
}

// DecodeMessage decodes the output of [EncodeMessage], and returns an error for any other input. The result does not
// alias b. DecodeMessage checks only the format; the core decides whether to accept the message.
func DecodeMessage(b []byte) (core.Message, error) {
	if len(b) == 0 || len(b) > maxMessageBytes || b[0] != wireVersion {
		return core.Message{}, fmt.Errorf("%w: message has an invalid size (%d bytes) or is not version %d",
			errMalformed, len(b), wireVersion)
	}
	d := newDecoder(b[1:], wireFields)
	var m core.Message
	t := d.Uint()
	if t == 0 || t > 255 {
		d.Fail("invalid message type %d", t)
	}
	m.Type = core.MessageType(t)
	d.Fixed(m.ClusterID[:])
	m.From, m.To = d.id(), d.id()
	d.Fixed(m.Inc[:])
	m.Boot, m.Session = d.Uint(), d.Uint()
	m.Term, m.NextTerm = d.term(), d.term()
	m.OK = d.Bool()
	m.TransferOf = d.term()
	m.Seq = d.Uint()
	m.Cfg = d.cfg()
	d.Fields(2)
	m.CfgVersion = core.ConfigVersion{CTerm: d.term(), Ver: d.Uint()}
	if n := d.Array(maxMembers); n > 0 {
		m.Reachable = make([]core.NodeID, 0, n)
		for range n {
			m.Reachable = append(m.Reachable, d.id())
		}
	}
	fitness := d.Uint()
	if fitness > uint64(core.Leaving) {
		d.Fail("invalid fitness %d", fitness)
	}
	m.Fitness = core.Fitness(fitness)
	m.Addr = d.string(maxAddrBytes)
	d.Fixed(m.Promise[:])
	m.Attachment = d.Bytes(maxAttachmentBytes)
	if b := d.Bytes(maxNoticeBytes); b != nil {
		notice, err := parseExitNotice(b)
		if err != nil {
			d.Fail("%v", err)
		}
		m.ExitNotice = &notice
	}
	m.Statement = d.statement()
	if err := d.End(); err != nil {
		return core.Message{}, err
	}
	if !bytes.Equal(appendMessage(&m), b) {
		return core.Message{}, fmt.Errorf("%w: message is not canonically encoded", errMalformed)
	}
	return m, nil
}
