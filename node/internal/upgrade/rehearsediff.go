package upgrade

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

const (
	// maxCompared limits how many differences from the replayed blocks are counted, to bound the time.
	maxCompared = 100_000
	// maxExamples is how many entries a rehearsal shows for each map or category, and maxFields is how many fields it
	// shows for each entry.
	maxExamples = 5
	maxFields   = 8
	// minExamples is how many conversions of a map are shown even if they are all alike.
	minExamples = 2
	// maxValueBytes is the length at which a displayed value is cut.
	maxValueBytes = 240
)

// compareStates records in out the state entries that the rehearsed version has written differently in the replayed
// blocks. It records separately what the conversions of trial change, which would otherwise hide those differences.
func compareStates(
	ctx context.Context, out *adminapi.Rehearsal, actual *statemachine.State, r *statemachine.Rehearsal,
	trial *statemachine.MigrationTrial,
) error {
	if err := r.Compare(ctx, actual, func(d statemachine.Difference) bool {
		out.DifferenceCount++
		out.Prefixes[d.Group]++
		if out.Prefixes[d.Group] <= maxExamples {
			fields := diffJSON("", d.Actual, d.Rehearsed)
			out.Differences = append(out.Differences, adminapi.RehearsalDifference{
				Prefix: d.Group, Key: d.Key, Fields: firstFields(fields), MoreFields: max(0, len(fields)-maxFields),
			})
		}
		return out.DifferenceCount < maxCompared
	}); err != nil {
		return fmt.Errorf("compare the states: %w", err)
	}
	return trial.ForEachConversion(ctx, func(before, after statemachine.MapEntry) {
		if n := len(out.Conversions); n == 0 || out.Conversions[n-1].To != after.Map {
			out.Conversions = append(out.Conversions, adminapi.Conversion{From: before.Map, To: after.Map})
		}
		addConversion(&out.Conversions[len(out.Conversions)-1], before, after)
	})
}

// addConversion counts a converted entry in c. It keeps the entry as an example if no earlier example shows the same
// kind of change, so that a rare loss of data is visible too.
func addConversion(c *adminapi.Conversion, before, after statemachine.MapEntry) {
	diffs := diffJSON("", before.Value, after.Value)
	fields := firstFields(slices.DeleteFunc(diffs, func(f adminapi.FieldDifference) bool {
		return f.Current == ""
	}))
	c.Entries++
	if len(fields) > 0 {
		c.Changed++
	}
	alike := func(e adminapi.ConversionExample) bool {
		return slices.EqualFunc(e.Fields, fields, func(a, b adminapi.FieldDifference) bool {
			return a.Path == b.Path && isZeroJSON(a.New) == isZeroJSON(b.New)
		})
	}
	if n := len(c.Examples); n < minExamples || n < maxExamples && !slices.ContainsFunc(c.Examples, alike) {
		c.Examples = append(c.Examples, adminapi.ConversionExample{
			OldKey: string(before.Key), OldValue: excerpt(before.Value, 0),
			NewKey: string(after.Key), NewValue: excerpt(after.Value, 0), Fields: fields,
		})
	}
}

// isZeroJSON reports whether a JSON value is absent, empty or zero.
func isZeroJSON(value string) bool {
	return value == "null" || value == "false" || strings.Trim(value, `0"[]{}`) == ""
}

func firstFields(fields []adminapi.FieldDifference) []adminapi.FieldDifference {
	return fields[:min(len(fields), maxFields)]
}

// diffJSON returns the innermost fields that differ between two JSON values at path. A nil value is absent.
func diffJSON(path string, a, b json.RawMessage) (fields []adminapi.FieldDifference) {
	if bytes.Equal(a, b) {
		return nil
	}
	if x, y, ok := decodeBoth[map[string]json.RawMessage]('{', a, b); ok {
		all := maps.Clone(x)
		maps.Copy(all, y)
		for _, name := range slices.Sorted(maps.Keys(all)) {
			// Clients may choose the keys of a Go map, so keep their control characters away from the terminal.
			quoted := strconv.Quote(excerpt([]byte(name), 0))
			inner := strings.TrimPrefix(path+"."+quoted[1:len(quoted)-1], ".")
			fields = append(fields, diffJSON(inner, x[name], y[name])...)
		}
		return fields
	}
	if x, y, ok := decodeBoth[[]json.RawMessage]('[', a, b); ok {
		n := max(len(x), len(y))
		x, y = append(x, make([]json.RawMessage, n-len(x))...), append(y, make([]json.RawMessage, n-len(y))...)
		for i := range n {
			fields = append(fields, diffJSON(fmt.Sprintf("%s[%d]", path, i), x[i], y[i])...)
		}
		return fields
	}
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	return []adminapi.FieldDifference{{Path: path, Current: excerpt(a, same), New: excerpt(b, same)}}
}

// decodeBoth decodes two JSON values if both start with the given bracket.
func decodeBoth[T any](bracket byte, a, b []byte) (x, y T, ok bool) {
	ok = len(a) > 0 && len(b) > 0 && a[0] == bracket && b[0] == bracket &&
		json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil
	return x, y, ok
}

// excerpt returns value, or about maxValueBytes of it around the offset at if it is longer.
func excerpt(value []byte, at int) string {
	if len(value) <= maxValueBytes {
		return string(value)
	}
	from := max(0, at-maxValueBytes/2)
	to := min(len(value), from+maxValueBytes)
	text := strings.ToValidUTF8(string(value[from:to]), "")
	if from > 0 {
		text = "…" + text
	}
	if to < len(value) {
		text += "…"
	}
	return fmt.Sprintf("%s (%d bytes)", text, len(value))
}
