package peerapi

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// ChainIdentity is what the genesis files of two nodes must have in common.
type ChainIdentity struct {
	ChainID string
	Genesis block.Hash // of the genesis block
}

const maxChainIDBytes = 1024

func encodeIdentity(c ChainIdentity) []byte { return encode([]byte(c.ChainID), c.Genesis[:]) }

func decodeIdentity(b []byte) (ChainIdentity, error) {
	d := newReader(b, 2)
	c := ChainIdentity{ChainID: string(d.Bytes(maxChainIDBytes))}
	d.Fixed(c.Genesis[:])
	return c, d.End()
}

// Admission is the key and the addresses of a node that may connect. It is stored in the configuration of the election,
// as core.Admission.Info: so it is durable on a majority before `member add` returns, and each member receives it.
type Admission struct {
	Key        ed25519.PublicKey
	PeerAddr   string // host:port of the peer link
	GossipAddr string // host:port, may be empty
	// Listed is set if the bootstrap has taken the addresses from a config file. Each node then prefers its own file.
	Listed bool
}

// MaxAddrBytes bounds each address of an Admission, so that its encoding fits into core.MaxAdmissionInfoBytes.
const MaxAddrBytes = 200

// Encode returns the text for core.Admission.Info.
func (a Admission) Encode() string {
	listed := uint64(0)
	if a.Listed {
		listed = 1
	}
	return string(encode([]byte(a.Key), []byte(a.PeerAddr), []byte(a.GossipAddr), listed))
}

// DecodeAdmission reads the output of Encode.
func DecodeAdmission(info string) (Admission, error) {
	d := newReader([]byte(info), 4)
	a := Admission{Key: make(ed25519.PublicKey, ed25519.PublicKeySize)}
	d.Fixed(a.Key)
	a.PeerAddr, a.GossipAddr = string(d.Bytes(MaxAddrBytes)), string(d.Bytes(MaxAddrBytes))
	listed := d.Uint()
	if a.Listed = listed == 1; listed > 1 {
		d.Fail("listed is %d", listed)
	}
	return a, d.End()
}

const maxMemberRequest = 4 << 10

func decodeMemberRequest(b []byte) (req api.MemberRequest, err error) {
	if len(b) > maxMemberRequest {
		return req, fmt.Errorf("%w: member request of %d bytes", ErrMalformed, len(b))
	}
	if err := strictjson.Decode(b, &req); err != nil {
		return req, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return req, nil
}

// The result of a command to the leader is empty, or a refusal for the operator. The text of a refusal alone would lose
// its status and its code.
func encodeResult(err error) ([]byte, error) {
	refusal, ok := errors.AsType[*api.Error](err)
	if !ok {
		return nil, err
	}
	return encode(uint64(refusal.Status), []byte(refusal.Code), shorten(refusal.Message, MaxMessageBytes)), nil
}

// decodeResult returns a *api.Error for a refusal.
func decodeResult(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	d := newReader(b, 3)
	e := &api.Error{
		Status: int(min(d.Uint(), 999)), Code: api.Code(d.Bytes(64)),
		Message: string(d.Bytes(MaxMessageBytes)),
	}
	if e.Status < 400 || e.Status > 599 {
		d.Fail("status %d", e.Status)
	}
	if err := d.End(); err != nil {
		return err
	}
	return e
}

// maxStatusBytes bounds the status of a peer.
const maxStatusBytes = 64 << 10

// A status is JSON. It is for operators, so unknown fields of a newer program are ignored.
func encodeStatus(s api.NodeReport) []byte {
	b, _ := json.Marshal(s)      // cannot fail for this type
	if len(b) > maxStatusBytes { // the clock in it must arrive
		s.Health = string(shorten(s.Health, MaxMessageBytes))
		s.Problems = nil
		b, _ = json.Marshal(s)
	}
	return b
}

func decodeStatus(b []byte) (s api.NodeReport, err error) {
	if len(b) > maxStatusBytes || json.Unmarshal(b, &s) != nil || s.State == "" || s.ClockMs < 0 ||
		s.ClockMs > maxJSONNumber {
		return api.NodeReport{}, fmt.Errorf("%w: status of a peer", ErrMalformed)
	}
	if len(s.CodeVersions) == 0 {
		s.CodeVersions = nil
	}
	if len(s.PendingRestart) == 0 {
		s.PendingRestart = nil
	}
	if len(s.Fingerprints) == 0 {
		s.Fingerprints = nil
	}
	if len(s.Problems) == 0 {
		s.Problems = nil
	}
	return s, nil
}

// maxJSONNumber is the largest integer that all readers of JSON carry exactly.
const maxJSONNumber = 1 << 53

func decodeInspection(b []byte) (json.RawMessage, error) {
	if !json.Valid(b) {
		return nil, fmt.Errorf("%w: an answer that is no JSON", ErrMalformed)
	}
	return b, nil
}
