package doctest

import (
	"fmt"
	"go/format"
	"strings"
	"testing"
)

const tutorial = "node/docs/TUTORIAL.md"

// tutorialSteps returns the tutorial as shell commands. A go block is a whole file, named by the caption above it. An
// sh block is a command, and the text block after it is everything that the command prints.
func tutorialSteps(t *testing.T) (steps []command) {
	t.Helper()
	const fenced = "(?ms)^(?:\\*\\*`([^`]+)`\\*\\*\n\n)?```(\\w*)\n(.*?)^```$"
	for _, m := range findAll(t, tutorial, fenced) {
		switch file, kind, body := m[1], m[2], m[3]; {
		case kind == "go" && file != "":
			if formatted, err := format.Source([]byte(body)); err != nil || string(formatted) != body {
				t.Errorf("%s is not formatted with gofmt (error: %v)", file, err)
			}
			steps = append(steps, command{text: fmt.Sprintf("cat >%s <<'EOF'\n%sEOF\n", file, body)})
		case kind == "sh":
			steps = append(steps, command{text: body})
		case kind == "text" && len(steps) > 0:
			last := &steps[len(steps)-1]
			last.output = body
			if strings.HasPrefix(body, "tickets: ") { // an error message, so the command must fail
				last.text = fmt.Sprintf("if %sthen exit 1; fi\n", last.text)
				last.output = strings.TrimSpace(body) + "…" // after a slow response, the message ends with a hint
			}
		default:
			t.Fatalf("this block is not a file with a caption, a command or its output:\n%s", m[0])
		}
	}
	return steps
}

// The tutorial must work from start to finish, in an empty directory outside the repository.
func TestTutorial(t *testing.T) {
	steps := tutorialSteps(t)
	if testing.Short() {
		t.Skip("too long for -short")
	}
	needTools(t, "hash curl make")
	// The tutorial needs only baton's own dependencies, so it runs offline once the module cache contains them. It
	// keeps GOFLAGS to share the build cache, and skips vet, which would analyze every dependency again. The longer
	// election timeout keeps an overloaded machine from changing leaders all the time.
	const prepare = `go mod download
go -C scripts/deb mod download
export GOPROXY=off GOSUMDB=off GOWORK=off GOFLAGS="$(go env GOFLAGS) -vet=off"
export BATON_TIMING_HEARTBEAT=100ms BATON_TIMING_ELECTION_TIMEOUT=2s
ln -s "$PWD" ~/baton
cd ~
exec 2>&1`
	run(t, prepare, steps)
}
