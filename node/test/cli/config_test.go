package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

func TestConfigGetAndSet(t *testing.T) {
	_, conf := cluster(t)
	config := func(args ...string) []string { return append([]string{"config", "--config=" + conf}, args...) }
	mustSucceed(t, config("set", "log.level", "debug", "api.hosts", "a, b")...)
	clitest.MustContain(t, mustFail(t, config("set", "log.level", "warn", "api.auth", "absent")...), "was not changed",
		"absent")
	clitest.MustContain(t, mustFail(t, config("set", "log.level")...), "KEY VALUE pairs")
	clitest.MustContain(t, mustFail(t, config("get", "log.colour")...), "log.colour: unknown key")
	for key, want := range map[string]string{"log.level": "debug", "api.hosts": `[ "a", "b" ]`, "api.page": "true"} {
		if got := words(mustSucceed(t, config("get", key)...)); got != want {
			t.Errorf("%s is %q", key, got)
		}
	}

	t.Setenv("BATON_LOG_LEVEL", "error")
	t.Setenv("BATON_LOGLEVEL", "error")
	mustRemark(t, config("set", "log.level", "warn"), "BATON_LOG_LEVEL overrides log.level")
	mustRemark(t, config("check", "--local"), "BATON_LOG_LEVEL overrides log.level",
		"BATON_LOGLEVEL matches no config key")
}

func TestConfigSetReportsChanges(t *testing.T) {
	_, conf := cluster(t)
	set := []string{"config", "set", "--config", conf, "log.level", "warn", "scrub.interval", "48h", "lead", "any"}
	for _, step := range []struct {
		flag, want string
		rewritten  bool
	}{
		{"--dry-run", "would change: log.level, scrub.interval; needs a restart: scrub.interval", false},
		{"--json", `"changed": [ "log.level", "scrub.interval" ], "restart": [ "scrub.interval" ]`, true},
		{"--json", `"changed": [], "restart": []`, false},
		{"--dry-run", "already contains these values", false},
	} {
		before, errBefore := os.Stat(conf)
		clitest.MustContain(t, words(mustSucceed(t, append(set, step.flag)...)), step.want)
		after, errAfter := os.Stat(conf)
		if err := errors.Join(errBefore, errAfter); err != nil || os.SameFile(before, after) == step.rewritten {
			t.Errorf("%+v: wrong decision to rewrite the file, or error %v", step, err)
		}
	}
	clitest.MustContain(t, mustFail(t, "config", "set", "--config", conf, "--dry-run", "api.auth", "absent"), "absent")
}

func TestOutputRedactsURLSecrets(t *testing.T) {
	const url = `http://me:SE/C"RET@node:1/SECRET?key=SECRET&SECRET`
	_, conf := cluster(t)
	t.Setenv("BATON_APP", fmt.Sprintf(`{"feed": %q, "database": "postgres://node/db?password=SECRET"}`, url))
	for _, out := range []string{
		mustSucceed(t, "config", "get", "--config", conf), mustSucceed(t, "config", "get", "app", "--config", conf),
		mustFail(t, "config", "set", "sync.sources", url, "--config", conf),
		mustFail(t, "config", "set", "upstream", url, "--config", conf),
		mustFail(t, "config", "set", "api.indexers", "https://node/SECRET?", "api.origins", url, "--config", conf),
		mustFail(t, "block", "show", "1", "--api", "http://me:SECRET@127.0.0.1:1"),
	} {
		if strings.Contains(out, "RET") || !strings.Contains(out, "hidden") && !strings.Contains(out, "API address") {
			t.Error(out)
		}
	}
	mustSucceed(t, "config", "set", "sync.sources", "http://node:7003/", "--config", conf)
	clitest.MustContain(t, mustSucceed(t, "config", "get", "sync.sources", "--config", conf), `"http://node:7003/"`)
}

func TestLinkToMissingVolume(t *testing.T) {
	_, conf := cluster(t)
	if err := os.Symlink("volume/data", filepath.Join(filepath.Dir(conf), "link")); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "config", "set", "--config", conf, "data_dir", "link"), "mount the missing volume")
}

func TestConfigSetLeavesNoFilesBehind(t *testing.T) {
	_, conf := cluster(t)
	for key, file := range map[string]string{"meta_dir": "node1.member", "data_dir": "data/000001.sst"} {
		if err := os.WriteFile(filepath.Join(filepath.Dir(conf), file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		clitest.MustContain(t, mustFail(t, "config", "set", "--config", conf, key, "new-"+key), "move")
		mustSucceed(t, "config", "set", "--force", "--config", conf, key, "new-"+key)
	}
}
