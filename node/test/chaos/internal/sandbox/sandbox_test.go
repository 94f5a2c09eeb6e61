package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// roleOutside is the environment variable that makes the test binary act like baton-chaos. It enters a sandbox, and
// there starts a process on a host and waits.
const roleOutside = "BATON_SANDBOX_TEST"

func TestMain(m *testing.M) {
	switch {
	case Inside():
		fmt.Println(inside())
		os.Exit(1)
	case os.Getenv(roleOutside) != "":
		code, err := Enter(context.Background())
		if errors.Is(err, ErrUnavailable) {
			fmt.Println("unavailable:", err)
		}
		os.Exit(code)
	}
	os.Exit(m.Run())
}

func inside() error {
	if err := Prepare(); err != nil {
		return fmt.Errorf("unavailable: %w", err)
	}
	h, err := NewHost(netip.MustParseAddr("10.99.0.1"))
	if err != nil {
		return fmt.Errorf("unavailable: %w", err)
	}
	cmd := exec.Command("sleep", os.Getenv(roleOutside))
	if err := h.Start(cmd); err != nil {
		return err
	}
	fmt.Println("ready")
	return cmd.Wait()
}

// Killing the program with SIGKILL must leave none of its sandbox's processes running.
func TestNothingIsLeftAfterSIGKILL(t *testing.T) {
	mark := strconv.Itoa(100_000_000 + os.Getpid()) // a unique sleep duration that identifies the process
	outside := exec.CommandContext(t.Context(), os.Args[0])
	outside.Env = append(os.Environ(), roleOutside+"="+mark)
	out, err := outside.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := outside.Start(); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 4096)
	n, err := out.Read(buf)
	text := string(buf[:n])
	if strings.HasPrefix(text, "unavailable") && os.Getenv("CI") == "" {
		_ = outside.Wait()
		t.Skip(text)
	}
	if err != nil || !strings.HasPrefix(text, "ready") {
		t.Fatalf("%q, %v", text, err)
	}
	awaitRuns(t, mark, true) // a process's arguments appear in /proc shortly after exec
	if err := outside.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = outside.Wait()
	awaitRuns(t, mark, false)
}

// The first signal must let the sandbox shut down in its own time. Only the second kills it.
func TestOnlyTheSecondSignalKills(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sh", "-c",
		`trap 'sleep 0.2; echo finished' TERM; echo ready; while sleep 0.01; do :; done`)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	expect := func(want string) {
		t.Helper()
		var got string
		if _, err := fmt.Fscanln(out, &got); got != want {
			t.Fatalf("read %q, %v; want %q", got, err, want)
		}
	}
	interrupt := func() {
		t.Helper()
		if err := syscall.Kill(os.Getpid(), syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
	}
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt)
	defer stop()
	go stopWhenDone(ctx, cmd.Process, t.Context().Done())
	expect("ready")

	interrupt()
	expect("finished")

	interrupt()
	if err := cmd.Wait(); err == nil || err.Error() != "signal: killed" {
		t.Errorf("after the second signal: %v, want the process to be killed", err)
	}
}

// awaitRuns waits until runs returns want.
func awaitRuns(t *testing.T, mark string, want bool) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	late := time.After(time.Minute)
	for runs(t, mark) != want {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("the process of the host runs: %v, want %v", !want, want)
		}
	}
}

// runs reports whether a process `sleep MARK` exists.
func runs(t *testing.T, mark string) bool {
	t.Helper()
	entries, err := os.ReadDir("/proc")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		line, err := os.ReadFile("/proc/" + e.Name() + "/cmdline")
		if err == nil && bytes.Contains(line, []byte("sleep\x00"+mark)) {
			return true
		}
	}
	return false
}
