package cli

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// diary returns an application that stores notes. Its versions accept different messages.
func diary(version string, h chain.Handlers) chain.App {
	return chain.App{Name: "diary", Version: version, Handlers: h}
}

type (
	oldNote struct {
		Day uint64 `json:"day"`
	}
	giftOption struct {
		Gift bool `json:"gift,omitempty"`
	}
	newNote struct {
		Day  string `json:"day"`
		Open bool   `json:"open"`
	}
)

// note stores a note for a day.
func note(ctx *chain.Context, day string) error { return ctx.Set([]byte(day), []byte("rain")) }

// diaryProgram returns a program with two versions, and the config file and URL of a node that runs the first version.
func diaryProgram(t *testing.T) (p *rootcmd.CLI, conf, url string) {
	t.Helper()
	nothing := func(*chain.Context, struct{}) error { return nil }
	one := diary("diary-1", chain.Handlers{
		chain.On("note", func(ctx *chain.Context, m oldNote) error { return note(ctx, fmt.Sprint(m.Day)) }),
		chain.On("early", nothing),
		chain.On("buy", nothing),
	})
	two := diary("diary-2", chain.Handlers{
		chain.On("note", func(ctx *chain.Context, m newNote) error { return note(ctx, m.Day) }),
		chain.On("late", nothing),
		chain.On("buy", func(*chain.Context, giftOption) error { return nil }),
	})
	dir := filepath.Join(t.TempDir(), "cluster")
	older := rootcmd.New("diary", cmdutil.Registered(), one)
	if code, _, stderr := execute(t, older, "init", "--out", dir, "--nodes", "1", "--hosts", clitest.UniqueHost()); code != 0 {
		t.Fatal(stderr)
	}
	u := &upgradeable{
		newer: rootcmd.New("diary", cmdutil.Registered(), two, one),
		conf:  filepath.Join(dir, "node1", "config.json"),
	}
	t.Cleanup(u.start(t, u.newer))
	u.await(t, "* node1", "status")
	return u.newer, u.conf, "http://" + apiListen(t, u.conf)
}

// expectExit runs a command that must exit with status and print all of wants.
func expectExit(t *testing.T, p *rootcmd.CLI, status int, args string, wants ...string) string {
	t.Helper()
	code, stdout, stderr := execute(t, p, strings.Fields(args)...)
	if code != status {
		t.Fatalf("%s: status %d: %s%s", args, code, stdout, stderr)
	}
	clitest.MustContain(t, stdout+stderr, wants...)
	return stdout
}

// A binary that contains two versions sends messages in the format of the version that the chain is running.
func TestTxAcrossVersions(t *testing.T) {
	p, conf, url := diaryProgram(t)
	key, _ := newKeyFile(t)
	to := " --api " + url + " --key " + key
	expectExit(t, p, 0, "tx note --help", "diary-2: --day TEXT [--open]", "diary-1: --day N")
	expectExit(t, p, 0, "tx early"+to, "final")
	expectExit(t, p, 0, "tx note --day 5"+to, "final")
	expectExit(t, p, 1, "tx note --day monday"+to, "the chain runs version diary-1: --day: want a whole number")
	expectExit(t, p, 1, "tx note --day 5 --open"+to, "does not accept --open")
	expectExit(t, p, 1, "tx note"+to, "requires --day")
	expectExit(t, p, 0, "tx buy --idempotency-key order-1"+to, "final")
	expectExit(t, p, 0, "upgrade propose --to diary-2 --wait 2m --config "+conf, "diary-2 since")
	expectExit(t, p, 0, "tx buy --idempotency-key order-1"+to, "final")
	expectExit(t, p, 0, "tx late"+to, "final")
	expectExit(t, p, 0, "tx note --day monday"+to, "final")
	expectExit(t, p, 0, "tx note --day tuesday --open"+to, "final")
}
