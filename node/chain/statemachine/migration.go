package statemachine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Limits for one migration step, which keep it to a few milliseconds. The step stops after the entry that reaches any
// of them.
const (
	stepEntries  = 250
	stepAccesses = 5000
	stepBytes    = 1 << 20
)

func (c *appCode) findMigration(name string) *appdef.Migration[*chain.Context] {
	for _, m := range c.migrations {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// MigrationProgress describes the unfinished migrations.
type MigrationProgress struct {
	// Names lists the running migration, followed by those queued behind it.
	Names []string
	// Entries is the number of entries that the running migration has moved so far.
	Entries uint64
	// Problem is the reason why the last step was postponed, or "" if it succeeded.
	Problem string

	timer chain.Timer
	next  []byte // the key at which the next step resumes; empty before the first step
}

// Migration returns the progress of the unfinished migrations, or nil if there are none. The caller must not modify
// the result.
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

// readMigration reads the migration progress from the state. It returns nil if no migration is in progress.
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
		timer: chain.Timer(binary.BigEndian.Uint64(data[1:])), Entries: binary.BigEndian.Uint64(data[9:]),
		next: []byte(texts[0]), Problem: texts[1], Names: texts[2:],
	}, nil
}

// migrationProgress returns the migration progress as the current transaction sees it. The caller may modify the
// result.
func (ex *execution) migrationProgress() (*MigrationProgress, error) {
	p, err := readMigration(ex.overlay.get)
	if err != nil {
		return nil, ex.overlay.fail(err)
	}
	return p, nil
}

// markMigrations records all of this version's migrations as started, and the maps that they replace. A later upgrade
// reads both in needsMigration.
func (o *overlay) markMigrations() error {
	for _, m := range o.code.migrations {
		if err := o.set([]byte(keyMigratedPrefix+m.Name), []byte{}); err != nil {
			return err
		}
	}
	return o.markReplacedMaps()
}

// beginMigrations queues this version's new migrations behind any unfinished ones. It fails if the version lacks an
// unfinished migration.
func (ex *execution) beginMigrations() error {
	p, err := ex.migrationProgress()
	if err != nil {
		return err
	}
	if p == nil {
		p = &MigrationProgress{}
	}
	for _, name := range p.Names {
		if ex.code.findMigration(name) == nil {
			return fmt.Errorf("migration %s has not finished, and is missing from version %s", name,
				ex.code.app.Version)
		}
	}
	for _, m := range ex.code.migrations {
		needed, err := ex.needsMigration(m.Name, p.Names)
		if err != nil {
			return err
		}
		if needed {
			p.Names = append(p.Names, m.Name)
		}
	}
	if len(p.Names) == 0 {
		return ex.overlay.markReplacedMaps()
	}
	return errors.Join(ex.overlay.markMigrations(), ex.scheduleStep(p))
}

// needsMigration reports whether the named migration must be added to those that are queued. A finished migration runs
// again if its old Map is back in use, as after a rollback. Entries would otherwise stay in the old Map forever, and a
// node could prove that they are absent from the new one.
func (ex *execution) needsMigration(name string, queued []string) (bool, error) {
	if slices.Contains(queued, name) {
		return false, nil
	}
	old := ex.code.findMap(name).Old.Describe().Name
	_, begun, err := ex.overlay.get([]byte(keyMigratedPrefix + name))
	if err != nil {
		return false, err
	}
	_, replaced, err := ex.overlay.get([]byte(keyReplacedPrefix + old))
	return !begun || !replaced || slices.Contains(queued, old), err
}

// trialTimer is the Timer used for migration steps during a trial. If the steps consumed a regular Timer, every
// message that the App schedules in a rehearsal would get a different Timer than on the chain, and be reported as a
// difference.
const trialTimer chain.Timer = math.MaxUint64

