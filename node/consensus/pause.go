package consensus

import (
	"encoding/binary"

	"github.com/baton-ha/baton/raftify/core"
)

// The register of the election holds the pause of the automatic changes of the members (PROTOCOL R16, R27). So a pause
// is on a majority of disks, and each later leader has it. The value is two numbers of 8 bytes, big-endian: the count
// of the changes, and the end of the pause in Unix milliseconds. It is empty before the first pause.
const pauseBytes = 16

func decodePause(value []byte) (count uint64, until int64) {
	if len(value) != pauseBytes {
		return 0, 0
	}
	return binary.BigEndian.Uint64(value), int64(binary.BigEndian.Uint64(value[8:]))
}

// PausedUntil returns the end of the newest pause in Unix milliseconds, which may have passed, or 0.
func PausedUntil(cfg core.Configuration) int64 {
	_, until := decodePause(cfg.Register)
	return until
}

// changePause is the core.ChangeRegister of a node. A request is the next value. The count keeps a late copy of a
// request from undoing a later one.
func changePause(value, request []byte) ([]byte, error) {
	present, _ := decodePause(value)
	if next, _ := decodePause(request); next != present+1 {
		return value, nil
	}
	return request, nil
}

// NextPause returns the request that follows a value of the register, for a pause until a time in Unix milliseconds.
func NextPause(value []byte, until int64) []byte {
	count, _ := decodePause(value)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, count+1), uint64(until))
}
