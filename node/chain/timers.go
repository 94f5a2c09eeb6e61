package chain

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/internal/codec"
)

// maxWorkBytes bounds the JSON of a message that is executed later.
const maxWorkBytes = 8 << 10

// Timer names a message that [Context.At] has scheduled. No number is used twice, and zero names none.
type Timer uint64

// OnTime is [On] for messages that only [Context.At] can send. Clients cannot.
func OnTime[M any](typ string, execute func(ctx *Context, m M) error) Handler {
	h := On(typ, execute)
	h.dueOnly = true
	return h
}

// At schedules a message, which is executed at the start of the first block whose time is t or later. On an idle chain
// the leader makes that block. A time that is not after this block's counts as one millisecond after it. message is a
// struct that one of the App's Handlers takes, usually one of [OnTime], see [EncodeMessage]. Its JSON has at most 8
// KiB. The version of the App that runs at t decodes it.
//
// Scheduled messages are executed in the order of their times, and for equal times in the order of the calls. Each has
// a transaction of its own, with the usual limits. A message that fails has no effect. If its handler has returned an
// error of [Reject], the message ends with the event [EventDueFailed]. After any other failure it is postponed, see
// [EventDuePostponed].
//
// A block has at most 256 scheduled messages, and the rest follows in the next blocks. Transactions of clients can come
// before that rest: a message that depends on a deadline has to check [Context.Time], too.
//
// For a series, the handler of a message schedules the next one. node/docs/STATE.md has an example.
//
// At returns [ErrBadSchedule], and has no effect then. The App must return any other error unchanged, because it comes
// from the store.
func (c *Context) At(t time.Time, message any) (Timer, error) {
	o := c.overlay
	text, err := o.code.encodeScheduled(message)
	if err != nil {
		return 0, err
	}
	if t.UTC().Year() > 9999 {
		return 0, fmt.Errorf("%w: its time is after the year 9999", ErrBadSchedule)
	}
	dueMs := c.timeMs + 1
	if t.After(c.Time()) {
		dueMs = t.Add(time.Millisecond - 1).UnixMilli() // never early
	}
	w := scheduledMessage{dueMs: dueMs, queuedMs: dueMs, sender: c.Sender(), message: text}
	o.enter()
	err = o.addScheduled(&w)
	o.leave()
	return w.timer, err
}

// Stop removes a message that [Context.At] has scheduled, and reports whether it was still waiting. The App must return
// an error unchanged, because it comes from the store.
func (c *Context) Stop(t Timer) (bool, error) {
	o := c.overlay
	o.enter()
	w, err := o.scheduled(t)
	waits := w != nil && !w.migrates()
	if waits {
		err = o.removeScheduled(w)
	}
	o.leave()
	return waits, err
}

// Due returns the time for which the running message was scheduled, in UTC. It may be long before [Context.Time], for
// example after the cluster was down. Outside of scheduled messages it is the zero time.
func (c *Context) Due() time.Time {
	if c.dueMs == 0 {
		return time.Time{}
	}
	return time.UnixMilli(c.dueMs).UTC()
}

// NextDue returns the time from which the next block begins with scheduled messages, in Unix milliseconds, and false if
// no message waits.
func (s *State) NextDue() (timeMs int64, ok bool) { return s.params.dueMs, s.params.dueMs != 0 }

// immediateMs is the longest time between two blocks of scheduled messages that still counts as no pause.
const immediateMs = 10

// Backlog returns the type of the next scheduled message if that is due at once after this block, otherwise "". If that
// holds for block after block, a message schedules itself without a pause, or very many were due together.
func (s *State) Backlog() (typ string, err error) {
	if dueMs, waits := s.NextDue(); !waits || dueMs > s.timeMs+immediateMs {
		return "", nil
	}
	o := newOverlay(s.tree)
	first, err := o.firstQueued(s.params.switches(), queuePositions{})
	if err != nil {
		return "", err
	}
	w, err := o.scheduled(first.timer)
	if w == nil {
		return "", err
	}
	return w.messageType(), nil
}

