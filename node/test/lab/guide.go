package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// guideDir is the directory that guide paths are relative to.
const guideDir = "../../docs"

// block is a shell script together with the machines to run it on.
type block struct {
	location string // file and line
	heading  string
	on       []string
	script   string
	want     string // lines that each machine must print
}

// guidePart matches either a heading, or a fenced code block and the optional text block that follows it.
var guidePart = regexp.MustCompile("(?ms)^#+ ([^\n]*)|^ *```([^\n]*)\n(.*?)^ *```\n(?: *```text\n(.*?)^ *```\n)?")

// readGuide returns the sh code blocks in a guide. It returns an error if a block does not name its machines.
func readGuide(file string) ([]block, error) {
	data, err := os.ReadFile(filepath.Join(guideDir, file))
	if err != nil {
		return nil, err
	}
	text := string(data)
	var blocks []block
	heading := ""
	for _, at := range guidePart.FindAllStringIndex(text, -1) {
		m := guidePart.FindStringSubmatch(text[at[0]:at[1]])
		if heading = cmp.Or(m[1], heading); !strings.HasPrefix(m[2], "sh") {
			continue
		}
		place := fmt.Sprint(file, ":", strings.Count(text[:at[0]], "\n")+1)
		first, script, _ := strings.Cut(m[3], "\n")
		on, ok := strings.CutPrefix(strings.TrimSpace(first), "# on ")
		if !ok {
			return nil, fmt.Errorf(`%s: the block does not start with "# on MACHINE"`, place)
		}
		blocks = append(blocks, block{place, heading, strings.Split(on, ", "), script, m[4]})
	}
	return blocks, nil
}

// chapter returns the blocks under a heading in a guide. It returns an error if there are none.
func chapter(file, heading string) ([]block, error) {
	blocks, err := readGuide(file)
	blocks = slices.DeleteFunc(blocks, func(b block) bool { return b.heading != heading })
	if err == nil && len(blocks) == 0 {
		err = fmt.Errorf("%s has no commands under the heading %q", file, heading)
	}
	return blocks, err
}

// deployment returns the blocks that start the deployment guide's cluster.
func deployment() ([]block, error) { return readGuide("operating/deploy.md") }

// firstMissingLine returns the first line of want that is absent from got or out of order, or "" if all lines match.
func firstMissingLine(want, got string) string {
	for line := range strings.Lines(want) {
		line = strings.TrimSpace(line)
		pattern := `(?m)^\s*` + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + ` *$`
		at := regexp.MustCompile(pattern).FindStringIndex(got)
		if at == nil {
			return line
		}
		got = got[at[1]:]
	}
	return ""
}
