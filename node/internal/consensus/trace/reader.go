package trace

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
)

// maxLineBytes is the maximum length of a line, which may contain a whole block in base64.
const maxLineBytes = 16 << 20

// Read parses the trace of one node, which may span several restarts. It ignores an incomplete line at the end of a
// run, which a kill or a power failure can leave behind. It returns [ErrMalformed] for any other invalid input.
func Read(r io.Reader) ([]Event, error) {
	var out []Event
	var start *Event
	in := bufio.NewReaderSize(r, 1<<16)
	for n := 1; ; n++ {
		line, err := in.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return out, nil // a line without a line feed is incomplete
		}
		if err != nil {
			return out, fmt.Errorf("read trace: %w", err)
		}
		if len(line) > maxLineBytes {
			return out, fmt.Errorf("line %d: %w: %d bytes", n, ErrMalformed, len(line))
		}
		if i := bytes.LastIndex(line, []byte(`{"at":`)); i > 0 && bytes.Contains(line[i:], []byte(`"k":"start"`)) {
			line = line[i:] // a restarted process appended to an incomplete line
		}
		var e Event
		d := json.NewDecoder(bytes.NewReader(line))
		d.DisallowUnknownFields()
		if err := d.Decode(&e); err != nil {
			return out, fmt.Errorf("line %d: %w: %w", n, ErrMalformed, err)
		}
		if e.Kind == KindStart {
			if e.Inc == nil || e.Node == "" {
				return out, fmt.Errorf("line %d: %w: start event has no node or incarnation", n, ErrMalformed)
			}
			first := e
			start = &first
		} else {
			if start == nil {
				return out, fmt.Errorf("line %d: %w: event is not preceded by a start event", n, ErrMalformed)
			}
			e.Node, e.Inc = start.Node, start.Inc
			if e.Boot == 0 {
				e.Boot = start.Boot
			}
		}
		out = append(out, e)
	}
}

// Merge merges the traces of several nodes on the same machine by timestamp, preserving the order within each trace.
func Merge(traces ...[]Event) []Event {
	all := slices.Concat(traces...)
	slices.SortStableFunc(all, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	return all
}
