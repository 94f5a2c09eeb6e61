package driver

import (
	"bytes"
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// The hard state is encoded like a message (see wire.go): a version byte followed by a canonical msgpack array. A
// directory that has been marked as a stale copy gets a different version byte, so that older binaries refuse to use
// it too.
const (
	stateVersion = 1
	staleVersion = 2
	stateFields  = 9
	// maxStateBytes is the maximum size of an encoded hard state.
	maxStateBytes = 92 << 10
)

// EncodeState returns the encoded form of a hard state.
func EncodeState(hs core.HardState) ([]byte, error) {
	if err := checkID(hs.ID); err != nil {
		return nil, err
	}
	if len(hs.Vote.ID) > maxIDBytes {
		return nil, fmt.Errorf("id in the vote has %d bytes, the limit is %d", len(hs.Vote.ID), maxIDBytes)
	}
	if err := validateConfiguration(&hs.Cfg); err != nil {
		return nil, err
	}
	if len(hs.Statements) > maxMembers {
		return nil, fmt.Errorf("hard state has %d statements, the limit is %d", len(hs.Statements), maxMembers)
	}
	for _, s := range hs.Statements {
		if err := validateStatement(&s); err != nil {
			return nil, err
		}
	}
	return appendState(&hs), nil
}

func appendState(hs *core.HardState) []byte {
	version := byte(stateVersion)
	if hs.Stale {
		version = staleVersion
	}
	f := newEncoder(version, stateFields)
	f.bytes(hs.ClusterID[:])
	f.id(hs.ID)
	f.bytes(hs.Inc[:])
	f.uint(hs.Boot)
	f.uint(uint64(hs.Term))
	f.array(2)
	f.uint(uint64(hs.Vote.Kind))
	f.id(hs.Vote.ID)
	f.cfg(&hs.Cfg)
	f.bytes(hs.Promise[:])
	f.array(len(hs.Statements))
	for _, s := range hs.Statements {
		f.statement(&s)
	}
	return f.buf.Bytes()
}

// DecodeState decodes the output of [EncodeState], and returns an error for any other input.
func DecodeState(b []byte) (core.HardState, error) {
	if len(b) == 0 || len(b) > maxStateBytes || b[0] != stateVersion && b[0] != staleVersion {
		return core.HardState{}, fmt.Errorf("%w: hard state has an invalid size (%d bytes) or is not version %d or %d",
			errMalformed, len(b), stateVersion, staleVersion)
	}
	d := newDecoder(b[1:], stateFields)
	hs := core.HardState{Stale: b[0] == staleVersion}
	d.Fixed(hs.ClusterID[:])
	hs.ID = d.id()
	d.Fixed(hs.Inc[:])
	hs.Boot = d.Uint()
	hs.Term = d.term()
	d.Fields(2)
	kind := d.Uint()
	hs.Vote.ID = d.id()
	switch {
	case kind < uint64(core.VoteNone) || kind > uint64(core.VoteClosed):
		d.Fail("invalid vote kind %d", kind)
	case (core.VoteKind(kind) == core.VoteFor) != (hs.Vote.ID != ""):
		d.Fail("vote kind %d is inconsistent with id %q", kind, hs.Vote.ID)
	}
	hs.Vote.Kind = core.VoteKind(kind)
	if cfg := d.cfg(); cfg != nil {
		hs.Cfg = *cfg
	}
	d.Fixed(hs.Promise[:])
	for i := range d.Array(maxMembers) {
		st := d.statement()
		if d.Err() != nil || st == nil || i > 0 && st.ID <= hs.Statements[i-1].ID {
			d.Fail("statements are not sorted by id, or one is empty")
			break
		}
		hs.Statements = append(hs.Statements, *st)
	}
	if err := d.End(); err != nil {
		return core.HardState{}, err
	}
	if hs.Inc == (core.Inc{}) || hs.Boot == 0 || checkID(hs.ID) != nil {
		return core.HardState{}, fmt.Errorf("%w: hard state lacks a valid incarnation, boot number or id", errMalformed)
	}
	if !bytes.Equal(appendState(&hs), b) {
		return core.HardState{}, fmt.Errorf("%w: hard state is not canonically encoded", errMalformed)
	}
	return hs, nil
}