// maxCountedPostponed keeps [State.Postponed] quick.
const maxCountedPostponed = 1000

// Postponed describes the scheduled messages that wait for another attempt.
type Postponed struct {
	// Count is their number. More means that the count has ended early.
	Count int
	More  bool
	// Type, Reason and UntilMs describe the step of a stalled migration, or else the message that waits longest from
	// now on. Type is empty for a step of a migration, and UntilMs is in Unix milliseconds.
	Type, Reason string
	UntilMs      int64
}

// Postponed returns the messages that were postponed and have not run since, the zero value if there are none.
func (s *State) Postponed() (Postponed, error) {
	var p Postponed
	var last Timer
	from := []byte(keyPostponedPrefix)
	if err := s.tree.RangeBack(from, codec.PrefixEnd(from), func(key, reason []byte) bool {
		if p.Count == 0 {
			last = timerOfKey(string(key))
			p.Reason = string(reason)
		}
		p.More = p.Count == maxCountedPostponed
		if !p.More {
			p.Count++
		}
		return !p.More
	}); err != nil {
		return Postponed{}, fmt.Errorf("read the postponed messages: %w", err)
	}
	if m := s.Migration(); m != nil && m.Problem != "" { // other messages may be failing because of it
		last, p.Reason = m.timer, m.Problem
	}
	w, err := newOverlay(s.tree).scheduled(last)
	if w == nil {
		return Postponed{}, err
	}
	p.Type = w.messageType()
	p.UntilMs = w.queuedMs
	return p, nil
}

// scheduledMessage is a message that waits for its time, or the next step of the migrations.
type scheduledMessage struct {
	timer     Timer
	dueMs     int64
	queuedMs  int64  // later than dueMs if it was postponed
	postponed uint8  // how often by one version, up to the longest delay
	switches  uint32 // the chain's number of earlier versions when it was last postponed
	sender    PublicKey
	message   []byte // JSON; empty for a step of the migrations
}

func (w *scheduledMessage) migrates() bool { return len(w.message) == 0 }

// messageType returns the type of the message, "" for a step of the migrations.
func (w *scheduledMessage) messageType() string {
	f, err := ParseFields(w.message, "the message")
	if err != nil {
		return ""
	}
	return f.String("type")
}

// String names the message for people.
func (w *scheduledMessage) String() string {
	if w.migrates() {
		return "a step of the migration"
	}
	return fmt.Sprintf("a scheduled message %.200s", w.message)
}

const workVersion = 2

// scheduledHeadBytes is the size of an encoded scheduledMessage without its JSON.
const scheduledHeadBytes = 1 + 8 + 8 + 1 + 4 + len(PublicKey{})

func (w *scheduledMessage) encode() []byte {
	buf := binary.BigEndian.AppendUint64([]byte{workVersion}, uint64(w.dueMs))
	buf = binary.BigEndian.AppendUint64(buf, uint64(w.queuedMs))
	buf = binary.BigEndian.AppendUint32(append(buf, w.postponed), w.switches)
	buf = append(buf, w.sender[:]...)
	return append(buf, w.message...)
}

// decodeScheduled decodes the output of encode. It returns [ErrBadState] for anything else.
func decodeScheduled(t Timer, data []byte) (*scheduledMessage, error) {
	if len(data) < scheduledHeadBytes || data[0] != workVersion {
		return nil, fmt.Errorf("%w: the message of timer %d", ErrBadState, t)
	}
	return &scheduledMessage{
		timer: t, dueMs: int64(binary.BigEndian.Uint64(data[1:])),
		queuedMs: int64(binary.BigEndian.Uint64(data[9:])), postponed: data[17],
		switches: binary.BigEndian.Uint32(data[18:]), sender: PublicKey(data[22:scheduledHeadBytes]),
		message: data[scheduledHeadBytes:],
	}, nil
}

