package driver

import (
	"cmp"
	"context"
	"log"
	"log/slog"
	"slices"
	"strings"
	"time"
)

// Logger returns [Options.Logger], filtered by [Config.LogLevel].
func (n *Node) Logger() *slog.Logger { return n.log }

// withLevel returns a logger that drops records below the given level. If l is nil, it uses slog.Default().
func withLevel(l *slog.Logger, least slog.Level) *slog.Logger {
	return slog.New(levelHandler{cmp.Or(l, slog.Default()).Handler(), least})
}

type levelHandler struct {
	slog.Handler
	minLevel slog.Level
}

func (l levelHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= l.minLevel && l.Handler.Enabled(ctx, level)
}

func (l levelHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return levelHandler{l.Handler.WithAttrs(attrs), l.minLevel}
}

func (l levelHandler) WithGroup(name string) slog.Handler {
	return levelHandler{l.Handler.WithGroup(name), l.minLevel}
}

// gossipLog converts memberlist's log lines ("[WARN] memberlist: text") to slog records. It rate-limits lines that
// share a prefix, because a faulty peer can trigger some of them with every packet.
type gossipLog struct {
	log   *slog.Logger
	limit *logLimiter
}

// unreachablePeerLogs lists substrings of memberlist's log lines about unresponsive peers. We log those lines at debug
// level, because [Node.Members] reports the same information more usefully.
var unreachablePeerLogs = []string{"Push/Pull with", "Refuting a", "Failed to send"}

// unencryptedWarning is the warning that memberlist logs on a public address if it has no keyring. We drop it, because
// [gossipTransport] encrypts all of memberlist's traffic.
const unencryptedWarning = "Binding to public address without encryption"

func newGossipLog(l *slog.Logger) *log.Logger {
	return log.New(&gossipLog{log: l, limit: newLogLimiter(10 * time.Second)}, "", 0)
}

// Write implements io.Writer. Each call must pass exactly one log line.
func (g *gossipLog) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	if strings.Contains(text, unencryptedWarning) {
		return len(line), nil
	}
	level := slog.LevelInfo
	if tag, rest, ok := strings.Cut(text, "] "); ok && strings.HasPrefix(tag, "[") {
		text = rest
		switch tag[1:] {
		case "DEBUG":
			level = slog.LevelDebug
		case "WARN", "ERR", "ERROR": // only a warning, because elections do not depend on memberlist
			level = slog.LevelWarn
		}
	}
	if slices.ContainsFunc(unreachablePeerLogs, func(part string) bool { return strings.Contains(text, part) }) {
		level = slog.LevelDebug
	}
	text = strings.TrimPrefix(text, "memberlist: ")
	if g.log.Enabled(context.Background(), level) && g.limit.allow(text[:min(len(text), 40)]) {
		g.log.Log(context.Background(), level, text, "component", "gossip")
	}
	return len(line), nil
}
