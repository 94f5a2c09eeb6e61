package chain_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// t stands in for the *testing.T that a real test passes to apptest.New. It panics where a test would fail.
var t exampleTB

type exampleTB struct{ testing.TB }

func (exampleTB) Helper()                           {}
func (exampleTB) Context() context.Context          { return context.Background() }
func (exampleTB) Cleanup(func())                    {}
func (exampleTB) Fatal(args ...any)                 { panic(fmt.Sprint(args...)) }
func (exampleTB) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// TempDir returns a path without creating it. Only the SQL index would use it, and no example has an index.
func (exampleTB) TempDir() string { return filepath.Join(os.TempDir(), "unused") }
