package localnet

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
)

// Host starts a command in a particular environment, such as a network namespace. It must put the command in its own
// process group.
type Host interface {
	Start(cmd *exec.Cmd) error
}

// Node is one node of a cluster. Its fields may be changed only while it is not running. Its methods are safe for
// concurrent use.
type Node struct {
	ID    string
	Index int    // index in Cluster.Nodes
	URL   string // base URL of the node's API
	// The paths of the node's directory, config file, log file and data directory.
	Dir, Config, Log, Data string
	Command                []string
	Env                    []string // added to the environment
	Host                   Host     // nil starts the node as an ordinary child process
	// Output, if set, receives the node's stdout and stderr instead of Log. The node then counts as running until its
	// worker has exited too.
	Output io.Writer

	cluster *Cluster

	mu          sync.Mutex
	process     *Process
	starts      int
	exitAllowed bool
}

// ErrStopped is returned when a method needs a running node.
var ErrStopped = errors.New("the node is not running")

// outputTimeout limits the wait for the end of a node's output after its supervisor has exited. It allows for the
// worker's graceful shutdown, but a process that the application has started may keep the output open forever.
const outputTimeout = 20 * time.Second

// Start starts the node unless it is already running.
func (n *Node) Start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil && n.process.Running() {
		return nil
	}
	cmd := exec.Command(n.Command[0], n.Command[1:]...) //nolint:noctx // the process outlives the call
	// These clusters are disposable, and should also run on a machine with little free space.
	cmd.Env = []string{fmt.Sprintf("%s=%d", config.EnvName("limits.min_free_bytes"), settings.SmallMinFreeBytes)}
	if size := n.cluster.StateCacheBytes; size != 0 {
		cmd.Env = append(cmd.Env, fmt.Sprintf("%s=%d", config.EnvName("limits.state_cache_bytes"), size))
	}
	cmd.Env = slices.Concat(cmd.Env, os.Environ(), n.Env)
	host := cmp.Or[Host](n.Host, n.cluster.launcher.thread)
	var p *Process
	var err error
	if n.Output == nil {
		p, err = startLogged(host, cmd, n.Log, n.exited)
	} else {
		cmd.Stdout, cmd.Stderr, cmd.WaitDelay = n.Output, n.Output, outputTimeout
		p, err = start(host, cmd, n.exited)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", n.ID, err)
	}
	n.process = p
	n.starts++
	return nil
}

func (n *Node) exited(p *Process) {
	if p.ExitExpected() {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cluster.recordExit(&Exit{
		At: time.Now(), Node: n.ID, PID: p.PID(), Allowed: n.exitAllowed,
		Reason: fmt.Sprintf("%v; its log ends with: %s", p.cmd.ProcessState, Tail(n.Log, 8)),
	})
}

// AllowExit sets whether the node is allowed to exit on its own, for example because a disk fault has been injected
// (R24).
func (n *Node) AllowExit(on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.exitAllowed = on
}

// Process returns the node's most recent process, or nil if the node has never been started.
func (n *Node) Process() *Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process
}

// Starts returns how many times the node was started.
func (n *Node) Starts() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.starts
}

// Running reports whether the node's process exists. A process that SIGSTOP has stopped counts as running.
func (n *Node) Running() bool {
	p := n.Process()
	return p != nil && p.Running()
}

// Kill sends SIGKILL to the node's worker and supervisor, and waits as [Process.Kill] does.
func (n *Node) Kill() { Kill(n) }

// SignalKill is like Kill, but does not wait for the node to exit. This is useful because a process that is blocked in
// a disk operation exits only after that operation completes.
func (n *Node) SignalKill() {
	if n.Running() {
		n.Process().ExpectExit()
		_ = n.Signal(syscall.SIGKILL) // fails only if the node has already exited
	}
}

// Signal sends a signal to the node's worker and supervisor.
func (n *Node) Signal(sig syscall.Signal) error {
	if !n.Running() {
		return fmt.Errorf("%v to %s: %w", sig, n.ID, ErrStopped)
	}
	n.Process().signalGroup(sig)
	return nil
}

// Terminate shuts the node down gracefully (see [Process.Terminate]).
func (n *Node) Terminate(ctx context.Context, timeout time.Duration) (time.Duration, error) {
	if !n.Running() {
		return 0, fmt.Errorf("stop %s: %w", n.ID, ErrStopped)
	}
	took, err := n.Process().Terminate(ctx, timeout)
	if err != nil {
		err = fmt.Errorf("stop %s: %w; its log ends with: %s", n.ID, err, Tail(n.Log, 2))
	}
	return took, err
}

// Get sends a GET request to the node and returns the response body. Any status other than 200 is an error.
func (n *Node) Get(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := n.cluster.HTTP.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", req.URL, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// GetJSON is like Get, but applies a timeout and decodes the JSON response into answer.
func (n *Node) GetJSON(ctx context.Context, timeout time.Duration, path string, response any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := n.Get(ctx, path)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, response)
}

// Metric returns the value of an integer metric that has no labels. The "baton_" prefix may be omitted from name.
func (n *Node) Metric(ctx context.Context, name string) (int, error) {
	body, err := n.Get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(body)) {
		if f := strings.Fields(line); len(f) == 2 && strings.HasSuffix(f[0], name) {
			value, err := strconv.ParseFloat(f[1], 64) // a million is written as 1e+06
			return int(value), err
		}
	}
	return 0, fmt.Errorf("%s has no metric %s", n.ID, name)
}

// Configure sets a key in the node's config file. Pass "" as the section for a top-level key.
func (n *Node) Configure(section, key string, value any) error {
	data, err := os.ReadFile(n.Config)
	if err != nil {
		return err
	}
	var file map[string]any
	if err := json.Unmarshal(data, &file); err != nil {
		return fmt.Errorf("%s: %w", n.Config, err)
	}
	switch keys, found := file[section].(map[string]any); {
	case section == "":
		file[key] = value
	case found:
		keys[key] = value
	default:
		file[section] = map[string]any{key: value}
	}
	if data, err = json.MarshalIndent(file, "", "  "); err != nil {
		return err
	}
	return os.WriteFile(n.Config, data, 0o600)
}
