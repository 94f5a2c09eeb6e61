// Package shellquote formats values for the command lines that baton prints, so that an operator can paste them into a
// POSIX shell.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package shellquote

import "strings"

// safe contains the characters that no shell interprets within a word.
const safe = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+@%:,./"

// Word returns s as a single shell word. It adds quotes only if they are needed.
func Word(s string) string {
	if s != "" && strings.Trim(s, safe) == "" {
		return s
	}
	s = strings.ReplaceAll(s, "'", `'\''`)
	// Error messages are reflowed into one line, which would merge adjacent spaces.
	for strings.Contains(s, "  ") {
		s = strings.ReplaceAll(s, "  ", " '' ")
	}
	return "'" + s + "'"
}

// Path is like [Word], for a local path that is used as a positional argument. It prepends "./" if the path could be
// mistaken for a flag or, by scp, for a remote path.
func Path(path string) string {
	if first, _, _ := strings.Cut(path, "/"); strings.HasPrefix(first, "-") || strings.Contains(first, ":") {
		path = "./" + path
	}
	return Word(path)
}

// Remote returns the scp argument for a path on a host, as root. Unlike ssh, scp requires brackets around an IPv6
// address.
func Remote(host, path string) string {
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return Word("root@" + host + ":" + path)
}
