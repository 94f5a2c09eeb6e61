// Package httpserver contains the code shared by a node's HTTP servers: a server with resource limits, a logger for
// net/http's own messages, and the handling of panics caused by broken invariants.
package httpserver

import (
	"fmt"
	stdlog "log"
	"strings"

	"github.com/rs/zerolog"
)

// ErrorLog returns a logger for [http.Server.ErrorLog]. It logs at debug level, because any client can trigger these
// messages.
func ErrorLog(log zerolog.Logger) *stdlog.Logger { return stdlog.New(debugWriter{log}, "", 0) }

type debugWriter struct{ log zerolog.Logger }

func (w debugWriter) Write(p []byte) (int, error) {
	w.log.Debug().Str("http", strings.TrimSuffix(string(p), "\n")).Msg("HTTP server reported an error")
	return len(p), nil
}

// brokenInvariant is the substring that identifies a panic raised by an invariant check in any baton package.
const brokenInvariant = "invariant broken: "

// CrashOnBrokenInvariant terminates the process if fault, a value recovered in an HTTP handler, comes from a broken
// invariant. It is unsafe to continue, because the package that panicked may still hold a lock and its state cannot be
// trusted. net/http would recover from a panic in the handler, so CrashOnBrokenInvariant panics again on a separate
// goroutine.
func CrashOnBrokenInvariant(fault any) {
	if text := fmt.Sprint(fault); strings.Contains(text, brokenInvariant) {
		go panic(text)
		select {}
	}
}
