package command

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
)

// service is how systemd runs a config file. The zero value stands for a node that the caller runs itself.
type service struct {
	user        string
	credentials []string // files that systemd reads for the node
	stateDir    string   // systemd creates this directory, and hands it to the user
}

// unitDirs have the units of packages and of the operator, in the order in which they apply.
var unitDirs = []string{"/lib/systemd/system", "/usr/lib/systemd/system", "/etc/systemd/system"}

// serviceOf returns the packaged service that runs a config file.
func (p *Program) serviceOf(file string) service {
	path, _ := filepath.Abs(file) // without it no service matches
	name, instance := p.Name, ""
	units := []string{name + ".service"}
	if filepath.Dir(filepath.Dir(path)) == p.ConfigDir() {
		instance = filepath.Base(filepath.Dir(path))
		units = []string{name + "@.service", name + "@" + instance + ".service"}
	} else if filepath.Dir(path) != p.ConfigDir() {
		return service{}
	}
	var texts []string
	for _, unit := range units {
		for _, dir := range unitDirs {
			if text, err := os.ReadFile(filepath.Join(dir, unit)); err == nil {
				texts = []string{string(text)}
			}
		}
	}
	for _, unit := range units {
		more, _ := filepath.Glob(filepath.Join(unitDirs[len(unitDirs)-1], unit+".d", "*.conf"))
		for _, path := range more {
			text, _ := os.ReadFile(path) // an unreadable file has no settings
			texts = append(texts, string(text))
		}
	}
	return parseUnit(strings.ReplaceAll(strings.Join(texts, "\n"), "%i", instance))
}

func parseUnit(text string) (s service) {
	for line := range strings.Lines(text) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), "="); {
		case key == "User":
			s.user = value
		case key == "StateDirectory" && value != "":
			s.stateDir = filepath.Join("/var/lib", value)
		case key == "LoadCredential" && value == "":
			s.credentials = nil
		case key == "LoadCredential":
			_, from, _ := strings.Cut(value, ":")
			s.credentials = append(s.credentials, from)
		}
	}
	return s
}

// checkAccess returns an error if the user of the service cannot read the files of a node, or cannot write to its
// directories. name replaces the user of the unit. It returns the user as whom it has checked, "" for the caller.
func (p *Program) checkAccess(file string, c *config.Config, name string) (as string, err error) {
	s := p.serviceOf(file)
	if name != "" {
		s.user = name
	}
	paths := c.Paths()
	read := slices.DeleteFunc(append([]string{file}, c.Files()...), func(path string) bool {
		abs, _ := filepath.Abs(path)
		_, err := os.Stat(path)
		return err != nil || slices.Contains(s.credentials, abs)
	})
	write := []string{paths.DataDir}
	if !c.Replica() {
		write = append(write, paths.StateDir)
	}
	if s.user == "" {
		return "", tryAccess(read, write, paths.DataDir)
	}
	u, err := user.Lookup(s.user)
	if err != nil {
		return "", fmt.Errorf("the user of the service: %w", err)
	}
	if euid := os.Geteuid(); name == "" && euid != 0 && fmt.Sprint(euid) != u.Uid {
		return "", tryAccess(read, nil, "") // only root can check for the service
	}
	if info, err := os.Stat(s.stateDir); s.stateDir != "" &&
		(err != nil || fmt.Sprint(info.Sys().(*syscall.Stat_t).Uid) != u.Uid) {
		write = slices.DeleteFunc(write, func(dir string) bool { return strings.HasPrefix(dir+"/", s.stateDir+"/") })
	}
	if err := asUser(u, func() error { return tryAccess(read, write, paths.DataDir) }); err != nil {
		return "", fmt.Errorf("as the user %s: %w; use chown or chmod", u.Username, err)
	}
	return u.Username, nil
}

// tryAccess opens files, and makes a file in each directory, or in the nearest one above it that exists. If dataDir is
// among the directories, its files must be writable.
func tryAccess(files, directories []string, dataDir string) error {
	if !slices.Contains(directories, dataDir) {
		dataDir = ""
	}
	var errs []error
	try := func(path string, flag int) bool {
		f, err := os.OpenFile(path, flag, 0)
		if err == nil {
			err = f.Close()
		}
		if errors.Is(err, fs.ErrPermission) {
			errs = append(errs, err)
		}
		return !errors.Is(err, fs.ErrPermission)
	}
	for _, path := range files {
		try(path, os.O_RDONLY)
	}
	entries, _ := os.ReadDir(dataDir) // the attempt to write reports the reason
	for _, e := range entries {
		// To close the lock file would release the lock of a node in this process.
		if e.Type().IsRegular() && e.Name() != "LOCK" && !try(filepath.Join(dataDir, e.Name()), os.O_RDWR) {
			break // one example is enough
		}
	}
	for _, dir := range directories {
		f, err := os.CreateTemp(existingDir(dir), ".probe-*")
		if err == nil {
			err = errors.Join(f.Close(), os.Remove(f.Name()))
		}
		if failed, ok := errors.AsType[*fs.PathError](err); ok {
			errs = append(errs, fmt.Errorf("write to %s: %w", existingDir(dir), failed.Err))
		}
	}
	return errors.Join(errs...)
}

