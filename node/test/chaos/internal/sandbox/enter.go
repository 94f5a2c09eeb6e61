package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// insideEnv is the environment variable that tells the process it is inside the sandbox. The arguments cannot, because
// they are the same inside and outside.
const insideEnv = "BATON_CHAOS_INSIDE"

// ErrUnavailable is returned, wrapped, if a sandbox cannot be created on this machine or by this user.
var ErrUnavailable = errors.New("cannot create a sandbox, which needs Linux, root or user namespaces, and /dev/net/tun")

// Inside reports whether this process is PID 1 of a sandbox. If so, it must call [Prepare] first.
func Inside() bool { return os.Getenv(insideEnv) != "" && os.Getpid() == 1 }

// Enter re-executes this program with the same arguments inside a new sandbox, waits for it to exit, and returns its
// exit status. When ctx is done, Enter sends the process SIGTERM. If the user sends a second signal, Enter kills it.
func Enter(ctx context.Context) (int, error) {
	self, err := os.Executable()
	if err != nil {
		return 1, fmt.Errorf("find the path of this program: %w", err)
	}
	cmd := exec.Command(self, os.Args[1:]...) //nolint:noctx // gets SIGTERM, not SIGKILL, when ctx ends
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = attributes()
	// The kernel kills the child when the thread that started it exits (PDEATHSIG), so hold on to this thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return 1, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	ended := make(chan struct{})
	go stopWhenDone(ctx, cmd.Process, ended)
	err = cmd.Wait()
	close(ended)
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0, nil
	case errors.As(err, &exit) && exit.Exited():
		return exit.ExitCode(), nil
	default:
		return 1, fmt.Errorf("the sandbox ended: %w", err)
	}
}

// stopWhenDone sends p SIGTERM when ctx is done, and kills it at the next signal. It returns when ended is closed.
func stopWhenDone(ctx context.Context, p *os.Process, ended <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-ended:
		return
	}
	// Subscribe only now, or the signal that ended ctx would also count as the second.
	again := make(chan os.Signal, 1)
	signal.Notify(again, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(again)
	_ = p.Signal(syscall.SIGTERM) // fails only if the process has exited
	select {
	case <-again:
		_ = p.Kill()
	case <-ended:
	}
}

func attributes() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL,
	}
	if uid := os.Getuid(); uid != 0 {
		attr.Cloneflags |= unix.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: uid, Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
	return attr
}

// Prepare makes the mounts of the sandbox private, mounts its own /proc and enables its loopback device. The first
// process of a sandbox must call it once, before anything else.
func Prepare() error {
	if err := os.Unsetenv(insideEnv); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("%w: make mounts private: %w", ErrUnavailable, err)
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("%w: mount /proc: %w", ErrUnavailable, err)
	}
	if err := bringUp("lo"); err != nil {
		return fmt.Errorf("%w: loopback: %w", ErrUnavailable, err)
	}
	return nil
}
