package guide

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/scripts/chaos/internal/fabric"
	"github.com/baton-ha/baton/scripts/chaos/internal/sandbox"
)

const (
	firstGuide     = "../../../node/docs/OPERATING.md"
	validatorGuide = "../../../cmd/validator/OPERATING.md"
	// guideEnv is an environment variable with the path of the guide that runs in the sandbox.
	guideEnv = "BATON_GUIDE"
	// packageEnv is an environment variable with the path of the Debian package. It marks the process that enters the
	// sandbox.
	packageEnv = "BATON_GUIDE_PACKAGE"
	// validatorEnv is an environment variable with the path of baton-validator.
	validatorEnv = "BATON_GUIDE_VALIDATOR"
	// blockTime is the time limit of one block on one machine.
	blockTime = 3 * time.Minute
	// exitUnavailable is the exit status if no sandbox can be created.
	exitUnavailable = 77
)

func TestMain(m *testing.M) {
	switch {
	case os.Getenv(nodeEnv) != "":
		fmt.Println(serveChain())
		os.Exit(1)
	case sandbox.Inside():
		err := inside(os.Stdout, os.Getenv(guideEnv))
		switch {
		case errors.Is(err, sandbox.ErrUnavailable):
			fmt.Println("unavailable:", err)
			os.Exit(exitUnavailable)
		case err != nil:
			fmt.Println("FAILED:", err)
			os.Exit(1)
		}
		fmt.Println("the guide passed")
		os.Exit(0)
	case os.Getenv(packageEnv) != "":
		code, err := sandbox.Enter(context.Background())
		if err != nil {
			fmt.Println(err)
		}
		if errors.Is(err, sandbox.ErrUnavailable) {
			code = exitUnavailable
		}
		os.Exit(code)
	}
	os.Exit(m.Run())
}

// guides returns the paths of all documents that have blocks for machines.
func guides(t *testing.T) []string {
	t.Helper()
	paths, err := filepath.Glob("../../../node/docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	paths = slices.DeleteFunc(paths, func(path string) bool {
		text, err := os.ReadFile(path)
		return err == nil && !bytes.Contains(text, []byte("```sh"))
	})
	return append(paths, validatorGuide)
}

// read returns the text and the blocks of a guide.
func read(path string) (string, []Block, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", nil, err
	}
	blocks, err := Parse(string(text))
	return string(text), blocks, err
}

func TestNothingIsLeftOut(t *testing.T) {
	var texts []string
	var all []Block
	for _, path := range guides(t) {
		text, blocks, err := read(path)
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		texts = append(texts, text)
		all = append(all, blocks...)
	}
	if len(all) < 40 {
		t.Errorf("the guides have only %d blocks", len(all))
	}
	if left := Unrun(strings.Join(texts, "\n"), all); len(left) > 0 {
		t.Errorf("commands that are in no block: %q", left)
	}
	for _, bad := range []string{
		"```\nx\n```\n", "```sh\nx\n```\n", "```sh on=node1\nx\n", "```text\nx\n```\n",
		"```sh on=node9\nx\n```\n",
	} {
		if _, err := Parse(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
	if got := Missing("a…c\nd\n", "x\nabc\ne\n"); !slices.Equal(got, []string{"d"}) {
		t.Errorf("missing %q", got)
	}
	if got := Unrun("`baton x` and `baton y`", []Block{{Kind: "sh", Text: "baton x\n"}}); !slices.Equal(got,
		[]string{"baton y"}) {
		t.Errorf("commands that are in no block: %q", got)
	}
}

// skip skips a test that this machine cannot run. In CI on a machine with namespaces, it fails the test.
func skip(t *testing.T, format string, args ...any) {
	t.Helper()
	if os.Getenv("CI") == "true" && os.Getuid() == 0 &&
		exec.CommandContext(t.Context(), "unshare", "--net", "--pid", "--mount", "--fork", "true").Run() == nil {
		t.Fatalf(format+": CI has to support this test", args...)
	}
	t.Skipf(format, args...)
}

// TestGuide runs each guide on fresh machines. -run TestGuide/PROBLEMS selects one guide.
func TestGuide(t *testing.T) {
	if os.Getuid() != 0 {
		skip(t, "needs root")
	}
	for _, tool := range []string{"dpkg", "setpriv", "setsid", "curl"} {
		if _, err := exec.LookPath(tool); err != nil {
			skip(t, "%v", err)
		}
	}
	build := exec.CommandContext(t.Context(), "../../deb/build.sh", t.TempDir())
	build.Stderr = os.Stderr
	deb, err := build.Output()
	if err != nil {
		t.Fatalf("build the package: %v", err)
	}
	for _, path := range guides(t) {
		t.Run(filepath.Base(filepath.Dir(path))+"-"+filepath.Base(path), func(t *testing.T) {
			runInSandbox(t, path, strings.TrimSpace(string(deb)))
		})
	}
}

// runInSandbox starts this program again, to run one guide with the given Debian package.
func runInSandbox(t *testing.T, path, deb string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), guideEnv+"="+path, packageEnv+"="+deb)
	if path == validatorGuide {
		program := filepath.Join(t.TempDir(), "baton-validator")
		build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", program, ".")
		build.Dir = filepath.Dir(path)
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build baton-validator: %v\n%s", err, out)
		}
		cmd.Env = append(cmd.Env, validatorEnv+"="+program)
	}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() == exitUnavailable {
		skip(t, "%s", out)
	}
	if err != nil || !strings.HasSuffix(string(out), "the guide passed\n") {
		t.Fatalf("%v\n%s", err, out)
	}
	if testing.Verbose() {
		t.Logf("%s", out)
	}
}

