package runcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func TestLogger(t *testing.T) {
	var out bytes.Buffer
	held := &deferredWriter{to: &out}
	log := newLogger(held, config.Log{Level: "info", Format: "json"})
	log.Debug().Msg("not wanted")
	log.Info().Int("height", 3).Msg("first")
	if out.Len() > 0 {
		t.Errorf("written before it was released: %s", out.String())
	}
	if err := held.release(); err != nil {
		t.Fatal(err)
	}
	log.Warn().Msg("second")
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 2 {
		t.Fatalf("logged %q", lines)
	}
	clitest.MustContain(t, lines[0], `"height":3`, `"message":"first"`, `"time":"`)
	clitest.MustContain(t, lines[1], `"level":"warn"`)

	out.Reset()
	console := newLogger(&out, config.Log{Level: "debug", Format: "console"})
	console.Info().Str("component", "x").Msg("hello")
	clitest.MustContain(t, out.String(), "INF hello component=x")
	if stamp, _, _ := strings.Cut(out.String(), " "); len(stamp) != len("2026-01-02T15:04:05.000Z") {
		t.Errorf("time is %q", stamp)
	}
}

// Errors, JSON output and logs can all contain bytes chosen by a client, so each must escape terminal control
// characters.
func TestOutputEscapesControlCharacters(t *testing.T) {
	const hostile = "a\x1b[2J\r\u009b\u202e\U000e0001\x7fé"
	var asJSON, logged strings.Builder
	cmd := &cobra.Command{}
	cmd.SetOut(&asJSON)
	var decoded string
	if err := errors.Join(output.JSON(cmd, hostile), json.Unmarshal([]byte(asJSON.String()), &decoded)); err != nil ||
		decoded != hostile {
		t.Errorf("the JSON is that of %q: %v", decoded, err)
	}
	log := newLogger(&logged, config.Log{Level: "info", Format: "console"})
	log.Info().Str("field", hostile).Err(errors.New(hostile)).Msg(hostile)
	for _, text := range []string{cmdutil.OneLine(errors.New(hostile)), asJSON.String(), logged.String()} {
		if strings.ContainsAny(text, "\x1b\r\u009b\u202e\U000e0001\x7f") || !strings.Contains(text, "é") {
			t.Errorf("the output is %q", text)
		}
	}
}
