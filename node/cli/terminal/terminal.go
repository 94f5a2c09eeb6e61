// Package terminal sanitizes text from clients and other machines, so that it cannot inject control sequences into an
// operator's terminal. It also formats log output for terminals and for the systemd journal.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package terminal

import (
	"bytes"
	"io"
	"strings"
	"time"
	"unicode"

	"github.com/coreos/go-systemd/v22/journal"
	"github.com/rs/zerolog"
)

// IsPrintable reports whether r is safe to print on a terminal: a graphic character, a newline or a tab.
func IsPrintable(r rune) bool { return r == '\n' || r == '\t' || unicode.IsGraphic(r) }

// Sanitize returns text with every character that fails IsPrintable replaced by a question mark.
func Sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if !IsPrintable(r) {
			return '?'
		}
		return r
	}, text)
}

// sanitizeLogMessage sanitizes a log message for zerolog.ConsoleWriter, which escapes the fields but not the message.
// The result is always a single line, so that a message cannot forge another log entry.
func sanitizeLogMessage(message any) string {
	text, _ := message.(string)
	return Sanitize(strings.ReplaceAll(text, "\n", "; "))
}

// NewLogWriter returns a zerolog writer that formats log events and writes them to the given writer, which must lead
// to stderr. The output is JSON unless console is set. If stderr is connected to the systemd journal, each line is
// prefixed with its priority. Each line is emitted in a single write.
func NewLogWriter(to io.Writer, console bool, timeFormat string) zerolog.LevelWriter {
	return logWriter{Writer: to, console: console, timeFormat: timeFormat, journal: stderrIsJournald()}
}

type logWriter struct {
	io.Writer
	console, journal bool
	timeFormat       string
}

// WriteLevel implements zerolog.LevelWriter.
func (w logWriter) WriteLevel(level zerolog.Level, event []byte) (int, error) {
	var line bytes.Buffer
	if w.journal {
		line.WriteString(journaldPriority(level))
	}
	var format io.Writer = &line
	if w.console {
		format = zerolog.ConsoleWriter{
			Out: &line, NoColor: true, TimeFormat: w.timeFormat, TimeLocation: time.UTC,
			FormatMessage: sanitizeLogMessage,
		}
	}
	n, err := format.Write(event)
	if err == nil {
		_, err = w.Write(line.Bytes())
	}
	return n, err
}

// ErrorPrefix returns the prefix for an error line on stderr: the error priority if stderr is connected to the systemd
// journal, and "" otherwise.
func ErrorPrefix() string {
	if stderrIsJournald() {
		return journaldPriority(zerolog.ErrorLevel)
	}
	return ""
}

func stderrIsJournald() bool {
	is, _ := journal.StderrIsJournalStream() // false on error
	return is
}

// journaldPriority returns the sd-daemon(3) priority prefix for a log level. The journal treats a line without a prefix
// as info.
func journaldPriority(level zerolog.Level) string {
	switch level {
	case zerolog.TraceLevel, zerolog.DebugLevel:
		return "<7>"
	case zerolog.WarnLevel:
		return "<4>"
	case zerolog.ErrorLevel, zerolog.FatalLevel, zerolog.PanicLevel:
		return "<3>"
	default:
		return ""
	}
}
