// Package sample contains a test with each outcome, for TestParts.
package sample

import "testing"

func TestPass(t *testing.T) { t.Run("long", TestLong) }

func TestFail(t *testing.T) { t.Error("wrong sum") }

func TestLong(t *testing.T) {
	t.Parallel()
	t.Skip("too long for -short")
}

func TestNeedsRoot(t *testing.T) {
	t.Log("this message names a flag, but is not the reason: running with -short")
	t.Skip("needs root")
}

func TestNeedsTool(t *testing.T) {
	t.Run("nginx", func(t *testing.T) { t.Skip("needs nginx") })
}
