package chain

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/internal/codec"
)

// StepPause is the least time between the blocks of two steps of the migration of a [MovedMap].
const StepPause = 10 * time.Millisecond

// A step ends after the entry with which it reaches one of these bounds. It takes a few milliseconds then.
const (
	stepEntries  = 250
	stepAccesses = 5000
	stepBytes    = 1 << 20
)

// migration calls change for each of the App's entries whose key has a prefix, in byte order and over many blocks.
type migration struct {
	name   string
	prefix []byte
	change func(ctx *Context, key, value []byte) error
}

func (c *appCode) findMigration(name string) *migration {
	if i := slices.IndexFunc(c.migrations, func(m *migration) bool { return m.name == name }); i >= 0 {
		return c.migrations[i]
	}
	return nil
}

// MigrationProgress describes the migrations that have not ended.
type MigrationProgress struct {
	// Names has the running migration, and then those that wait for it.
	Names []string
	// Entries is the number of entries that the running one has changed.
	Entries uint64
	// Problem is the reason why the last step was postponed, "" if it was not.
	Problem string

	timer Timer
	next  []byte // the least key that the running one has not seen, empty before its first step
}

// Migration returns the migrations that have not ended, nil if there are none. The caller must not modify the result.
func (s *State) Migration() *MigrationProgress { return s.params.migration }

const migrationVersion = 1

func (p *MigrationProgress) encode() []byte {
	buf := binary.BigEndian.AppendUint64([]byte{migrationVersion}, uint64(p.timer))
	buf = binary.BigEndian.AppendUint64(buf, p.Entries)
	for _, text := range slices.Concat([]string{string(p.next), p.Problem}, p.Names) {
		buf = append(binary.BigEndian.AppendUint16(buf, uint16(len(text))), text...)
	}
	return buf
}

// readMigration decodes the output of encode. It returns nil if the state has none.
func readMigration(get func(key []byte) ([]byte, bool, error)) (*MigrationProgress, error) {
	data, ok, err := get([]byte(keyMigration))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", keyMigration, err)
	}
	if !ok {
		return nil, nil
	}
	const head = 1 + 8 + 8
	var texts []string
	rest := data[min(head, len(data)):]
	for len(rest) >= 2 && len(rest)-2 >= int(binary.BigEndian.Uint16(rest)) {
		end := 2 + int(binary.BigEndian.Uint16(rest))
		texts = append(texts, string(rest[2:end]))
		rest = rest[end:]
	}
	if len(texts) < 3 || len(rest) > 0 || data[0] != migrationVersion {
		return nil, fmt.Errorf("%w: %s", ErrBadState, keyMigration)
	}
	return &MigrationProgress{
		timer: Timer(binary.BigEndian.Uint64(data[1:])), Entries: binary.BigEndian.Uint64(data[9:]),
		next: []byte(texts[0]), Problem: texts[1], Names: texts[2:],
	}, nil
}

// migration returns the progress as the current transaction sees it, for the caller to change.
func (ex *execution) migration() (*MigrationProgress, error) {
	p, err := readMigration(ex.overlay.get)
	if err != nil {
		return nil, ex.overlay.fail(err)
	}
	return p, nil
}

// markMigrations records the names of all migrations of the code, so that no later switch begins them.
func (o *overlay) markMigrations() error {
	for _, m := range o.code.migrations {
		if err := o.set([]byte(keyMigratedPrefix+m.name), []byte{}); err != nil {
			return err
		}
	}
	return nil
}

// beginMigrations adds the new migrations of the code to those that have not ended.
func (ex *execution) beginMigrations() error {
	p, err := ex.migration()
	if err != nil {
		return err
	}
	if p == nil {
		p = &MigrationProgress{}
	}
	for _, name := range p.Names {
		if ex.code.findMigration(name) == nil {
			return fmt.Errorf("the migration %s has not ended, and version %s lacks it", name,
				ex.code.app.CodeVersion())
		}
	}
	for _, m := range ex.code.migrations {
		_, begun, err := ex.overlay.get([]byte(keyMigratedPrefix + m.name))
		if err != nil {
			return err
		}
		if !begun {
			p.Names = append(p.Names, m.name)
		}
	}
	if len(p.Names) == 0 {
		return nil
	}
	return errors.Join(ex.overlay.markMigrations(), ex.scheduleStep(p))
}

// trialTimer identifies the steps of a migration that a trial starts. If they took the next Timer, each message that
// the App schedules in a rehearsal would get a different Timer than on the chain, and be reported as a difference.
const trialTimer Timer = math.MaxUint64

// scheduleStep stores the progress, and replaces the message for the next step.
func (ex *execution) scheduleStep(p *MigrationProgress) error {
	o := ex.overlay
	old, err := o.scheduled(p.timer)
	if old != nil {
		err = o.removeScheduled(old)
	}
	if err != nil {
		return err
	}
	if len(p.Names) == 0 {
		return ex.setParam(keyMigration, nil)
	}
	dueMs := ex.timeMs + StepPause.Milliseconds()
	w := scheduledMessage{timer: p.timer, dueMs: dueMs, queuedMs: dueMs}
	switch {
	case old != nil:
		err = o.putScheduled(&w, "")
	case ex.trial:
		w.timer = trialTimer
		err = o.putScheduled(&w, "")
	default:
		err = o.addScheduled(&w)
	}
	p.timer = w.timer
	p.Problem = ""
	return errors.Join(err, ex.setParam(keyMigration, p.encode()))
}

