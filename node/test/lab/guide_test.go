package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

var (
	debFlag = flag.String("deb", "", "Debian package of baton (default: build one)")
	keep    = flag.Bool("keep", false, "keep the machines of a scenario that fails")
)

// labGuides matches the pages, relative to guideDir, whose commands need lab machines. node/test/e2e/doctest runs the
// commands of the other pages.
var labGuides = []string{"operating/*.md", "coding/accounts.md", "../modules/bridge/*.md", "../../cmd/validator/*.md"}

// step is one step of a scenario: either a block to run, or arguments for lab.sh.
type step struct {
	block
	lab []string
}

// These scripts let baton and curl use the API on every machine. A guide's blocks must supply their own credentials.
const (
	shareCredentials = `mkdir /mnt/backup/.client && cp cluster/ca.pem cluster/replica.token /mnt/backup/.client/
printf 'cacert /mnt/backup/.client/ca.pem\noauth2-bearer %s\n' "$(cat cluster/replica.token)" >/mnt/backup/.client/.curlrc
`
	useCredentials = `export CURL_HOME=/mnt/backup/.client
export SSL_CERT_FILE=$CURL_HOME/ca.pem BATON_TOKEN=file:$CURL_HOME/replica.token
`
)

// readScenario returns the steps of a file in testdata.
func readScenario(t *testing.T, file string) (steps []step) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	aliases := map[string]string{}
	var replacements []string
	setup := "" // precedes the scenario's own commands
	add := func(b block) {
		var machines []string
		for _, name := range b.on {
			machines = append(machines, strings.Fields(cmp.Or(aliases[name], name))...)
		}
		b.on = machines
		steps = append(steps, step{block: b})
	}
	for n, line := range strings.Split(string(text), "\n") {
		place := fmt.Sprint(file, ":", n+1)
		switch verb, rest, _ := strings.Cut(line, " "); {
		case line == "" || verb == "#":
		case verb == "\t>":
			steps[len(steps)-1].want += rest + "\n"
		case line[0] == '\t':
			steps[len(steps)-1].script += line[1:] + "\n"
		case verb == "on":
			add(block{location: place, on: strings.Split(rest, ", "), script: setup})
		case verb == "lab":
			steps = append(steps, step{lab: strings.Fields(rest)})
		case verb == "alias":
			name, machine, _ := strings.Cut(rest, " ")
			aliases[name] = machine
		case verb == "replace":
			old, text, found := strings.Cut(rest, " -> ")
			if !found {
				t.Fatalf("%s: replace %s: the arrow is missing", file, rest)
			}
			replacements = append([]string{old, text}, replacements...)
		case verb == "reset":
			clear(aliases)
			replacements = nil
		case verb == "start":
			blocks, err := deployment()
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range append(blocks, block{location: place, on: []string{"admin"}, script: shareCredentials}) {
				add(b)
			}
			setup = useCredentials
		case verb == "follow":
			for _, b := range followed(t, strings.Split(rest, ": ")) {
				b.script = strings.NewReplacer(replacements...).Replace(b.script)
				b.want = strings.NewReplacer(replacements...).Replace(b.want)
				add(b)
			}
		default:
			t.Fatalf("%s: unknown step %q", place, line)
		}
	}
	return steps
}

// followed returns the blocks selected by a "follow" command, whose args are a file, a heading, and optionally a block
// number or range.
func followed(t *testing.T, args []string) []block {
	t.Helper()
	blocks, err := chapter(args[0], args[1])
	if err != nil {
		t.Fatal(err)
	}
	if len(args) == 2 {
		return blocks
	}
	var first, last int
	_, _ = fmt.Sscanf(args[2], "%d-%d", &first, &last) // a single number leaves last at 0
	if last = max(first, last); first < 1 || last > len(blocks) {
		t.Fatalf("%q: the chapter has %d blocks", args, len(blocks))
	}
	return blocks[first-1 : last]
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	if len(files) == 0 {
		t.Fatalf("there is no %s: %v", pattern, err)
	}
	return files
}

// Every block in every guide must be run by some scenario. In addition, no guide may edit a config file as text or
// simulate a failure.
func TestNothingIsLeftOut(t *testing.T) {
	run := map[string]bool{}
	for _, file := range glob(t, "testdata/*.txt") {
		for _, s := range readScenario(t, file) {
			run[s.location] = true
		}
	}
	forbidden := regexp.MustCompile(`\bsed\b|rm -rf|(?m)^rm -r|hostname -I|--config /etc/baton/config.json`)
	var pages []string
	for _, pattern := range labGuides {
		pages = append(pages, glob(t, filepath.Join(guideDir, pattern))...)
	}
	for _, path := range pages {
		page, _ := filepath.Rel(guideDir, path) // cannot fail, because path was joined to guideDir
		blocks, err := readGuide(page)
		if err != nil {
			t.Error(err)
		}
		for _, b := range blocks {
			if !run[b.location] {
				t.Errorf("%s: no scenario runs this block", b.location)
			}
		}
		if text, _ := os.ReadFile(path); forbidden.Match(text) {
			t.Errorf("%s has %q", path, forbidden.Find(text))
		}
	}
}

