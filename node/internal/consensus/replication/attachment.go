package replication

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// This file encodes attachments: the data that the chain adds to votes and heartbeats. The election core carries
// attachments as opaque bytes, so it does not need to know about blocks.

var errMalformedAttachment = errors.New("invalid attachment length or version")

const (
	attachmentVersion = 1
	positionLen       = 1 + 8 + 8 + 32 + 1
	heartbeatLen      = 1 + 40 + 40 + 8
)

// heartbeat is the data that the leader's chain attaches to each heartbeat:
//   - takeover is the last block that the leader inherited from earlier terms.
//   - commit is the latest block that it has committed in its own term, or zero.
//   - tip is the height of its highest block.
type heartbeat struct {
	takeover, commit Ref
	tip              block.Height
}

func appendRef(b []byte, r Ref) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(r.Height))
	return append(b, r.Hash[:]...)
}

func decodeRef(b []byte) (r Ref) {
	r.Height = block.Height(binary.BigEndian.Uint64(b))
	copy(r.Hash[:], b[8:])
	return r
}

// encodePosition encodes a voter's chain [Position], to be sent with its vote. lost means that the voter's disk has
// lost some of the blocks up to r, so the election winner must fetch them from another node.
func encodePosition(r Position, lost bool) []byte {
	b := appendRef(binary.BigEndian.AppendUint64([]byte{attachmentVersion}, uint64(r.SyncedTerm)), r.Tip)
	if lost {
		return append(b, 1)
	}
	return append(b, 0)
}

func decodePosition(b []byte) (r Position, lost bool, err error) {
	if len(b) != positionLen || b[0] != attachmentVersion || b[positionLen-1] > 1 {
		return Position{}, false, fmt.Errorf("decode chain position of %d bytes: %w", len(b), errMalformedAttachment)
	}
	return Position{core.Term(binary.BigEndian.Uint64(b[1:])), decodeRef(b[9:])}, b[positionLen-1] == 1, nil
}

func encodeHeartbeat(h heartbeat) []byte {
	b := appendRef(appendRef([]byte{attachmentVersion}, h.takeover), h.commit)
	return binary.BigEndian.AppendUint64(b, uint64(h.tip))
}

func decodeHeartbeat(b []byte) (heartbeat, error) {
	if len(b) != heartbeatLen || b[0] != attachmentVersion {
		return heartbeat{}, fmt.Errorf("decode heartbeat attachment of %d bytes: %w", len(b), errMalformedAttachment)
	}
	return heartbeat{
		takeover: decodeRef(b[1:]), commit: decodeRef(b[41:]),
		tip: block.Height(binary.BigEndian.Uint64(b[81:])),
	}, nil
}

// EncodePosition encodes a voter's chain [Position], to be sent with its vote.
func EncodePosition(r Position) []byte { return encodePosition(r, false) }

// DecodePosition decodes the chain [Position] that a voter has sent with its vote.
func DecodePosition(b []byte) (Position, error) {
	r, _, err := decodePosition(b)
	return r, err
}
