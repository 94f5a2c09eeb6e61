// Package terminal keeps the bytes of clients and of other machines from controlling the terminal of an operator.
// It also formats the log for a terminal and for the journal.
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

// IsPrintable reports whether a character only prints itself, or is a line feed or a tab.
func IsPrintable(r rune) bool { return r == '\n' || r == '\t' || unicode.IsGraphic(r) }

// Printable replaces all other characters by question marks.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !IsPrintable(r) {
			return '?'
		}
		return r
	}, text)
}

// logMessage is the FormatMessage of a zerolog.ConsoleWriter, which by itself quotes only the fields. The result is one
// line, so that no message can forge another one.
func logMessage(message any) string {
	text, _ := message.(string)
	return Printable(strings.ReplaceAll(text, "\n", "; "))
}

// NewLogWriter returns the writer of a logger whose lines reach stderr through to. The lines are JSON unless console is
// set. If stderr is the journal, each line begins with its priority. Each line is one write.
func NewLogWriter(to io.Writer, console bool, timeFormat string) zerolog.LevelWriter {
	return logWriter{Writer: to, console: console, timeFormat: timeFormat, journal: toJournal()}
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
		line.WriteString(priority(level))
	}
	var format io.Writer = &line
	if w.console {
		format = zerolog.ConsoleWriter{
			Out: &line, NoColor: true, TimeFormat: w.timeFormat, TimeLocation: time.UTC, FormatMessage: logMessage,
		}
	}
	n, err := format.Write(event)
	if err == nil {
		_, err = w.Write(line.Bytes())
	}
	return n, err
}

// ErrorPrefix returns the beginning of an error line on stderr: its priority if stderr is the journal, or else "".
func ErrorPrefix() string {
	if toJournal() {
		return priority(zerolog.ErrorLevel)
	}
	return ""
}

func toJournal() bool {
	is, _ := journal.StderrIsJournalStream() // false after an error
	return is
}

// priority returns the prefix of sd-daemon(3) for a level. A line without one has the priority info.
func priority(level zerolog.Level) string {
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