// scheduleStep stores the migration progress and schedules the next step, replacing any step that is already
// scheduled.
func (ex *execution) scheduleStep(p *MigrationProgress) error {
	o := ex.overlay
	old, err := o.getScheduled(p.timer)
	if old != nil {
		err = o.removeScheduled(old)
	}
	if err != nil {
		return err
	}
	if len(p.Names) == 0 {
		return ex.setParam(keyMigration, nil)
	}
	dueMs := ex.timeMs + chain.StepPause.Milliseconds()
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

func (ex *execution) recordMigrationError(reason string) error {
	p, err := ex.migrationProgress()
	if err != nil {
		return err
	}
	p.Problem = reason
	return ex.setParam(keyMigration, p.encode())
}

// runMigrationStep migrates the next batch of entries of the running migration, if there is one, and returns how many
// it processed.
func (ex *execution) runMigrationStep(ctx *callContext) (entries int, err error) {
	p, err := ex.migrationProgress()
	if p == nil {
		return 0, err
	}
	m, o := ex.code.findMigration(p.Names[0]), ex.overlay
	if m == nil {
		return 0, fmt.Errorf("this build of version %s lacks the migration %s", ex.code.app.Version, p.Names[0])
	}
	accessEnd := o.accesses + stepAccesses
	size := 0
	more := false
	if o.accessLimit < math.MaxInt-accessEnd {
		o.accessEnd = accessEnd + o.accessLimit // leave a full transaction's access budget for the last entry
	}
	if err := ex.callApp(func() error {
		var failed error
		err := ctx.Range(p.resumeKey(m), codec.PrefixEnd(m.Prefix), func(key, value []byte) bool {
			more = entries >= stepEntries || o.accesses >= accessEnd || size >= stepBytes
			if more {
				return false
			}
			entries++
			size += len(value)
			p.next = append(bytes.Clone(key), 0)
			if failed = m.Change(ctx.public(), key, value); failed != nil {
				// Put the key last, because it may be long and the recorded failure reason is truncated.
				failed = fmt.Errorf("%w (key %q)", failed, p.next[:len(p.next)-1])
			}
			return failed == nil
		})
		return errors.Join(err, failed)
	}); err != nil {
		return 0, fmt.Errorf("migration %s: %w", m.Name, err)
	}
	p.Entries += uint64(entries)
	if !more {
		ctx.emitBuiltin(chain.EventMigrated, map[string]any{"name": m.Name, "entries": p.Entries})
		p = &MigrationProgress{Names: p.Names[1:], timer: p.timer}
	}
	return entries, ex.scheduleStep(p)
}

// resumeKey returns the key at which the migration m resumes.
func (p *MigrationProgress) resumeKey(m *appdef.Migration[*chain.Context]) []byte {
	if bytes.Compare(p.next, m.Prefix) > 0 {
		return p.next
	}
	return m.Prefix
}

// tryStep executes one migration step as part of a trial, outside of a real block.
func (ex *execution) tryStep() (entries int, err error) {
	fault, err := ex.runIsolated(func() (*TxError, error) {
		ex.overlay.begin()
		var err error
		entries, err = ex.runMigrationStep(&callContext{
			overlay: ex.overlay, app: ex.code.app.Name, height: ex.height, timeMs: ex.timeMs,
		})
		return toTxError(err), ex.overlay.err
	})
	switch {
	case ex.overlay.ctx.Err() != nil:
		return 0, fmt.Errorf("the trial migration took too long: %w", ex.overlay.ctx.Err())
	case fault != nil && err == nil:
		return 0, errors.New(fault.Message)
	}
	return entries, err
}

// MigrationTrial runs a version's migrations on a copy of the chain's state, without affecting the chain. It is not
// safe for concurrent use.
type MigrationTrial struct {
	executor *Executor
	// State is the state after the most recent step. It exists only in this trial.
	State *State
	// Steps and Entries count the steps executed and the entries migrated so far.
	Steps, Entries int
}

// TryMigrations simulates an upgrade of state from to the given version, and returns a trial that can run its
// migrations. It can return [ErrNoCode], [chain.ErrMapChanged], or the error from the [chain.OnMigrate] function.
func (e *Executor) TryMigrations(ctx context.Context, from *State, version string) (*MigrationTrial, error) {
	st, err := e.upgradedState(ctx, from, version)
	return &MigrationTrial{executor: e, State: st}, err
}

// Run executes migration steps until all migrations have finished or t.Steps reaches steps. It returns the error of
// the first step that fails. Canceling ctx stops it at the next state access.
func (t *MigrationTrial) Run(ctx context.Context, steps int) error {
	for t.State.Migration() != nil && t.Steps < steps {
		if err := t.step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *MigrationTrial) step(ctx context.Context) error {
	r, err := t.executor.newExecution(t.State, t.State.timeMs+chain.StepPause.Milliseconds())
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

// Remaining counts the entries that remain to be migrated. It can return a context error or a storage error.
func (t *MigrationTrial) Remaining(ctx context.Context) (entries int, err error) {
	p, code := t.State.Migration(), t.executor.codeFor(t.State.ChainVersion())
	if p == nil {
		return 0, nil
	}
	r := t.State.View(code.app.Name)
	for _, name := range p.Names {
		m := code.findMigration(name)
		err := r.Range(p.resumeKey(m), codec.PrefixEnd(m.Prefix), func(_, _ []byte) bool {
			entries++
			return ctx.Err() == nil
		})
		if err = errors.Join(err, ctx.Err()); err != nil {
			return 0, fmt.Errorf("count the entries of migration %s: %w", name, err)
		}
		p = &MigrationProgress{} // the remaining migrations have not started, so count all their entries
	}
	return entries, nil
}
