package supervise

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
)

// maxLineBytes is the maximum size of a message from a worker. It is enough for 64 members with 256-byte addresses.
const maxLineBytes = 64 << 10

// File descriptors of a worker.
const (
	toSupervisorFD   = 3
	fromSupervisorFD = 4
	sharedMemoryFD   = 5
	crashOutputFD    = 6
)

// Commands that the supervisor sends to the worker.
const (
	stopLine   = "stop\n"
	reloadLine = "reload\n"
)

// Hello is the message that a worker sends once it has created its node.
type Hello struct {
	// Notice is the worker's signed exit notice.
	Notice []byte `json:"notice"`
	// Source is the address from which to send the notice. The zero value lets the kernel choose.
	Source netip.Addr `json:"source,omitzero"`
	// LogLevel and LogFormat come from the node's config. The supervisor applies them to its own log.
	LogLevel  string `json:"log_level"`
	LogFormat string `json:"log_format"`
}

// message is one line sent by a worker to its supervisor. Exactly one field is set.
type message struct {
	Hello     *Hello   `json:"hello,omitempty"`
	Targets   []string `json:"targets,omitempty"`
	Ready     bool     `json:"ready,omitempty"`
	Stopping  bool     `json:"stopping,omitempty"`
	Exiting   bool     `json:"exiting,omitempty"`
	Heartbeat bool     `json:"heartbeat,omitempty"`
	// Reloading is the time when the worker started to reload its config, in microseconds of the monotonic clock. Ready
	// ends the reload.
	Reloading int64 `json:"reloading,omitempty"`
	// Status is a status line for the service manager. It may be sent before Hello.
	Status string `json:"status,omitempty"`
	// Level is the new log level.
	Level *Level `json:"level,omitempty"`
}

// sdNotifyState formats m as an sd_notify message for the service manager. It returns "" if m is meant only for the
// supervisor.
func (m message) sdNotifyState() string {
	switch {
	case m.Ready:
		return "READY=1"
	case m.Stopping:
		return "STOPPING=1"
	case m.Heartbeat:
		return "WATCHDOG=1"
	case m.Reloading != 0: // works with Type=notify, and with notify-reload since systemd 253
		return fmt.Sprintf("RELOADING=1\nMONOTONIC_USEC=%d", m.Reloading)
	case m.Status != "":
		return "STATUS=" + m.Status
	}
	return ""
}

// Level contains the log level and format.
type Level struct {
	Level  string `json:"level"`
	Format string `json:"format"`
}

// errBadLine is returned by readMessages for an invalid line.
var errBadLine = errors.New("invalid message from the worker")

// readMessages calls got with each message until the pipe is closed. It returns nil if the pipe was closed between two
// lines.
func readMessages(r io.Reader, got func(message)) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, 4096), maxLineBytes)
	for lines.Scan() {
		var m message
		if err := json.Unmarshal(lines.Bytes(), &m); err != nil {
			return fmt.Errorf("%w: %w", errBadLine, err)
		}
		got(m)
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read from worker: %w", err)
	}
	return nil
}
