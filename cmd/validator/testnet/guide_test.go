//go:build linux

package testnet

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

const (
	stateFile    = "priv_validator_state.json"
	validatorKey = "priv_validator_key.json"
)

// guide runs the blocks of ../OPERATING.md. It has its own meaning for the commands that are not
// baton-validator: services are processes of the test, and machines are directories.
type guide struct {
	net       *testnet
	blocks    []guideBlock
	validator *machine // where blocks for one of the three machines run
}

type guideBlock struct{ on, text string }

var blockPattern = regexp.MustCompile("(?s)```sh on=(old|validators?)\n(.*?)```")

func readGuide(t *testing.T, n *testnet) *guide {
	t.Helper()
	text, err := os.ReadFile("../OPERATING.md")
	if err != nil {
		t.Fatal(err)
	}
	g := &guide{net: n, validator: n.machines[0]}
	for _, m := range blockPattern.FindAllStringSubmatch(string(text), -1) {
		g.blocks = append(g.blocks, guideBlock{m[1], m[2]})
	}
	return g
}

// next runs the next block.
func (g *guide) next(t *testing.T) {
	t.Helper()
	if len(g.blocks) == 0 {
		t.Fatal("the guide has no further block")
	}
	b := g.blocks[0]
	g.blocks = g.blocks[1:]
	for line := range strings.Lines(b.text) {
		switch b.on {
		case "old":
			g.run(t, strings.Fields(line), nil)
		case "validator":
			g.run(t, strings.Fields(line), g.validator)
		case "validators":
			for _, m := range g.net.machines {
				g.run(t, strings.Fields(line), m)
			}
		}
	}
}

// run runs one command on a machine. nil is the old one.
func (g *guide) run(t *testing.T, args []string, m *machine) {
	t.Helper()
	old := filepath.Join(g.net.home(validators-1), "data")
	oldKey := filepath.Join(g.net.home(validators-1), "config", validatorKey)
	services := map[string]*service{"gaiad": g.net.alone}
	if m != nil {
		services = map[string]*service{"gaiad": m.node, "baton-validator": m.signer}
	}
	switch command := strings.Join(args, " "); {
	case args[0] == "baton-validator" && m != nil:
		t.Logf("%s\n%s", command, m.command(t, args[1:]...))
	case strings.HasPrefix(command, "systemctl enable --now ") && services[args[3]] != nil:
		services[args[3]].start(t)
	case strings.HasPrefix(command, "systemctl restart ") && services[args[2]] != nil:
		services[args[2]].restart(t)
	case strings.HasPrefix(command, "systemctl disable --now ") && services[args[3]] != nil:
		services[args[3]].end(syscall.SIGTERM)
	case command == "scp .gaia/data/"+stateFile+" root@10.0.0.1:" && m == nil:
		copyFile(t, filepath.Join(old, stateFile), filepath.Join(g.validator.dir, stateFile))
	case command == "scp exported/"+stateFile+" root@old:.gaia/data/" && m != nil:
		copyFile(t, filepath.Join(m.dir, args[1]), filepath.Join(old, stateFile))
	case command == "rm .gaia/config/"+validatorKey && m == nil:
		if err := os.Remove(oldKey); err != nil {
			t.Fatal(err)
		}
	case command == "scp exported/"+validatorKey+" root@old:.gaia/config/" && m != nil:
		copyFile(t, filepath.Join(m.dir, args[1]), oldKey)
	default:
		t.Fatalf("the test cannot run the command %q of the guide", command)
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	data, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}