// machine is a host with its own root file system.
type machine struct {
	on   []string // the places of the blocks that it runs; the first one is its name
	root string
	host *sandbox.Host
}

// runs reports whether a block is for this machine.
func (m *machine) runs(b Block) bool {
	places := strings.Split(b.On, ",")
	return slices.ContainsFunc(places, func(place string) bool { return slices.Contains(m.on, place) })
}

// inside runs a guide in the sandbox.
func inside(out io.Writer, path string) error {
	if err := sandbox.Prepare(); err != nil {
		return err
	}
	text, blocks, err := read(path)
	if err != nil {
		return err
	}
	places := [][]string{{"node1", "each"}, {"node2", "each"}, {"node3", "each"}, {"node4"}, {"node5"}, {"node6"}}
	if path == validatorGuide {
		places = [][]string{{"validator", "validators"}, {"b", "validators"}, {"c", "validators"}, {"old"}}
	}
	machines, err := makeMachines(places)
	if err != nil {
		return err
	}
	defer connect(machines).Close() //nolint:errcheck // the sandbox ends with this process
	switch {
	case path == validatorGuide:
		err = furnishValidator(text, machines)
	case !strings.Contains(text, "\nbaton init --systemd"):
		err = startCluster(machines)
	}
	if err != nil {
		return fmt.Errorf("prepare the machines: %w", err)
	}
	return runBlocks(out, blocks, machines)
}

// startCluster runs the first guide up to the end of its chapter "Start a cluster".
func startCluster(machines []*machine) error {
	text, blocks, err := read(firstGuide)
	if err != nil {
		return err
	}
	start, _, found := strings.Cut(text, "\n## Daily operation\n")
	if !found {
		return errors.New(firstGuide + ` has no chapter "Daily operation"`)
	}
	lines := strings.Count(start, "\n")
	return runBlocks(io.Discard, slices.DeleteFunc(blocks, func(b Block) bool { return b.Line > lines }), machines)
}

// runBlocks runs blocks in order, and compares what they print.
func runBlocks(out io.Writer, blocks []Block, machines []*machine) error {
	printed := ""
	for _, b := range blocks {
		if b.Kind == "text" {
			if left := Missing(b.Text, printed); len(left) > 0 {
				return fmt.Errorf("line %d: %q was not printed; the output is\n%s", b.Line, left, printed)
			}
			continue
		}
		if !slices.ContainsFunc(machines, func(m *machine) bool { return m.runs(b) }) {
			return fmt.Errorf("line %d: this guide has no machine %s", b.Line, b.On)
		}
		printed = ""
		for _, m := range machines {
			if !m.runs(b) {
				continue
			}
			begun := time.Now()
			text, err := m.run(b.Text)
			printed += text
			//nolint:errcheck // output of a test
			fmt.Fprintf(out, "== line %d on %s (%v)\n%s%s", b.Line, m.on[0], time.Since(begun).Round(time.Millisecond),
				b.Text, text)
			if err != nil {
				return fmt.Errorf("line %d on %s: %w\n%s%s", b.Line, m.on[0], err, text, m.logs())
			}
		}
	}
	return nil
}

// connect connects the machines of one network.
func connect(machines []*machine) *fabric.Fabric {
	devices := make([]*sandbox.Device, len(machines))
	for i, m := range machines {
		devices[i] = m.host.Device()
	}
	return fabric.New(1, 0, 0, devices...)
}

// logs returns the end of what the services have logged.
func (m *machine) logs() string {
	text := ""
	files, _ := filepath.Glob(filepath.Join(m.root, "run/*.log"))
	for _, f := range files {
		log, _ := os.ReadFile(f)
		text += fmt.Sprintf("\n%s:\n%s", filepath.Base(f), log[max(0, len(log)-4000):])
	}
	return text
}

