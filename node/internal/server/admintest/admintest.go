// Package admintest serves a real admin socket without running a node. It exists for the tests of commands.
package admintest

import (
	"context"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/server"
)

// Serve serves the admin socket in dataDir, backed by b, until the test ends.
func Serve(tb testing.TB, dataDir string, b server.AdminBackend) {
	tb.Helper()
	s := server.NewAdmin(dataDir, b, zerolog.Nop())
	if err := s.Start(tb.Context()); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Shutdown(context.WithoutCancel(tb.Context())); err != nil {
			tb.Error(err)
		}
	})
}
