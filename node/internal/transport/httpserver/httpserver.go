// Package httpserver has what the HTTP servers of a node share: a server with limits, the log for messages of net/http,
// and the reaction to a broken invariant.
package httpserver

import (
	"fmt"
	stdlog "log"
	"strings"

	"github.com/rs/zerolog"
)

// ErrorLog returns a logger for [http.Server.ErrorLog]. It writes to log at level debug, since any client can cause
// such messages.
func ErrorLog(log zerolog.Logger) *stdlog.Logger { return stdlog.New(debugWriter{log}, "", 0) }

type debugWriter struct{ log zerolog.Logger }

func (w debugWriter) Write(p []byte) (int, error) {
	w.log.Debug().Str("http", strings.TrimSuffix(string(p), "\n")).Msg("connection")
	return len(p), nil
}

// brokenInvariant is in the text of each panic with which a package of baton says that its own code is wrong.
const brokenInvariant = "invariant broken: "

// EndIfBroken ends the process when fault, which recover returned in a handler, is a broken invariant. The package that
// panicked may hold a lock, and what it would do next cannot be trusted. net/http recovers from a panic of a handler
// and goes on, so the panic is repeated on another goroutine.
func EndIfBroken(fault any) {
	if text := fmt.Sprint(fault); strings.Contains(text, brokenInvariant) {
		go panic(text)
		select {}
	}
}