func (ex *execution) noteMigrationProblem(reason string) error {
	p, err := ex.migration()
	if err != nil {
		return err
	}
	p.Problem = reason
	return ex.setParam(keyMigration, p.encode())
}

// step changes the next entries of the running migration, if there is one, and returns their number.
func (ex *execution) step(ctx *Context) (entries int, err error) {
	p, err := ex.migration()
	if p == nil {
		return 0, err
	}
	m, o := ex.code.findMigration(p.Names[0]), ex.overlay
	if m == nil {
		return 0, fmt.Errorf("this build of version %s lacks the migration %s", ex.code.app.CodeVersion(), p.Names[0])
	}
	accessEnd := o.accesses + stepAccesses
	size := 0
	more := false
	if o.accessLimit < math.MaxInt-accessEnd {
		o.accessEnd = accessEnd + o.accessLimit // the last entry has the limit of a transaction, too
	}
	if err := ex.callApp(func() error {
		var failed error
		err := ctx.Range(m.rest(p), codec.PrefixEnd(m.prefix), func(key, value []byte) bool {
			more = entries >= stepEntries || o.accesses >= accessEnd || size >= stepBytes
			if more {
				return false
			}
			entries++
			size += len(value)
			p.next = append(bytes.Clone(key), 0)
			if failed = m.change(ctx, key, value); failed != nil {
				// The key is last, because it may be long and the reason of a postponement is truncated.
				failed = fmt.Errorf("%w (key %q)", failed, p.next[:len(p.next)-1])
			}
			return failed == nil
		})
		return errors.Join(err, failed)
	}); err != nil {
		return 0, fmt.Errorf("migration %s: %w", m.name, err)
	}
	p.Entries += uint64(entries)
	if !more {
		ctx.emitOwn(EventMigrated, map[string]any{"name": m.name, "entries": p.Entries})
		p = &MigrationProgress{Names: p.Names[1:], timer: p.timer}
	}
	return entries, ex.scheduleStep(p)
}

// rest returns the least key that the running migration has not seen.
func (m *migration) rest(p *MigrationProgress) []byte {
	if bytes.Compare(p.next, m.prefix) > 0 {
		return p.next
	}
	return m.prefix
}

// tryStep executes a step in a trial.
func (ex *execution) tryStep() (entries int, err error) {
	fault, err := ex.attempt(func() (*TxError, error) {
		ex.overlay.begin()
		var err error
		entries, err = ex.step(&Context{
			overlay: ex.overlay, app: ex.code.app.Name(), height: ex.height, timeMs: ex.timeMs,
		})
		return asFault(err), ex.overlay.err
	})
	switch {
	case ex.overlay.ctx.Err() != nil:
		return 0, fmt.Errorf("it took too long: %w", ex.overlay.ctx.Err())
	case fault != nil && err == nil:
		return 0, errors.New(fault.Message)
	}
	return entries, err
}

// MigrationTrial executes the steps of a version's migrations on a state of the chain. Nothing is kept. It is for one
// goroutine.
type MigrationTrial struct {
	executor *Executor
	// State is the state after the last step. It is no state of the chain.
	State *State
	// Steps and Entries count what was executed.
	Steps, Entries int
}

// TryMigrations switches the state after a block to a version. It returns [ErrNoCode], [ErrMapChanged], or the
// error of the function of [OnMigrate].
func (e *Executor) TryMigrations(ctx context.Context, from *State, version string) (*MigrationTrial, error) {
	st, err := e.switched(ctx, from, version)
	return &MigrationTrial{executor: e, State: st}, err
}

// Run executes steps until the migrations have ended, or Steps has reached a number. It returns the error of a
// migration. When ctx ends, Run ends with the next access to the state.
func (t *MigrationTrial) Run(ctx context.Context, steps int) error {
	for t.State.Migration() != nil && t.Steps < steps {
		if err := t.step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *MigrationTrial) step(ctx context.Context) error {
	r, err := t.executor.start(t.State, t.State.timeMs+StepPause.Milliseconds())
	if err != nil {
		return err
	}
	r.overlay.ctx = ctx
	entries, err := r.tryStep()
	if err != nil {
		return err
	}
	st, err := r.finish()
	if err != nil {
		return err
	}
	t.State = st
	t.Steps++
	t.Entries += entries
	return nil
}

// Left counts the entries that the next steps would change. It returns an error of ctx or of the node store.
func (t *MigrationTrial) Left(ctx context.Context) (entries int, err error) {
	p, code := t.State.Migration(), t.executor.codeFor(t.State.ChainVersion())
	if p == nil {
		return 0, nil
	}
	r := t.State.View(code.app.Name())
	for _, name := range p.Names {
		m := code.findMigration(name)
		err := r.Range(m.rest(p), codec.PrefixEnd(m.prefix), func(_, _ []byte) bool {
			entries++
			return ctx.Err() == nil
		})
		if err = errors.Join(err, ctx.Err()); err != nil {
			return 0, fmt.Errorf("count the entries of migration %s: %w", name, err)
		}
		p = &MigrationProgress{} // the others have not begun
	}
	return entries, nil
}