// run runs a block on the machine, as root in the home directory.
func (m *machine) run(script string) (string, error) {
	cmd := exec.Command("chroot", m.root, "/bin/bash", "-c", "cd /root && set -euo pipefail\n"+script)
	cmd.Env = []string{
		"HOME=/root", "LC_ALL=C.UTF-8", "MACHINE=" + m.host.Addr.String(),
		"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
	}
	var out bytes.Buffer
	// The output goes to a file. A pipe would stay open in processes that the script leaves running.
	log, err := os.CreateTemp("", "block")
	if err != nil {
		return "", err
	}
	defer os.Remove(log.Name()) //nolint:errcheck // the sandbox's file system goes anyway
	defer log.Close()           //nolint:errcheck // only read from
	cmd.Stdout = log
	cmd.Stderr = log
	if err := m.host.Start(cmd); err != nil {
		return "", err
	}
	timer := time.AfterFunc(blockTime, func() { _ = cmd.Process.Kill() })
	err = cmd.Wait()
	timer.Stop()
	if _, seek := log.Seek(0, io.SeekStart); seek != nil {
		return "", errors.Join(err, seek)
	}
	_, read := io.Copy(&out, log)
	return out.String(), errors.Join(err, read)
}

// makeMachines creates machines with the addresses 10.0.0.1 and so on, in a network of their own. Each starts with the
// files of this computer and keeps its changes in memory.
func makeMachines(on [][]string) ([]*machine, error) {
	const base = "/mnt/baton"
	if err := os.MkdirAll(base, 0o755); err != nil {
		return nil, err
	}
	if err := unix.Mount("tmpfs", base, "tmpfs", 0, "size=3g"); err != nil {
		return nil, fmt.Errorf("%w: tmpfs: %w", sandbox.ErrUnavailable, err)
	}
	deb, err := os.ReadFile(os.Getenv(packageEnv))
	if err != nil {
		return nil, err
	}
	var out []*machine
	for i := range on {
		addr := netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})
		dir := filepath.Join(base, addr.String())
		m := &machine{on: on[i], root: filepath.Join(dir, "root")}
		for _, sub := range []string{"upper", "work", "root"} {
			if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
				return nil, err
			}
		}
		// A whiteout hides this computer's /root at once. Removing it, with the caches of Go, would take minutes.
		if err := unix.Mknod(filepath.Join(dir, "upper/root"), unix.S_IFCHR, 0); err != nil {
			return nil, fmt.Errorf("%w: whiteout: %w", sandbox.ErrUnavailable, err)
		}
		layers := fmt.Sprintf("lowerdir=/,upperdir=%s/upper,workdir=%s/work", dir, dir)
		if err := unix.Mount("overlay", m.root, "overlay", 0, layers); err != nil {
			return nil, fmt.Errorf("%w: overlay: %w", sandbox.ErrUnavailable, err)
		}
		if m.host, err = sandbox.NewHost(addr); err != nil {
			return nil, err
		}
		out = append(out, m)
	}
	for _, m := range out {
		if err := m.furnish(out, deb); err != nil {
			return nil, fmt.Errorf("%s: %w", m.on[0], err)
		}
	}
	return out, nil
}

// furnish prepares the machine's file system for the guide.
func (m *machine) furnish(all []*machine, deb []byte) error {
	in := func(path string) string { return filepath.Join(m.root, path) }
	// Without var/lib/man-db/auto-update, dpkg does not rebuild the index of the manual pages, which is slow.
	for _, path := range []string{"etc/baton", "var/lib/baton", "usr/bin/baton", "var/lib/man-db/auto-update"} {
		if err := os.RemoveAll(in(path)); err != nil {
			return err
		}
	}
	for _, path := range []string{"root", "run", "tmp", "proc", "dev", "usr/local/bin"} {
		if err := os.MkdirAll(in(path), 0o755); err != nil {
			return err
		}
	}
	for _, path := range []string{"run", "tmp"} {
		if err := unix.Mount("tmpfs", in(path), "tmpfs", 0, ""); err != nil {
			return err
		}
	}
	for _, path := range []string{"/proc", "/dev"} {
		if err := unix.Mount(path, in(path), "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return err
		}
	}
	for _, other := range all {
		at := in(filepath.Join("machines", other.host.Addr.String()))
		if err := os.MkdirAll(at, 0o755); err != nil {
			return err
		}
		if err := unix.Mount(other.root, at, "", unix.MS_BIND, ""); err != nil {
			return err
		}
	}
	for _, tool := range []string{"systemctl", "journalctl", "scp", "hostname"} {
		b, err := os.ReadFile(filepath.Join("testdata", tool))
		if err != nil {
			return err
		}
		if err := os.WriteFile(in("usr/local/bin/"+tool), b, 0o755); err != nil {
			return err
		}
	}
	return errors.Join(os.WriteFile(in("root/baton.deb"), deb, 0o600),
		os.WriteFile(in("root/passphrase"), []byte("a long passphrase\n"), 0o600))
}
