package catchup

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/statesync"
)

// Mode is how a node that has nothing, or is far behind, catches up. Zero is invalid.
type Mode uint8

// The modes.
const (
	// ModeState installs the state of the newest final block that others offer, and executes the blocks after it.
	ModeState Mode = iota + 1
	// ModeBlock executes every block from genesis on.
	ModeBlock
	// ModeArchive is ModeBlock, and keeps all blocks and all states.
	ModeArchive
	// ModeFrom installs the state of a given height and executes every block after it. If no other node has that state,
	// it is the newest one below, or else the first one above. With a Pin, a state above must not be above the Pin.
	ModeFrom
)

const fromPrefix = "from:"

// String returns the name of the mode, for ModeFrom without the height.
func (m Mode) String() string {
	switch m {
	case ModeState:
		return "state"
	case ModeBlock:
		return "block"
	case ModeArchive:
		return "archive"
	case ModeFrom:
		return "from"
	}
	return fmt.Sprintf("Mode(%d)", uint8(m))
}

// ParseMode reads "state", "block", "archive" or "from:HEIGHT". The height is 0 for all but the last.
func ParseMode(text string) (Mode, block.Height, error) {
	for _, m := range []Mode{ModeState, ModeBlock, ModeArchive} {
		if text == m.String() {
			return m, 0, nil
		}
	}
	if digits, ok := strings.CutPrefix(text, fromPrefix); ok {
		if h, err := strconv.ParseUint(digits, 10, 64); err == nil && h > 0 {
			return ModeFrom, block.Height(h), nil
		}
	}
	return 0, 0, fmt.Errorf("%.40q: must be state, block, archive or from:HEIGHT with a height of at least 1", text)
}

// Config says how a node catches up, and what it serves to others that do.
type Config struct {
	Mode Mode
	// From is the height of ModeFrom.
	From block.Height
	// Pin is a trusted block. The node stops if its own chain, or the chain that it is offered, has another block at
	// that height. The zero value is none.
	Pin statesync.TrustedBlock
	// Listen is the host:port of a read-only listener for nodes that are no members, "" for none.
	Listen string
	// Rate bounds the bytes per second that this node serves to all others together. 0: no bound.
	Rate int
	// Sources are the URLs of such listeners. They are asked besides the members.
	Sources []string
}

// DefaultConfig installs snapshots, and serves members.
func DefaultConfig() Config { return Config{Mode: ModeState, Rate: 32 << 20} }

// minRate is too little for any node to catch up.
const minRate = 64 << 10

// Validate reports every value that is out of bounds.
func (c Config) Validate() error {
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf("sync: "+format, args...)) }
	if c.Mode < ModeState || c.Mode > ModeFrom {
		bad("mode is %v: must be state, block, archive or from", c.Mode)
	}
	if (c.Mode == ModeFrom) != (c.From > 0) {
		bad("mode %v with height %d: from, and only from, has one of at least 1", c.Mode, c.From)
	}
	if (c.Pin.Height > 0) == c.Pin.Hash.IsZero() {
		bad("pin %d/%v: must have a height of at least 1 and a hash", c.Pin.Height, c.Pin.Hash)
	}
	if c.Listen != "" {
		if _, _, err := net.SplitHostPort(c.Listen); err != nil {
			bad("listen on %q: %w", c.Listen, err)
		}
	}
	if c.Rate != 0 && c.Rate < minRate {
		bad("rate of %d bytes per second: must be at least %d, or 0 for no bound", c.Rate, minRate)
	}
	for _, source := range c.Sources {
		if u, err := url.Parse(source); err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" {
			bad("source %q: must be an http or https URL", source)
		}
	}
	return errors.Join(errs...)
}
