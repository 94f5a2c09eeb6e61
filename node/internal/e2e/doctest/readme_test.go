package doctest

import (
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config"
)

const readme = "README.md"

// The README's config must be equivalent to the example that `baton init` generates.
func TestReadmeConfig(t *testing.T) {
	const example = "config/examples/three-nodes/node1/config.json"
	parse := func(text string) *config.Config {
		cfg, err := config.Program{Name: "baton"}.Parse([]byte(text), "/etc/baton")
		if err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	withFullKeys := regexp.MustCompile(`\w+…`).ReplaceAllStringFunc(blocks(t, readme, "json")[0], func(key string) string {
		return findAll(t, example, strings.ReplaceAll(key, "…", `\w+`))[0][0]
	})
	if got, want := parse(withFullKeys), parse(read(t, example)); !reflect.DeepEqual(got, want) {
		t.Errorf("the README's config is\n%+v\nbut %s is\n%+v", got, example, want)
	}
}

// Every line of the README's unit must come from the packaged unit.
func TestReadmeUnit(t *testing.T) {
	const unit = "scripts/systemd/baton.service"
	for line := range strings.Lines(blocks(t, readme, "ini")[0]) {
		if !strings.Contains(read(t, unit), "\n"+line) {
			t.Errorf("%s does not contain the line %q", unit, line)
		}
	}
}

// The README's demo and application must print what it shows. scripts/chaos checks the chaos command.
func TestReadmeCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	needTools(t, "hash make")
	const linkSources = `mkdir ~/clone; ln -s "$PWD"/{go.mod,go.sum,blockstore,config,node,raftify} ~/clone` + "\n"
	dev := findAll(t, readme, `(?m)^go run \./board dev\b.*`)[0][0]
	commands := commandsOf(t, readme)
	demo, secondTerminal := commands[0], commands[1:]
	run(t, firstTerminal+linkSources+clone, append([]command{
		demo,
		{text: "mkdir board; cat >board/main.go <<'EOF'\n" + blocks(t, readme, "go")[0] + "EOF\n"},
		{text: "start_dev " + dev + " --base-port 7000\n", output: "…"},
	}, secondTerminal...))
}
