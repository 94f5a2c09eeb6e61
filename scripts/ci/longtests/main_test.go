package main

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestSelection(t *testing.T) {
	const tests = `package p
		func TestA() { f() }
		func FuzzB() { for _, c := range cases { c.run() } }`
	for _, c := range []struct{ name, helpers, want string }{
		{"unused", `func g() { testing.Short() }`, ""},
		{"direct", `func TestC() { testing.Short() }`, "TestC"},
		{"recursive helpers", `func f() { g() }; func g() { f(); testing.Short() }`, "TestA"},
		{"method", `func (T) run() { testing.Short() }`, "FuzzB"},
		{"table", `var cases = []T{{g}}; func g() { testing.Short() }`, "FuzzB"},
		{"TestMain", `func TestMain() { quick = testing.Short() }`, "FuzzB TestA TestMain"},
		{"init", `func init() { quick = testing.Short }`, "FuzzB TestA"},
	} {
		got, err := longTests(fstest.MapFS{
			"p_test.go":       {Data: []byte(tests)},
			"helpers_test.go": {Data: []byte("package p\n" + c.helpers)},
		})
		if err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, %v; want %s", c.name, got, err, c.want)
		}
	}
}

func TestEachTestIsInOneShard(t *testing.T) {
	got, want := patterns([]string{"TestA", "TestB", "TestC"}, 2), []string{"^(TestA|TestC)$", "^(TestB)$"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
