package driver

import (
	"bytes"
	"crypto/ed25519"
	"fmt"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/boundedmsgpack"
)

// errMalformed is returned when the input is not exactly what this version's encoder would produce.
var errMalformed = boundedmsgpack.ErrMalformed

// configFields is the number of fields in an encoded configuration.
const configFields = 5

// typicalMessageBytes is the initial capacity of an encoder, which is enough for a heartbeat.
const typicalMessageBytes = 256

// encoder writes a fixed sequence of msgpack values.
type encoder struct {
	buf bytes.Buffer
	enc *msgpack.Encoder
}

func newEncoder(version byte, n int) *encoder {
	f := &encoder{}
	f.buf.Grow(typicalMessageBytes)
	f.buf.WriteByte(version)
	f.enc = msgpack.NewEncoder(&f.buf)
	f.array(n)
	return f
}

func (f *encoder) must(err error)   { invariant(err == nil, "encode to memory: %v", err) }
func (f *encoder) array(n int)      { f.must(f.enc.EncodeArrayLen(n)) }
func (f *encoder) uint(v uint64)    { f.must(f.enc.EncodeUint(v)) }
func (f *encoder) bool(v bool)      { f.must(f.enc.EncodeBool(v)) }
func (f *encoder) string(v string)  { f.must(f.enc.EncodeString(v)) }
func (f *encoder) id(v core.NodeID) { f.string(string(v)) }

// bytes writes v. An empty v is encoded as nil.
func (f *encoder) bytes(v []byte) {
	if len(v) == 0 {
		v = nil
	}
	f.must(f.enc.EncodeBytes(v))
}

func (f *encoder) cfg(c *core.Configuration) {
	if c == nil {
		f.must(f.enc.EncodeNil())
		return
	}
	f.array(configFields)
	f.uint(uint64(c.Version.CTerm))
	f.uint(c.Version.Ver)
	f.array(len(c.Members))
	for _, m := range c.Members {
		f.array(4)
		f.id(m.ID)
		f.bytes(m.Inc[:])
		f.string(m.Addr)
		f.bool(m.Voter)
	}
	f.array(len(c.Admissions))
	for _, p := range c.Admissions {
		f.array(3)
		f.id(p.ID)
		f.uint(uint64(p.State))
		f.bytes([]byte(p.Info))
	}
	f.bytes(c.Register)
}

func (f *encoder) statement(s *core.Statement) {
	if s == nil {
		f.bytes(nil)
	} else {
		f.bytes(EncodeStatement(*s))
	}
}

// decoder reads the msgpack values written by encoder.
type decoder struct{ *boundedmsgpack.Reader }

func newDecoder(b []byte, fields int) decoder {
	d := decoder{boundedmsgpack.New(b)}
	d.Fields(fields)
	return d
}

func (d decoder) string(limit int) string { return string(d.View(limit)) }
func (d decoder) id() core.NodeID         { return core.NodeID(d.string(maxIDBytes)) }
func (d decoder) term() core.Term         { return core.Term(d.Uint()) }

func (d decoder) cfg() *core.Configuration {
	n, ok := d.ArrayOrNil(configFields)
	if !ok {
		return nil
	}
	if n != configFields {
		d.Fail("configuration has an invalid number of fields (%d)", n)
	}
	c := &core.Configuration{Version: core.ConfigVersion{CTerm: d.term(), Ver: d.Uint()}}
	count := d.Array(maxMembers)
	if count > 0 {
		c.Members = make([]core.Member, 0, count)
	}
	for i := 0; i < count && d.Err() == nil; i++ {
		d.Fields(4)
		m := core.Member{ID: d.id()}
		d.Fixed(m.Inc[:])
		m.Addr = d.string(maxAddrBytes)
		m.Voter = d.Bool()
		if m.ID == "" || i > 0 && m.ID <= c.Members[i-1].ID {
			d.Fail("members are not sorted by id, or an id is empty")
		}
		c.Members = append(c.Members, m)
	}
	c.Admissions = d.admissions()
	c.Register = d.Bytes(core.MaxRegisterBytes)
	return c
}

func (d decoder) statement() *core.Statement {
	b := d.Bytes(maxStatementBytes)
	if b == nil {
		return nil
	}
	st, err := ParseStatement(b)
	if err != nil {
		d.Fail("%v", err)
	}
	return &st
}

func (d decoder) admissions() []core.Admission {
	n := d.Array(core.MaxAdmissions)
	if n == 0 {
		return nil
	}
	out := make([]core.Admission, 0, n)
	for i := 0; i < n && d.Err() == nil; i++ {
		d.Fields(3)
		p := core.Admission{ID: d.id()}
		state := d.Uint()
		p.Info = d.string(core.MaxAdmissionInfoBytes)
		if p.ID == "" || i > 0 && p.ID <= out[i-1].ID {
			d.Fail("admissions are not sorted by id, or an id is empty")
		}
		if state < uint64(core.AdmissionInvited) || state > uint64(core.AdmissionRemoved) {
			d.Fail("invalid admission state %d", state)
		}
		p.State = core.AdmissionState(state)
		out = append(out, p)
	}
	return out
}

// validateStatement returns an error if the decoder would reject s.
func validateStatement(s *core.Statement) error {
	if s.ID == "" || len(s.ID) > maxIDBytes || s.Inc == (core.Inc{}) || s.Boot == 0 || len(s.Sig) != 0 &&
		len(s.Sig) != ed25519.SignatureSize {
		return fmt.Errorf("statement from %q has a missing or oversized field", s.ID)
	}
	return nil
}

// validateConfiguration returns an error if the decoder would reject c.
func validateConfiguration(c *core.Configuration) error {
	if len(c.Members) > maxMembers {
		return fmt.Errorf("configuration has %d members, the limit is %d", len(c.Members), maxMembers)
	}
	for _, m := range c.Members {
		if m.ID == "" || len(m.ID) > maxIDBytes || len(m.Addr) > maxAddrBytes {
			return fmt.Errorf("member %q: id or address is empty or too long", m.ID)
		}
	}
	if len(c.Admissions) > core.MaxAdmissions {
		return fmt.Errorf("configuration has %d admissions, the limit is %d", len(c.Admissions), core.MaxAdmissions)
	}
	if len(c.Register) > core.MaxRegisterBytes {
		return core.ErrRegisterTooLong
	}
	for _, p := range c.Admissions {
		if p.ID == "" || len(p.ID) > maxIDBytes || len(p.Info) > core.MaxAdmissionInfoBytes {
			return fmt.Errorf("admission of %q: the id is empty, or the id or info is too long", p.ID)
		}
	}
	return nil
}
