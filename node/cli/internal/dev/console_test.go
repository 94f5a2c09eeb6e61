package dev

import (
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestNodeOutput(t *testing.T) {
	const rejection = `{"level":"debug","tx":"01","code":"malformed","reason":"two\nlines","payload":"{","message":"rejected transaction"}` + "\n"
	var out, stdout strings.Builder
	c, path := newConsole(io.MultiWriter(&out, &stdout), &out), filepath.Join(t.TempDir(), "log")
	write := func(id, text string) {
		l := &nodeLog{id: id, path: path, console: c}
		for i := range len(text) {
			_, _ = l.Write([]byte{text[i]})
		}
	}
	write("node1", "no newline"+rejection)
	c.open("banner\n")
	write("node2", rejection) // a copy of the first attempt
	write("node1", rejection) // a second attempt
	write("node1", `{"level":"info","message":"node started"}
{"level":"error","panic":"boom","stack":"main.book()\n","message":"the application panicked"}
`)
	const want = `banner
node1 | no newline
rejected  {: two lines (malformed)
rejected  {: two lines (malformed)
node1 error: the application panicked panic="boom"
node1 | main.book()
`
	if got := regexp.MustCompile(`(?m)^[\d:]{8}  `).ReplaceAllString(out.String(), ""); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := stdout.String(); !regexp.MustCompile(`^(.*rejected.*\n){2}$`).MatchString(got) {
		t.Errorf("stdout contains\n%s\nwant only the two rejections", got)
	}
	if write("node1", "\x1b[2J\n"); strings.Contains(out.String(), "\x1b") {
		t.Error("a terminal escape sequence was printed")
	}
}
