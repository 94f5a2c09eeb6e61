package driver

import (
	"log"
	"strings"
	"time"

	"github.com/rs/zerolog"
)

// gossipLog converts the log lines of memberlist ("[WARN] memberlist: text"). It limits lines with the same
// beginning, because anybody who can reach the port can cause some of them.
type gossipLog struct {
	log   zerolog.Logger
	limit *limiter
}

func newGossipLog(l zerolog.Logger) *log.Logger {
	return log.New(&gossipLog{log: l, limit: newLimiter(10 * time.Second)}, "", 0)
}

// Write implements io.Writer for one line.
func (g *gossipLog) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	level := zerolog.InfoLevel
	if tag, rest, ok := strings.Cut(text, "] "); ok && strings.HasPrefix(tag, "[") {
		text = rest
		switch tag[1:] {
		case "DEBUG":
			level = zerolog.DebugLevel
		case "WARN":
			level = zerolog.WarnLevel
		case "ERR", "ERROR":
			level = zerolog.ErrorLevel
		}
	}
	text = strings.TrimPrefix(text, "memberlist: ")
	if level >= g.log.GetLevel() && g.limit.allow(text[:min(len(text), 40)]) {
		g.log.WithLevel(level).Str("part", "gossip").Msg(text)
	}
	return len(line), nil
}
