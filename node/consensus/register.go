package consensus

import (
	"encoding/binary"
	"strings"

	"github.com/baton-ha/baton/raftify/core"
)

// Register holds the decisions of operators that must outlast a change of the leader. It is the value of raftify's
// register, which is part of the configuration. So it is stored on a majority of the disks, and each later leader has
// it (R27).
//
// The encoded value begins with two big-endian numbers of 8 bytes: the count of the changes, and PausedUntil. If
// messages are disabled, Version and their types follow, separated by zero bytes. The value is empty before the first
// change.
type Register struct {
	// PausedUntil is the time, in Unix milliseconds, until which the leader admits, promotes and demotes no member
	// automatically. Operators set it for maintenance (R16). It may have passed.
	PausedUntil int64
	// Disabled has the types of the messages that no leader executes while the chain runs Version.
	Version  string
	Disabled []string

	count uint64
}

const registerHeadBytes = 16

// DecodeRegister decodes a value of the register.
func DecodeRegister(value []byte) (r Register) {
	if len(value) < registerHeadBytes {
		return r
	}
	r.count = binary.BigEndian.Uint64(value)
	r.PausedUntil = int64(binary.BigEndian.Uint64(value[8:]))
	if version, types, found := strings.Cut(string(value[registerHeadBytes:]), "\x00"); found {
		r.Version = version
		r.Disabled = strings.Split(types, "\x00")
	}
	return r
}

// DisabledIn returns the types of the messages that are disabled in a version.
func (r Register) DisabledIn(version string) []string {
	if version != r.Version {
		return nil
	}
	return r.Disabled
}

// Request returns the request that stores r. The request has an effect only if the register has not changed since r was
// decoded.
func (r Register) Request() []byte {
	value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, r.count+1), uint64(r.PausedUntil))
	if len(r.Disabled) == 0 {
		return value
	}
	return append(value, r.Version+"\x00"+strings.Join(r.Disabled, "\x00")...)
}

// PausedUntil returns [Register.PausedUntil] of a configuration. It decodes only the head of the value, because the
// owner loop calls it in each step.
func PausedUntil(cfg core.Configuration) int64 {
	return DecodeRegister(cfg.Register[:min(len(cfg.Register), registerHeadBytes)]).PausedUntil
}

// changeRegister is the core.ChangeRegister of a node: a compare-and-swap on the count. A request is the next value. It
// may be applied again when its answer was lost, and the count keeps such a late copy from undoing a later change.
func changeRegister(value, request []byte) ([]byte, error) {
	if DecodeRegister(request).count != DecodeRegister(value).count+1 {
		return value, nil
	}
	return request, nil
}
