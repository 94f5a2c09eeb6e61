// Package admintest serves a real admin socket without a node, for the tests of commands. These cannot import the
// server, which is internal to node.
package admintest

import (
	"context"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/server"
)

// Backend answers the requests in place of a node.
type Backend = server.AdminBackend

// Serve serves the admin socket of a data directory until the test ends.
func Serve(tb testing.TB, dataDir string, b Backend) {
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
