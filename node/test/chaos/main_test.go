package main

import (
	"os"
	"strings"
	"testing"
)

func TestRepeatCommand(t *testing.T) {
	const flags = "--accounts 7 --hold 3s --nodes 5 --overlap 0 --seed 9 --soak"
	s, _, err := parse(append(strings.Fields(flags), "--baton", os.Args[0], "--out", t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	if want := "baton-chaos " + flags; s.command != want {
		t.Errorf("got %q, want %q", s.command, want)
	}
	if s, _, err = parse([]string{"--baton", os.Args[0]}); err != nil || !strings.Contains(s.command, "--seed ") {
		t.Errorf("the command lacks the generated seed: %+v, %v", s, err)
	}
}
