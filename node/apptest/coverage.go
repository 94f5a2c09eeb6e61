package apptest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Unreached lists the parts of an application that a simulation is not expected to reach, by name.
type Unreached struct {
	// Maps lists maps and values that no message writes, such as settings that only Genesis or a migration sets.
	Maps []string
	// Scheduled lists [chain.OnTime] messages that never run successfully.
	Scheduled []string
	// Events lists types in [chain.App.Events] that are never emitted.
	Events []string
}

// coverage tracks which declarations of an application no run of a simulation has reached yet. A name that several
// versions declare counts once. It is not safe for concurrent use.
type coverage struct {
	unwritten, unrun, unemitted nameSet
}

func newCoverage(ex *statemachine.Executor, versions []chain.App) coverage {
	c := coverage{unwritten: nameSet{}, unrun: nameSet{}, unemitted: nameSet{}}
	for _, app := range versions {
		mapNames, scheduled := ex.Coverable(app.Version)
		c.unwritten.add(mapNames...)
		c.unrun.add(scheduled...)
		for _, e := range app.Events {
			c.unemitted.add(e.Name)
		}
	}
	return c
}

// add records what one block has reached.
func (c *coverage) add(reached statemachine.Coverage, events []block.Event) {
	c.unwritten.remove(reached.Maps...)
	c.unrun.remove(reached.Scheduled...)
	for _, e := range events {
		c.unemitted.remove(e.Type)
	}
}

// report describes the unreached declarations that are not expected, and returns "" if there are none. It ends with a
// line of Go that expects all of them.
func (c *coverage) report(expected Unreached) string {
	var problems, fields []string
	for _, kind := range []struct {
		field, problem string
		unreached      nameSet
		expected       []string
	}{
		{"Maps", "maps that no message wrote", c.unwritten, expected.Maps},
		{"Scheduled", "scheduled messages that never ran successfully", c.unrun, expected.Scheduled},
		{"Events", "declared events that were never emitted", c.unemitted, expected.Events},
	} {
		names := maps.Clone(kind.unreached)
		if names.remove(kind.expected...); len(names) > 0 {
			problems = append(problems, "\t"+kind.problem+": "+strings.Join(names.sorted(), ", ")+"\n")
		}
		if names.add(kind.expected...); len(names) > 0 {
			fields = append(fields, fmt.Sprintf("%s: %#v", kind.field, names.sorted()))
		}
	}
	if len(problems) == 0 {
		return ""
	}
	return "the simulation has not tested all of the application:\n" + strings.Join(problems, "") +
		"Set Simulation.Next to send messages that reach them. If that is impossible, add this to the Simulation:\n" +
		"\tUnreached: apptest.Unreached{" + strings.Join(fields, ", ") + "},\n"
}

type nameSet map[string]bool

func (s nameSet) add(names ...string) {
	for _, name := range names {
		s[name] = true
	}
}

func (s nameSet) remove(names ...string) {
	for _, name := range names {
		delete(s, name)
	}
}

func (s nameSet) sorted() []string { return slices.Sorted(maps.Keys(s)) }
