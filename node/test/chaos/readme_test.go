package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The README's chaos command must use valid flags and an existing kind of fault.
func TestReadmeCommand(t *testing.T) {
	readme, err := os.ReadFile("../../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`make chaos DURATION=(\S+) CHAOSFLAGS='(.*)'`).FindStringSubmatch(string(readme))
	if m == nil {
		t.Fatal("the README contains no chaos command")
	}
	if _, _, err := parse(append(strings.Fields(m[2]), "--duration", m[1], "--baton", os.Args[0])); err != nil {
		t.Error(err)
	}
}