// existingDir returns dir, or the nearest directory above it that exists.
func existingDir(dir string) string {
	for dir != filepath.Dir(dir) {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		dir = filepath.Dir(dir)
	}
	return dir
}

// comparison is how the files of a node differ from the running cluster.
type comparison struct {
	// Compared are the other nodes that have answered.
	Compared []string `json:"compared"`
	// Differences do not keep the node from working. A rolling change of a setting has them.
	Differences []string `json:"differences"`

	fatal []error
}

// compareWithCluster compares the files of a processor with the other nodes that run.
func (f *adminFlags) compareWithCluster(ctx context.Context, files *config.Node) comparison {
	out := comparison{Compared: []string{}, Differences: []string{}}
	answers, err := inspect[api.Settings](ctx, f, api.TopicSettings)
	if err != nil {
		out.Differences = append(out.Differences, "not compared with the cluster: "+oneLine(err))
	}
	cfg := withStoredPeers(files)
	own := cfg.Settings(files.GossipKeys)
	own.Genesis, _ = f.program.genesisHash(files.Genesis) // zero for a program without the first version
	by := map[string][]string{}                           // the nodes that have each difference
	fatal := map[string]bool{}
	for _, a := range answers {
		var texts []string
		switch {
		case a.ID == cfg.ID && a.Value != nil && a.Value.Tokens != own.Tokens:
			texts = []string{"api.tokens has changed, and needs `baton reload`"}
		case a.ID == cfg.ID:
		case a.Error == node.KeyRefused:
			texts = []string{"the key of this node is refused: it was removed or replaced, or is not added yet"}
		case a.Value != nil:
			out.Compared = append(out.Compared, a.ID)
			texts = differences(cfg.ID, &own, a.Value, fatal)
		}
		for _, text := range texts {
			by[text] = append(by[text], health.Name(a.ID, a.Addr))
		}
	}
	for _, text := range slices.Sorted(maps.Keys(by)) {
		line := "on " + strings.Join(by[text], ", ") + ": " + text
		if fatal[text] {
			out.fatal = append(out.fatal, errors.New(line))
		} else {
			out.Differences = append(out.Differences, line)
		}
	}
	return out
}

// differences returns how the settings of another node differ from those of the node self. It adds to fatal the texts
// of those with which self cannot work.
func differences(self string, own, other *api.Settings, fatal map[string]bool) (texts []string) {
	add := func(differs, isFatal bool, format string, args ...any) {
		if differs {
			texts = append(texts, fmt.Sprintf(format, args...))
			fatal[texts[len(texts)-1]] = isFatal
		}
	}
	add(!own.Genesis.IsZero() && own.Genesis != other.Genesis, true, "genesis.json is another one")
	add(own.Performance != other.Performance, false, "raftify.performance is %d, here %d", other.Performance,
		own.Performance)
	add(own.Performance == other.Performance && own.ElectionTimeoutMs != other.ElectionTimeoutMs, false,
		"the election timeout is %d ms, here %d ms", other.ElectionTimeoutMs, own.ElectionTimeoutMs)
	add(own.KickAfterMs != other.KickAfterMs, false, "raftify.kick_after is %d s, here %d s", other.KickAfterMs/1000,
		own.KickAfterMs/1000)
	add(other.AppSection && !own.AppSection, false, "the config has the section app, and here it has none")
	add(own.Tokens != "" && other.Tokens == "", false, "requests need no token")
	add(other.Tokens != "" && own.Tokens != other.Tokens, false, "other tokens are loaded than in api.tokens here")
	accepts := func(a, b *api.Settings) bool {
		return len(b.GossipKeys) == 0 || slices.Contains(a.GossipKeys, b.GossipKeys[0])
	}
	add(!accepts(own, other) || !accepts(other, own), false, "the gossip key is another one")
	for id, key := range other.Peers {
		mine, known := own.Peers[id]
		add(!known, false, "%s is a member, and is not in peer.peers here", id)
		add(known && mine != key, id == self, "%s has the key %.16s, in peer.peers here %.16s", id, key, mine)
	}
	for id := range own.Peers {
		_, known := other.Peers[id]
		add(!known, false, "%s is no member, and is in peer.peers here", id)
	}
	return texts
}