func TestFailuresAreDetected(t *testing.T) {
	for script, good := range map[string]bool{
		"false": false, "false && true": false, "false &&\n  true": false, "true &&\n  false && true": false,
		"refused true": false, "true &&\n  true": true, "refused false": true,
		"for c in false true; do $c && true; done": false,
	} {
		if err := exec.CommandContext(t.Context(), "bash", "-c", strict(script+"\ntrue")).Run(); (err == nil) != good {
			t.Errorf("%q: %v", script, err)
		}
	}
	if got := firstMissingLine("a…c\nd\n", "d\nabc\nde\n"); got != "d" {
		t.Errorf("%q is missing", got)
	}
}

// build runs a script in the repository root, with $OUT set to a new directory. It returns the path of the single file
// that the script writes there.
func build(t *testing.T, script string) string {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Dir = "../../.."
	cmd.Env = append(cmd.Environ(), "OUT="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return glob(t, dir+"/*")[0]
}

// TestGuide runs each scenario on fresh machines.
func TestGuide(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	if _, err := exec.LookPath("mmdebstrap"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and mmdebstrap")
	}
	deb := *debFlag
	if deb == "" {
		deb = build(t, `scripts/deb/build.sh "$OUT"`)
	}
	for _, file := range glob(t, "testdata/*.txt") {
		name := strings.TrimSuffix(filepath.Base(file), ".txt")
		t.Run(name, func(t *testing.T) {
			home := map[string]string{"baton.deb": deb}
			if strings.HasPrefix(name, "bridge") {
				home["evmnode"] = build(t, `CGO_ENABLED=0 go -C node/test/bridge/evmtest build -o "$OUT" ./evmnode`)
			}
			if name == "incidents" {
				home["payer"] = "testdata/payer.sh"
				home["faulty.deb"] = build(t, `MAIN=cmd/example/testdata/faultyledger scripts/deb/build.sh "$OUT"`)
			}
			if strings.HasPrefix(name, "ansible") {
				home["play"] = "testdata/play.sh"
			}
			if name == "ansibleapp" {
				home["baton.deb"], home["next.deb"] = tutorialPackages(t)
			}
			if name == "ansiblerollback" {
				home["payer"] = "testdata/payer.sh"
				for i, release := range []string{"leadercrash", "otherresults", "nostart"} {
					home[release+".deb"] = build(t, fmt.Sprintf(
						`MAIN=cmd/example/testdata/%s VERSION=1000.%d scripts/deb/build.sh "$OUT"`, release, i))
				}
			}
			if name == "ansible3" || name == "ansible5" {
				home["baton-chaos"] = build(t, `CGO_ENABLED=0 go -C node/test/chaos build -o "$OUT" .`)
			}
			if name == "year" {
				t.Setenv("DISK", "16G")
				home = yearFiles(t)
			}
			if name == "validator" {
				home = map[string]string{
					"baton-validator.deb": build(t, `NAME=baton-validator scripts/deb/build.sh "$OUT"`),
					"cometbft": build(t, `CGO_ENABLED=0 GOBIN="$OUT" go install "$(go -C cmd/validator list -m `+
						`-f '{{.Path}}/cmd/cometbft@{{.Version}}' github.com/cometbft/cometbft)"`),
				}
			}
			if !strings.HasPrefix(name, "power") {
				runScenario(t, readScenario(t, file), home)
				return
			}
			home["payer"] = "testdata/payer.sh"
			home["checkpoints.py"] = "testdata/checkpoints.py"
			for _, fs := range []string{"ext4", "xfs"} {
				t.Run(fs, func(t *testing.T) {
					t.Setenv("FS", fs)
					runScenario(t, readScenario(t, file), home)
				})
			}
		})
	}
}

func runScenario(t *testing.T, steps []step, home map[string]string) {
	t.Helper()
	dir, err := os.MkdirTemp("/var/tmp", "baton-lab-") // /tmp may be in memory
	if err != nil {
		t.Fatal(err)
	}
	l := &lab{dir: dir, log: t.Output()}
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM) // the machines outlive this process
	defer stop()
	defer func() {
		if t.Failed() && *keep {
			t.Logf("the machines are kept: export LAB=%s", dir)
		} else if _, err := l.sh(t.Context(), "down"); errors.Join(err, os.RemoveAll(dir)) != nil {
			t.Errorf("remove the machines in %s: %v", dir, err)
		}
	}()
	if home["year"] != "" {
		defer l.logMemory()()
	}
	for name, from := range home {
		if err := l.addFile(name, from); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range steps {
		if s.lab != nil {
			_, err = l.sh(ctx, s.lab...)
		} else {
			err = l.run(ctx, s.block)
		}
		if err != nil {
			for _, machine := range s.on {
				_, _ = l.sh(ctx, "on", machine, "journalctl -n 20 -u 'baton*'")
			}
			t.Fatal(err)
		}
	}
}
