package peerapi

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/raftify/core"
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

// Admission is the key and the addresses of a member that was added with `member add`. It is stored in the
// configuration of the election, as core.Admission.Info: so it is durable on a majority before the command returns, and
// each member receives it.
type Admission struct {
	Key        ed25519.PublicKey
	PeerAddr   string // host:port of the peer link
	GossipAddr string // host:port, may be empty
}

// MaxAddrBytes bounds each address of an Admission, so that its encoding fits into core.MaxAdmissionInfoBytes.
const MaxAddrBytes = 200

// Encode returns the text for core.Admission.Info.
func (a Admission) Encode() string {
	return string(encode([]byte(a.Key), []byte(a.PeerAddr), []byte(a.GossipAddr)))
}

// DecodeAdmission reads the output of Encode.
func DecodeAdmission(info string) (Admission, error) {
	d := newReader([]byte(info), 3)
	a := Admission{Key: make(ed25519.PublicKey, ed25519.PublicKeySize)}
	d.Fixed(a.Key)
	a.PeerAddr, a.GossipAddr = string(d.Bytes(MaxAddrBytes)), string(d.Bytes(MaxAddrBytes))
	return a, d.End()
}

const maxMemberRequest = 4 << 10

func decodeMemberRequest(b []byte) (req wire.MemberRequest, err error) {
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
	refusal, ok := errors.AsType[*wire.Error](err)
	if !ok {
		return nil, err
	}
	return encode(uint64(refusal.Status), []byte(refusal.Code), shorten(refusal.Message, MaxMessageBytes)), nil
}

// decodeResult returns a *wire.Error for a refusal.
func decodeResult(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	d := newReader(b, 3)
	e := &wire.Error{
		Status: int(min(d.Uint(), 999)), Code: wire.Code(d.Bytes(64)),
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

const (
	maxStatusText = 256
	// versionSeparator is in no name of a code version.
	versionSeparator = ","
	maxVersionsText  = 4096
	maxJSONNumber    = 1 << 53 // JSON carries integers exactly up to here

	flagSyncing = 1
	flagReady   = 2
)

// roles are the states of a node. Their position in this list, from 1, is their number in a status.
var roles = []core.Role{core.RoleFollower, core.RolePreCandidate, core.RoleCandidate, core.RoleLeader, core.RoleLearner}

func encodeStatus(s wire.NodeReport) []byte {
	state := slices.IndexFunc(roles, func(r core.Role) bool { return r.String() == string(s.State) }) + 1
	flags := uint64(0)
	if s.Syncing {
		flags |= flagSyncing
	}
	if s.Ready {
		flags |= flagReady
	}
	return encode(uint64(state), s.Term, shorten(s.Leader, maxStatusText), uint64(s.Height), uint64(s.Tip),
		uint64(max(s.LeaseMs, 0)), flags, shorten(s.Health, maxStatusText), uint64(max(s.UptimeMs, 0)),
		shorten(s.API, maxStatusText),
		shorten(strings.Join(s.CodeVersions, versionSeparator), maxVersionsText), uint64(max(s.ClockMs, 0)))
}

func decodeStatus(b []byte) (wire.NodeReport, error) {
	d := newReader(b, 12)
	var s wire.NodeReport
	state := d.Uint()
	s.Term, s.Leader = d.Uint(), string(d.Bytes(maxStatusText))
	s.Height, s.Tip = block.Height(d.Uint()), block.Height(d.Uint())
	lease, flags := d.Uint(), d.Uint()
	s.Health = string(d.Bytes(maxStatusText))
	uptime := d.Uint()
	s.API = string(d.Bytes(maxStatusText))
	if text := string(d.Bytes(maxVersionsText)); text != "" {
		s.CodeVersions = strings.Split(text, versionSeparator)
	}
	clock := d.Uint()
	if err := d.End(); err != nil {
		return wire.NodeReport{}, err
	}
	if state < 1 || state > uint64(len(roles)) || flags > flagSyncing|flagReady || lease > maxJSONNumber ||
		uptime > maxJSONNumber || clock > maxJSONNumber {
		return wire.NodeReport{}, fmt.Errorf("%w: status of a peer", ErrMalformed)
	}
	s.State = wire.State(roles[state-1].String())
	s.LeaseMs, s.UptimeMs = int64(lease), int64(uptime)
	s.ClockMs = int64(clock)
	s.Syncing, s.Ready = flags&flagSyncing != 0, flags&flagReady != 0
	return s, nil
}
