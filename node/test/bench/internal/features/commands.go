package features

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/localnet"
)

// python is Debian's interpreter, for which scripts/ci/setup.sh installs the package that pay.py imports.
const python = "/usr/bin/python3"

// commandRows are the everyday commands, and the Python example.
func (w *world) commandRows(ctx context.Context) []row {
	leader := w.baton.nodes[0]
	command := func(args ...string) job { return w.baton.commands(ctx, append([]string{w.Binary}, args...)...) }
	transfer := func(flags ...string) job {
		return command(append([]string{
			"tx", "transfer", "--api", leader.URL, "--key", w.keyFile(), "--to", w.accountHex(1), "--amount", "1",
		}, flags...)...)
	}
	psql := newReference("psql", w.postgres.commands(ctx, w.Postgres.Program("psql"), w.Postgres.URL("postgres"),
		"--command", "UPDATE accounts SET nonce = nonce + 1 WHERE key = '"+w.accountHex(1)+"'"))
	pay := w.baton.repeat(func(i int) error {
		return discard(runCommand(ctx, python, "node/client/python/pay.py", w.keyFile(), rand.Text(), w.accountHex(i),
			"1", leader.URL))
	})
	imports := newReference("Python with the same imports", w.baton.commands(ctx, python, "-c",
		"import http.client, json, ssl, cryptography.hazmat.primitives.asymmetric.ed25519"))
	return []row{
		{"command: query", command("query", "lots", w.lot(1), "--api", leader.URL), psql},
		{"command: status", command("status", "--config", leader.Config), psql},
		{"command: doctor", command("doctor", "--config", leader.Config), psql},
		{"command: config check", command("config", "check", "--config", leader.Config), psql},
		{"command: tx", transfer(), psql},
		{"command: tx --genesis", transfer("--genesis", w.genesis()), psql},
		{"python: pay.py", pay, imports},
	}
}

// dataRows copy or check the whole chain.
func (w *world) dataRows(ctx context.Context) []row {
	node, store, key := w.baton.nodes[1], w.path("backups"), w.path("backup.key")
	command := func(args ...string) job { return w.baton.command(ctx, append([]string{w.Binary}, args...)...) }
	offline := func(args ...string) job {
		return command(slices.Concat(args, []string{"--data-dir", w.path("imported"), "--genesis", w.genesis()})...)
	}
	dump, restore := w.dumpAndRestore(ctx, "postgres")
	status := newReference("status", w.baton.commands(ctx, w.Binary, "status", "--api", node.URL))
	signature := ed25519.Sign(w.keys[0], nil)
	signatures := newReference("one Ed25519 check per transaction", func() (Cost, error) {
		c, err := w.baton.on().repeat(func(int) error { ed25519.Verify(sender(0), nil, signature); return nil })()
		c.CPU *= time.Duration(w.sent)
		return c, err
	})
	backup := once(command("backup", "--recheck", "--config", node.Config).after(func() error {
		return w.configureBackups(ctx, node, store, key)
	}))
	export := once(command("block", "export", "--config", node.Config, "--out", w.path("export")))
	imported := once(offline("block", "import", "--in", w.path("export")).after(export.run))
	return []row{
		{"data: replica sync", w.syncReplica(ctx), restore},
		{"data: backup", backup, dump},
		{
			"data: backup timer, nothing due",
			w.baton.commands(ctx, w.Binary, "backup", "--scheduled", "--config", node.Config).after(backup.run), status,
		},
		{"data: backup verify", command("backup", "verify", "--from", store, "--key", key).after(backup.run), restore},
		{
			"data: restore",
			command("restore", "--from", store, "--key", key, "--hosts", "127.0.0.1", "--force", "listener",
				"--out", w.path("restored")).after(backup.run),
			restore,
		},
		{"data: block export", export, dump},
		{"data: block import", imported, signatures},
		{"data: block verify", offline("block", "verify").after(imported.run), dump},
		{"data: block verify --execute", offline("block", "verify", "--execute").after(imported.run), signatures},
	}
}

// syncReplica measures a new replica until it has the state and all blocks, and then stops it.
func (w *world) syncReplica(ctx context.Context) job {
	return func() (Cost, error) {
		c, err := w.start(ctx, w.baton.on(w.replica), func(_ *localnet.Node, s api.Status) bool {
			return s.Base <= 1 && s.Height > w.offered[len(w.offered)-1].Height
		})()
		return c, cmp.Or(err, stop(ctx, w.replica)())
	}
}

// configureBackups creates a backup key in the file key, and makes a running node save to the directory store.
func (w *world) configureBackups(ctx context.Context, n *localnet.Node, store, key string) error {
	cmd := exec.CommandContext(ctx, w.Binary, "key", "backup", "--genesis", w.genesis(), "--out", key)
	recipient, err := cmd.Output()
	return errors.Join(err, os.Mkdir(store, 0o700), n.Configure("backup", "to", store),
		n.Configure("backup", "recipient", strings.TrimSpace(string(recipient))),
		discard(runCommand(ctx, w.Binary, "reload", "--config", n.Config)))
}
