package statemachine

import (
	"bytes"
	"context"
	"fmt"
	"math"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// sampleBytes is how much a trial migration reads from each end of a map. Sampling keeps the trial fast, however
// large the map is.
const sampleBytes = 100 * appdef.MinEntryBytes

// CheckState checks that the given version can use all of the App's data in s. The error matches [chain.ErrMapChanged]
// if the version cannot read a map entry, could not read it back after rewriting it, or does not find it in an index.
// It matches [chain.ErrBadSchedule] if the version cannot decode a pending scheduled message.
//
// CheckState also converts every entry that a [chain.MovedMap] would migrate after the version's [chain.OnMigrate] has
// run, and returns any error that would stall the migration. It can also return [ErrNoCode], an OnMigrate failure, a
// panic in the App, a context error or a storage error. Its running time grows with the number of entries, but its
// memory use does not.
func (e *Executor) CheckState(ctx context.Context, s *State, version string) error {
	err := e.checkState(ctx, s, version, math.MaxInt)
	if err != nil {
		return err
	}
	code := e.codeFor(version)
	if len(code.migrations) > 0 && code.MigrateFrom[s.ChainVersion()] != nil {
		// OnMigrate runs before the first migration step, and may repair or delete an entry that cannot be converted.
		if s, err = e.upgradedState(ctx, s, version); err != nil {
			return err
		}
	}
	return code.checkMapMigrations(ctx, s, math.MaxInt)
}

// checkState is like CheckState, but skips the MovedMap conversions and checks only about size bytes from each end of
// each map and of the pending scheduled messages (internals/execution.md U13).
func (e *Executor) checkState(ctx context.Context, s *State, version string, size int) error {
	code, running := e.codeFor(version), e.codeFor(s.AppVersion())
	if code == nil {
		return fmt.Errorf("%w: %q", ErrNoCode, version)
	}
	return s.view(code.app.Name).read(ctx, math.MaxInt, func(r chain.Reader) error {
		if running != nil { // nil if this binary contains only later versions
			if err := code.checkDeclarations(r, running); err != nil {
				return err
			}
		}
		if err := code.checkUnlistedMaps(r, s.Migration()); err != nil {
			return err
		}
		if err := code.checkMaps(r, size); err != nil {
			return err
		}
		if code == running {
			return nil // not an upgrade, so the pending messages are no worse off
		}
		return code.checkScheduled(ctx, s, running, size)
	})
}

// checkMaps checks the stored schema of every map, and about size bytes of entries from each of its ends.
func (c *appCode) checkMaps(r chain.Reader, size int) error {
	for _, m := range c.maps {
		if _, err := m.CheckSchema(r); err != nil {
			return err
		}
		// Skip the index checks for the old Map of a MovedMap. Migrating is how a broken index gets fixed, so a broken
		// index must not block the migration.
		if err := m.CheckEntries(r, size, !m.replaced); err != nil {
			return err
		}
	}
	return nil
}

// checkMapMigrations test-converts about size bytes of entries from each end of every map that a [chain.MovedMap]
// replaces.
func (c *appCode) checkMapMigrations(ctx context.Context, s *State, size int) error {
	return s.view(c.app.Name).read(ctx, math.MaxInt, func(r chain.Reader) error {
		for _, m := range c.maps {
			if m.replaced {
				continue // the MovedMap that replaces this map also checks its migration
			}
			if err := m.CheckMove(r, size); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkScheduled checks that c can decode a sample of the pending scheduled messages. It ignores messages that the
// running version cannot decode either, so that they do not block upgrades. running may be nil.
func (c *appCode) checkScheduled(ctx context.Context, s *State, running *appCode, size int) error {
	prefix := []byte(keyScheduledPrefix)
	return appdef.CheckSample(s.tree.Range, s.tree.RangeReverse, prefix, size, func(key, value []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		w, err := decodeScheduled(timerOfKey(string(key)), bytes.Clone(value))
		if err != nil || w.isMigrationStep() {
			return err
		}
		_, err = c.decodeScheduled(w.message)
		if err == nil {
			return nil
		}
		if running != nil {
			if _, already := running.decodeScheduled(w.message); already != nil {
				return nil //nolint:nilerr // see above
			}
		}
		return fmt.Errorf("%w: version %s cannot decode %s (%s): see coding/upgrades.md#changing-a-scheduled-message",
			chain.ErrBadSchedule, c.app.Version, w, err.Error())
	})
}

// checkDeclarations compares the declared map types with those of the running version. Unlike sampling, this covers
// every entry, including entries that the running version has yet to write.
//
// The state does not record the fields of a value type, so that adding a field does not change the state roots of old
// blocks. Only the running version can therefore tell which fields were declared (internals/execution.md U13).
func (c *appCode) checkDeclarations(r chain.Reader, running *appCode) error {
	if name, before := c.app.Name, running.app.Name; name != before {
		return fmt.Errorf("%w: the application is named %s, but its state is stored under the name %s: "+
			"restore the original name",
			chain.ErrMapChanged, name, before)
	}
	for _, before := range running.maps {
		m := c.findMap(before.Name)
		if m == nil {
			continue // checkUnlistedMaps decides whether the map may be dropped
		}
		if _, err := before.CheckSchema(r); err != nil {
			continue // a hotfix has broken the running version's declaration, so rely on the stored state
		}
		if err := m.CheckCompatible(before.MapInfo); err != nil {
			return err
		}
	}
	return nil
}

// checkUnlistedMaps returns an error if the state contains entries of a map that this version does not list. Those
// entries would become unreachable, for example because the map was merely renamed. moving may be nil.
func (c *appCode) checkUnlistedMaps(r chain.Reader, moving *MigrationProgress) error {
	var unlisted []string
	prefix := []byte(appdef.SchemaPrefix)
	if err := r.Range(prefix, codec.PrefixEnd(prefix), func(key, _ []byte) bool {
		if name := string(key[len(prefix):]); c.findMap(name) == nil {
			unlisted = append(unlisted, name)
		}
		return true
	}); err != nil {
		return err
	}
	for _, name := range unlisted {
		hasEntries := false
		if err := r.Range(appdef.ValuePrefix(name), codec.PrefixEnd(appdef.ValuePrefix(name)), func(_, _ []byte) bool {
			hasEntries = true
			return false
		}); err != nil {
			return err
		}
		if hasEntries && moving != nil && c.findMigration(moving.Names[0]) == nil {
			return fmt.Errorf("%w: migration %s has not finished, and is missing from version %s: "+
				"wait until `upgrade status` no longer lists the migration",
				chain.ErrMapChanged, moving.Names[0], c.app.Version)
		}
		if hasEntries {
			return fmt.Errorf("%w: map %s has entries, but is not declared by version %s: add the map, "+
				"or the MovedMap that replaces it, to chain.Uses", chain.ErrMapChanged, name, c.app.Version)
		}
	}
	return nil
}