func scheduledKey(t Timer) []byte {
	return binary.BigEndian.AppendUint64([]byte(keyScheduledPrefix), uint64(t))
}

// scheduled returns the message of a Timer, nil if there is none.
func (o *overlay) scheduled(t Timer) (*scheduledMessage, error) {
	data, ok, err := o.get(scheduledKey(t))
	if !ok {
		return nil, err
	}
	w, err := decodeScheduled(t, data)
	if err != nil {
		return nil, o.fail(err)
	}
	return w, nil
}

// addScheduled gives a message the next Timer, and queues it.
func (o *overlay) addScheduled(w *scheduledMessage) error {
	last, ok, err := o.get([]byte(keyLastTimer))
	if err != nil {
		return err
	}
	w.timer = 1
	if ok {
		w.timer += Timer(binary.BigEndian.Uint64(last))
	}
	return errors.Join(o.set([]byte(keyLastTimer), binary.BigEndian.AppendUint64(nil, uint64(w.timer))),
		o.putScheduled(w, ""))
}

// putScheduled stores a message, and queues it. reason is why it is postponed, if it is.
func (o *overlay) putScheduled(w *scheduledMessage, reason string) error {
	o.queueChanged = true
	return errors.Join(o.set(scheduledKey(w.timer), w.encode()), o.set(w.queueKey(), append([]byte{}, reason...)))
}

func (o *overlay) removeScheduled(w *scheduledMessage) error {
	o.queueChanged = true
	return errors.Join(o.set(scheduledKey(w.timer), nil), o.set(w.queueKey(), nil))
}

// handlers returns the Handlers that an App embeds.
func (h Handlers) handlers() Handlers { return h }

// handlersOf returns the Handlers that an App embeds, nil if it embeds none.
func handlersOf(app App) Handlers {
	if embeds, ok := app.(interface{ handlers() Handlers }); ok {
		return embeds.handlers()
	}
	return nil
}

// readHandlers finds the maps and the types of scheduled messages that the App declares, and checks them.
func (c *appCode) readHandlers() error {
	c.dueTypes = slices.Clone(c.types)
	for _, h := range handlersOf(c.app) {
		for _, m := range h.maps {
			if err := c.addMap(m, false); err != nil {
				return err
			}
		}
		if h.dueOnly && h.handle != nil {
			if h.typ == "" || slices.Contains(c.dueTypes, h.typ) || slices.Contains(c.own, ownType(h.typ)) {
				return fmt.Errorf("message type %q is empty or appears twice", h.typ)
			}
			c.dueTypes = append(c.dueTypes, h.typ)
		}
	}
	return nil
}

// encodeScheduled returns the JSON of a message that this code can decode.
func (c *appCode) encodeScheduled(message any) ([]byte, error) {
	text, err := EncodeMessage(c.app, message)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadSchedule, err)
	}
	if losesBytes(message, text) {
		return nil, fmt.Errorf("%w: message %T: %w", ErrBadSchedule, message, errNotUTF8)
	}
	if len(text) > maxWorkBytes {
		return nil, fmt.Errorf("%w: message %T has %d bytes, at most %d", ErrBadSchedule, message, len(text),
			maxWorkBytes)
	}
	if _, err := c.decodeScheduled(text); err != nil && (&scheduledMessage{message: text}).messageType() == "" {
		return nil, fmt.Errorf("%w: no Handler takes a %T: add one with OnTime", ErrBadSchedule, message)
	} else if err != nil {
		return nil, fmt.Errorf("%w: the App cannot decode message %T: %w", ErrBadSchedule, message, err)
	}
	return text, nil
}

func (c *appCode) decodeScheduled(text []byte) (Message, error) {
	v, _, err := scanWithPadding(text, limits{depth: maxPayloadDepth, values: maxPayloadValues})
	if err != nil {
		return Message{}, err
	}
	return (&appCode{app: c.app, types: c.dueTypes}).decodeMessage(v, true)
}
