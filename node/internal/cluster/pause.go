package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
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

// ChangePause is the core.ChangeRegister of a node. A request is the next value. The count keeps a late copy of a
// request from undoing a later one.
func ChangePause(value, request []byte) ([]byte, error) {
	present, _ := decodePause(value)
	if next, _ := decodePause(request); next != present+1 {
		return value, nil
	}
	return request, nil
}

// Pause sets the end of the pause, in Unix milliseconds; 0 ends it. It returns when a majority has the change. An error
// for the operator is a *api.Error.
func Pause(ctx context.Context, election *driver.Node, until int64) error {
	value, err := election.UpdateRegister(ctx, nil)
	count, _ := decodePause(value)
	request := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, count+1), uint64(until))
	if err == nil {
		value, err = election.UpdateRegister(ctx, request)
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return unavailable("no majority has acknowledged the change; it may still come about")
	case err != nil:
		return fmt.Errorf("pause: %w", err)
	case !bytes.Equal(value, request):
		return api.Rejected("another operator has paused or resumed at the same moment: look at the status")
	}
	return nil
}
