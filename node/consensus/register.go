package consensus

import (
	"encoding/binary"
	"strings"

	"github.com/baton-ha/baton/raftify/core"
)

// Register has the decisions of operators that the register of the election holds (PROTOCOL R27). So they are on a
// majority of disks, and each later leader has them.
//
// The value has two numbers of 8 bytes, big-endian: the count of the changes, and PausedUntil. If messages are
// disabled, Version and their types follow, with a zero byte between two. It is empty before the first change.
type Register struct {
	// PausedUntil is the end of the newest pause of the automatic changes of the members (PROTOCOL R16), in Unix
	// milliseconds. It may have passed.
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

// Request returns the request that makes r the value after the one that it was decoded from.
func (r Register) Request() []byte {
	value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, r.count+1), uint64(r.PausedUntil))
	if len(r.Disabled) == 0 {
		return value
	}
	return append(value, r.Version+"\x00"+strings.Join(r.Disabled, "\x00")...)
}

// PausedUntil returns [Register.PausedUntil] of a configuration.
func PausedUntil(cfg core.Configuration) int64 {
	return DecodeRegister(cfg.Register[:min(len(cfg.Register), registerHeadBytes)]).PausedUntil
}

// changeRegister is the core.ChangeRegister of a node. A request is the next value. The count keeps a late copy of a
// request from undoing a later one.
func changeRegister(value, request []byte) ([]byte, error) {
	if DecodeRegister(request).count != DecodeRegister(value).count+1 {
		return value, nil
	}
	return request, nil
}
