package ledger

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

const (
	activateKeysType = "activate_keys"
	keyPendingKeys   = bridgePrefix + "/keys" // no name of a bridge begins with a slash
)

// EventAnnounced reports that two groups have agreed on new keys, which wait for the delay.
const EventAnnounced = "bridge.announced"

type announcedFields struct {
	Version uint64 `json:"version"`
	DueMs   int64  `json:"due_ms"`
}

// ActivateKeysMessage lets [PendingKeys] take effect when they are due. Any account may send it.
type ActivateKeysMessage struct{}

// MarshalJSON returns the message.
func (ActivateKeysMessage) MarshalJSON() ([]byte, error) {
	return []byte(`{"type":"` + activateKeysType + `"}`), nil
}

// PendingKeys are new keys that two groups have agreed on, and that wait for the delay (PROTOCOL B17). Before Due, two
// groups can take them back with a [RotateMessage] for the present keys.
type PendingKeys struct {
	// Keys has no signatures.
	Keys RotateMessage
	Due  time.Time
}

// PendingKeys returns nil if no keys wait.
func (s *State) PendingKeys() (*PendingKeys, error) { return pendingKeys(s.Map().Get) }

func pendingKeys(get func(key []byte) ([]byte, bool, error)) (*PendingKeys, error) {
	data, ok, err := get([]byte(keyPendingKeys))
	if err != nil {
		return nil, fmt.Errorf("read pending keys: %w", err)
	}
	if !ok {
		return nil, nil
	}
	r := stateReader{data: data}
	layout := r.take(1)[0]
	due := time.UnixMilli(int64(r.u64())).UTC()
	version := r.u64()
	m, ok := decodeKeys(r.data)
	if !ok || layout != bridgeLayout {
		return nil, fmt.Errorf("%w: pending keys", chain.ErrBadState)
	}
	m.Version = version
	return &PendingKeys{*m, due}, nil
}

// encodeKeys returns the present keys as a vote has them.
func (p *params) encodeKeys() []byte {
	m := RotateMessage{Processor: p.bridgeProcessor, Listeners: p.listeners, Approvers: p.approvers}
	return m.encodeKeys()
}

// checkPendingKeys rejects a vote after which the contracts could get other keys than the chain.
func (ex *execution) checkPendingKeys(keys []byte, takesBack bool) error {
	pending, err := pendingKeys(ex.Get)
	switch {
	case err != nil:
		return ex.Fail(err)
	case pending == nil:
		return nil
	case bytes.Equal(keys, pending.Keys.encodeKeys()):
		return errors.New("these keys have enough votes, and wait for the delay")
	case ex.TimeMs() >= pending.Due.UnixMilli():
		return errors.New("new keys are due, and the contracts may have them already")
	case !takesBack:
		return errors.New("new keys wait already: take them back first")
	}
	return nil
}

func (ex *execution) announceKeys(m *RotateMessage, delay uint32) error {
	due := ex.TimeMs() + 1000*int64(delay)
	ex.Emit(EventAnnounced, announcedFields{m.Version, due})
	buf := binary.BigEndian.AppendUint64([]byte{bridgeLayout}, uint64(due))
	buf = binary.BigEndian.AppendUint64(buf, m.Version)
	return ex.Set([]byte(keyPendingKeys), append(buf, m.encodeKeys()...))
}

// Execute lets the pending keys take effect.
func (*ActivateKeysMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	now, err := ex.params()
	if err != nil {
		return err
	}
	pending, err := pendingKeys(ex.Get)
	switch {
	case err != nil:
		return ex.Fail(err)
	case pending == nil:
		return errNothingNew
	case ex.TimeMs() < pending.Due.UnixMilli():
		return errors.New("the new keys are not due yet")
	}
	return ex.rotate(&pending.Keys, now)
}
