package sandbox

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// Host is a network namespace with one TAP device. Start may be called from any goroutine.
type Host struct {
	Addr   netip.Addr
	device *Device
	work   chan func()
}

// NewHost creates a host with an address in a /24 network. The caller must forward its device's packets.
func NewHost(addr netip.Addr) (*Host, error) { return newHost(addr, unix.CLONE_NEWNET) }

// LocalHost is like NewHost, but uses the sandbox's initial network namespace, as this program's own sockets do.
func LocalHost(addr netip.Addr) (*Host, error) { return newHost(addr, 0) }

func newHost(addr netip.Addr, unshare int) (*Host, error) {
	h := &Host{Addr: addr, work: make(chan func())}
	created := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
		if err := unix.Unshare(unshare); err != nil {
			created <- fmt.Errorf("%w: network namespace: %w", ErrUnavailable, err)
			return
		}
		var err error
		if h.device, err = newDevice(addr); err == nil {
			err = errors.Join(bringUp("lo"), dropCapabilities())
		}
		created <- err
		if err != nil {
			return
		}
		for f := range h.work {
			f()
		}
	}()
	if err := <-created; err != nil {
		return nil, fmt.Errorf("host %v: %w", addr, err)
	}
	return h, nil
}

// Device returns the TAP device of the host.
func (h *Host) Device() *Device { return h.device }

// Start starts cmd on the host, in its own process group and without capabilities. The process is killed when this
// program exits.
func (h *Host) Start(cmd *exec.Cmd) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid = true
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	done := make(chan error, 1)
	h.work <- func() { done <- cmd.Start() }
	return <-done
}

// Close stops the host's thread, which kills all of the host's processes, and removes its device.
func (h *Host) Close() error {
	close(h.work)
	return h.device.Close()
}

func configure(name string, addr netip.Addr) error {
	return withSocket(func(fd int) error {
		for _, step := range []struct {
			what uint
			addr netip.Addr
		}{{unix.SIOCSIFADDR, addr}, {unix.SIOCSIFNETMASK, netip.AddrFrom4([4]byte{255, 255, 255, 0})}} {
			req, err := unix.NewIfreq(name)
			if err != nil {
				return err
			}
			if err := req.SetInet4Addr(step.addr.AsSlice()); err != nil {
				return err
			}
			if err := unix.IoctlIfreq(fd, step.what, req); err != nil {
				return fmt.Errorf("address: %w", err)
			}
		}
		return setUp(fd, name)
	})
}

// bringUp enables a network interface in the namespace of the calling thread.
func bringUp(name string) error {
	return withSocket(func(fd int) error { return setUp(fd, name) })
}

func setUp(fd int, name string) error {
	req, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	req.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
	if err := unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, req); err != nil {
		return fmt.Errorf("enable %s: %w", name, err)
	}
	return nil
}

func withSocket(f func(fd int) error) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	return errors.Join(f(fd), unix.Close(fd))
}
