// Package golden compares encoded messages and files with recorded ones. Only tests use it.
//
// Nodes of neighbouring releases work together while a cluster is upgraded, and each release opens the directories of
// earlier releases. So the recorded bytes stay as they are (PROTOCOL U11).
package golden

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// Entry is one recorded message.
type Entry struct {
	// Name has no spaces.
	Name  string
	Bytes []byte
}

const rule = "The bytes of a message never change: nodes of the release before could not read it, " +
	"or this program could not read theirs. " +
	"Give the new content a new kind of message, which old nodes answer with an error, and leave the old kind as it " +
	"is (node/chain/PROTOCOL.md, U11)."

// Check compares entries with those in a file of the test's directory. With update it writes the file instead. That is
// right for a new message, and for all others only as long as nothing is released.
func Check(tb testing.TB, file string, update bool, entries []Entry) {
	tb.Helper()
	if update {
		if err := os.WriteFile(file, encode(entries), 0o600); err != nil {
			tb.Fatal(err)
		}
		return
	}
	recorded, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		tb.Fatal(err)
	}
	for _, problem := range compare(string(recorded), entries) {
		tb.Errorf("%s: %s", file, problem)
	}
}

func encode(entries []Entry) []byte {
	var out strings.Builder
	for _, e := range entries {
		out.WriteString(e.Name + " " + hex.EncodeToString(e.Bytes) + "\n")
	}
	return []byte(out.String())
}

// compare returns the differences between the content of a file and the entries.
func compare(recorded string, entries []Entry) (problems []string) {
	old := map[string]string{}
	for line := range strings.Lines(recorded) {
		name, text, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		old[name] = text
	}
	seen := map[string]bool{}
	for _, e := range entries {
		want, known := old[e.Name]
		got := hex.EncodeToString(e.Bytes)
		switch {
		case seen[e.Name]:
			problems = append(problems, fmt.Sprintf("the test has %s twice", e.Name))
		case !known:
			problems = append(problems, fmt.Sprintf("%s is not recorded yet: run this test with -update", e.Name))
		case got != want:
			problems = append(problems, fmt.Sprintf("%s has changed. %s\n  now      %s\n  recorded %s", e.Name, rule,
				got, want))
		}
		seen[e.Name] = true
	}
	for line := range strings.Lines(recorded) {
		if name, _, _ := strings.Cut(line, " "); !seen[name] {
			problems = append(problems, fmt.Sprintf("%s is gone. %s", name, rule))
		}
	}
	return problems
}
