//go:build unix

package shellquote

import (
	"os/exec"
	"strings"
	"testing"
)

func TestShellReadsTheOriginalWord(t *testing.T) {
	for _, word := range []string{
		"", "plain", "two words", "three   spaces", "it's", `"`, `a\b`, "*", "[s]hellquote.go", "a?c", "~", "$HOME",
		"`id`", "a;b", "a&b", "a|b", "#a", "{a,b}", "(a)", "a>b", "!", "grüße",
	} {
		reflowed := strings.Join(strings.Fields(Word(word)), " ")
		out, err := exec.CommandContext(t.Context(), "sh", "-c", "printf '<%s>' first "+reflowed).Output()
		if want := "<first><" + word + ">"; err != nil || string(out) != want {
			t.Errorf("the shell read %s as %s, want %s; error: %v", reflowed, out, want, err)
		}
	}
}

func TestArguments(t *testing.T) {
	for _, tt := range [][2]string{
		{Path("/etc/a:b"), "/etc/a:b"},
		{Path("new/12:00"), "new/12:00"},
		{Path("12:00/node1"), "./12:00/node1"},
		{Path("-new dir"), "'./-new dir'"},
		{Remote("192.0.2.1", "/etc/baton/"), "root@192.0.2.1:/etc/baton/"},
		{Remote("fd00::1", ""), "'root@[fd00::1]:'"},
	} {
		if tt[0] != tt[1] {
			t.Errorf("got %s, want %s", tt[0], tt[1])
		}
	}
}
