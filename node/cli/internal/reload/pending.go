package reload

import (
	"io/fs"
	"os"
	"slices"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
)

// restartTracker tracks changes on disk that take effect only after a restart.
type restartTracker struct {
	executable string
	program    fs.FileInfo // the executable at startup; nil if unknown
	config     fs.FileInfo // the config file as of the last time that values was loaded
	values     map[string]string
	// unapplied lists the keys that the last reload could not apply. contents lists those of them for which only the
	// contents of a file have changed, such as keys.node.
	unapplied, contents []string
}

func newRestartTracker() (p restartTracker) {
	p.executable, _ = os.Executable() // on error, we just cannot detect a replaced binary
	p.program, _ = os.Stat(p.executable)
	return p
}

// recordReload remembers the keys that a reload could not apply, and the config values that it read.
func (r *Reloader) recordReload(unapplied []string, values map[string]string) {
	p := &r.pending
	p.values = values
	p.unapplied = unapplied
	p.contents = slices.DeleteFunc(slices.Clone(unapplied), func(key string) bool {
		return r.values[key] != values[key]
	})
}

// ReportPendingRestart tells n which changes to its config file and its executable need a restart, and whether a
// restart would fail. It applies nothing, and is cheap enough to call every second. Only [Reloader.Apply] lists a
// replaced key file among the changes.
func (r *Reloader) ReportPendingRestart(n Node) {
	p := &r.pending
	if info, err := os.Stat(r.file); err == nil && !isFileUnchanged(p.config, info) {
		p.config = info
		if c, err := r.binary.Load(r.file); err == nil { // reportRestartError reports an invalid file
			r.followPeers(c)
			p.values = c.Values()
		}
	}
	changes := slices.Clone(p.contents)
	for key, value := range p.values {
		if value != r.values[key] && (slices.Contains(p.unapplied, key) || !slices.Contains(config.Reloadable(), key)) {
			changes = append(changes, key)
		}
	}
	if info, err := os.Stat(p.executable); err == nil && p.program != nil && !isFileUnchanged(p.program, info) {
		changes = append(changes, api.PendingProgram)
	}
	slices.Sort(changes)
	n.SetPendingRestart(slices.Compact(changes))
	r.reportRestartError(n)
}

// followPeers treats election.expect and election.max_voters in next as applied if they have merely followed the length
// of peers, as they do after `member sync`. A member needs no restart for that: it never bootstraps again, and it
// promotes the nodes that an operator has added regardless of its limit.
func (r *Reloader) followPeers(next *config.Config) {
	want := config.ResizeElection(r.election, len(next.Peers))
	if next.Election.Expect != want.Expect || next.Election.MaxVoters != want.MaxVoters {
		return
	}
	r.election = want
	values := next.Values()
	for _, key := range []string{"election.expect", "election.max_voters"} {
		r.values[key] = values[key]
	}
}

// isFileUnchanged reports whether a file has been neither replaced nor modified. before may be nil.
func isFileUnchanged(before, now fs.FileInfo) bool {
	return os.SameFile(before, now) && before.ModTime().Equal(now.ModTime()) && before.Size() == now.Size()
}
