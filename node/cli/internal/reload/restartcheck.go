package reload

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/internal/processor"
)

// recheckInterval is how often files that have not changed are checked again while a restart would fail. The cause may
// lie elsewhere, for example in a missing directory.
const recheckInterval = 30 * time.Second

// checkedFiles records the latest check of whether the node could start again.
type checkedFiles struct {
	stamps map[string]fileStamp // by path
	at     time.Time
	failed bool
}

// fileStamp contains the attributes of a file that a start depends on. It is zero if the file is inaccessible.
type fileStamp struct {
	inode         uint64
	size, modTime int64
	mode          fs.FileMode
	uid, gid      uint32
}

func stampOf(path string) fileStamp {
	info, err := os.Stat(path)
	if err != nil {
		return fileStamp{}
	}
	sys := info.Sys().(*syscall.Stat_t)
	return fileStamp{sys.Ino, info.Size(), info.ModTime().UnixNano(), info.Mode(), sys.Uid, sys.Gid}
}

// isDue reports whether the check must be repeated. It does not run every second, because decrypting a key is slow.
func (c *checkedFiles) isDue() bool {
	for path, stamp := range c.stamps {
		if stampOf(path) != stamp {
			return true
		}
	}
	return c.stamps == nil || c.failed && time.Since(c.at) > recheckInterval
}

// reportRestartError tells n whether it could start again, if its files have changed since the last call.
func (r *Reloader) reportRestartError(n Node) {
	if !r.checked.isDue() {
		return
	}
	// Each file is stamped before it is read, so that a change during the check causes another check.
	stamps := map[string]fileStamp{r.file: stampOf(r.file)}
	cfg, err := r.binary.Load(r.file)
	if err == nil {
		for _, path := range append(cfg.Files(), r.metaFiles()...) {
			stamps[path] = stampOf(path)
		}
		err = r.checkRestart(n, cfg)
	}
	r.checked = checkedFiles{stamps: stamps, at: time.Now(), failed: err != nil}
	n.SetRestartError(err)
}

// metaFiles returns the files that the running node keeps in meta_dir, and reads again when it starts.
func (r *Reloader) metaFiles() []string {
	if r.files.Config.IsReplica() {
		return nil
	}
	node := processor.NewConfig(&r.files)
	ring := node.KeyRing()
	return []string{ring.Path(), node.PeersFile().Path(), node.PeersFile().FormerPath()}
}

// checkRestart runs the read-only steps of a start with the config cfg, against the chain of the running node n.
func (r *Reloader) checkRestart(n Node, cfg *config.Config) error {
	files, err := r.binary.OpenForStart(r.file, cfg)
	if awaitsUnit(cfg, err) {
		return nil
	}
	if err != nil {
		return err
	}
	next := processor.NewConfig(files)
	next.Apps = r.binary.Apps
	if running, ok := n.(*processor.Node); ok && !cfg.IsReplica() {
		return running.CheckRestart(next)
	}
	return n.CheckChain(&next.Config)
}

// awaitsUnit reports whether err says that this process cannot read a secret that the systemd unit will provide at the
// next start. Until then, only root can check the node's files.
func awaitsUnit(cfg *config.Config, err error) bool {
	if errors.Is(err, config.ErrNoPassphrase) {
		return cfg.Service().Supplies(cfg.Keys.Passphrase)
	}
	// Root may have copied a key into the keys directory, whose owner the unit changes before each start.
	denied, ok := errors.AsType[*fs.PathError](err)
	return ok && errors.Is(denied, fs.ErrPermission) && cfg.Service().Unit != "" &&
		host.IsWithin(denied.Path, cfg.Resolve("keys"))
}
