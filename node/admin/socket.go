package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"
)

const (
	// SocketName is the name of the admin socket in a node's data directory.
	SocketName = "admin.sock"

	adminMode = 0o600
)

var (
	// ErrNoNode is returned when no process serves the admin socket of a data directory: the node does not run, or has
	// another data directory.
	ErrNoNode = errors.New("no node serves the admin socket")
	// ErrInUse is returned when another process serves the admin socket of a data directory.
	ErrInUse = errors.New("another process serves the admin socket")
)

// Listen listens on the admin socket of a data directory, whose path may be longer than a socket's. It replaces the
// socket of a dead process, and returns [ErrInUse] if another process serves it. Close removes the socket. If
// another program deletes it, Accept makes a new one: an export may be the only way to save the chain then.
func Listen(ctx context.Context, dataDir string) (net.Listener, error) {
	dir, err := openDir(dataDir)
	if err != nil {
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	l, err := listenAdmin(ctx, dir)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("admin socket in %s: %w", dataDir, err), dir.Close())
	}
	return &listener{socket: l, dir: dir}, nil
}

// restoreEvery is how often a listener looks for its socket.
const restoreEvery = 2 * time.Second

// listener keeps the short path of its socket valid until the socket is removed.
type listener struct {
	dir *socketDir

	mu     sync.Mutex
	socket *net.UnixListener
	closed bool
}

// current returns the socket, a new one if its file is gone.
func (l *listener) current() *net.UnixListener {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, err := os.Lstat(l.dir.socket); !l.closed && errors.Is(err, fs.ErrNotExist) {
		if next, err := listenAdmin(context.Background(), l.dir); err == nil { // otherwise the next call tries again
			l.socket.SetUnlinkOnClose(false)
			_ = l.socket.Close()
			l.socket = next
		}
	}
	return l.socket
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		socket := l.current()
		_ = socket.SetDeadline(time.Now().Add(restoreEvery)) //nolint:forbidigo // a real socket
		if conn, err := socket.Accept(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return conn, err
		}
	}
}

func (l *listener) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: l.dir.socket} }

func (l *listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return net.ErrClosed
	}
	l.closed = true
	return errors.Join(l.socket.Close(), l.dir.Close())
}

// listenAdmin listens on the socket in dir. The socket has its final mode before it accepts connections. Package net
// has no step between bind and listen for that.
func listenAdmin(ctx context.Context, dir *socketDir) (*net.UnixListener, error) {
	syscall.ForkLock.RLock()
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, fmt.Errorf("socket: %w", err)
	}
	file := os.NewFile(uintptr(fd), SocketName)
	defer file.Close() //nolint:errcheck // the listener has its own descriptor
	// On Linux the file gets this mode from the start. Other systems refuse the call.
	_ = file.Chmod(adminMode)
	addr := &syscall.SockaddrUnix{Name: dir.socket}
	if err = syscall.Bind(fd, addr); errors.Is(err, syscall.EADDRINUSE) {
		if err := removeStale(ctx, dir); err != nil {
			return nil, err
		}
		err = syscall.Bind(fd, addr)
	}
	if err != nil {
		return nil, fmt.Errorf("bind: %w", err)
	}
	if err := os.Chmod(dir.socket, adminMode); err != nil {
		return nil, err
	}
	// Check the mode, in case the file system ignores it.
	if info, err := os.Lstat(dir.socket); err != nil {
		return nil, err
	} else if info.Mode() != fs.ModeSocket|adminMode {
		return nil, fmt.Errorf("mode is %s, must be %s", info.Mode(), fs.ModeSocket|adminMode)
	}
	if err := syscall.Listen(fd, syscall.SOMAXCONN); err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	l, err := net.FileListener(file)
	if err != nil {
		return nil, err
	}
	socket := l.(*net.UnixListener)
	socket.SetUnlinkOnClose(true)
	return socket, nil
}

// removeStale removes the socket of a dead process. It returns an error for anything else.
func removeStale(ctx context.Context, dir *socketDir) error {
	path := dir.socket
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s exists and is no socket; remove it", SocketName)
	}
	conn, err := dialAdmin(ctx, dir)
	switch {
	case err == nil:
		return errors.Join(ErrInUse, conn.Close())
	case errors.Is(err, syscall.ECONNREFUSED):
		return os.Remove(path)
	default:
		return err
	}
}

// Dial connects to the admin socket of the node whose data directory is dataDir. The path of the directory may be
// longer than a socket's path. It returns [ErrNoNode] if no process serves the socket, and fs.ErrPermission if the
// caller may not use it.
func Dial(ctx context.Context, dataDir string) (net.Conn, error) {
	dir, err := openDir(dataDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %w", ErrNoNode, err)
	}
	if err != nil {
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	conn, err := dialAdmin(ctx, dir)
	err = errors.Join(err, dir.Close())
	switch {
	case err == nil:
		return conn, nil
	case conn != nil:
		return nil, errors.Join(err, conn.Close())
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return nil, fmt.Errorf("%w in %s: does the node run?", ErrNoNode, dataDir)
	default:
		return nil, fmt.Errorf("admin socket in %s: %w", dataDir, err)
	}
}

func dialAdmin(ctx context.Context, dir *socketDir) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "unix", dir.socket)
}

// socketDir provides a path of the admin socket that is short enough for a socket address. It is valid until Close.
type socketDir struct {
	socket string
	file   *os.File // the data directory, if the path leads through /proc
	temp   string   // a directory with a link to the data directory, if the path leads through that
}

func openDir(path string) (*socketDir, error) {
	if runtime.GOOS != "linux" {
		return linkDir(path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	return &socketDir{socket: fmt.Sprintf("/proc/self/fd/%d/%s", f.Fd(), SocketName), file: f}, nil
}

// linkDir is openDir for systems without /proc.
func linkDir(path string) (*socketDir, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if socket := filepath.Join(path, SocketName); len(socket) < len(syscall.RawSockaddrUnix{}.Path) {
		return &socketDir{socket: socket}, nil
	}
	temp, err := os.MkdirTemp("/tmp", "baton") // $TMPDIR may be too long as well
	if err != nil {
		return nil, err
	}
	link := filepath.Join(temp, "data")
	if err := os.Symlink(path, link); err != nil {
		return nil, errors.Join(err, os.Remove(temp))
	}
	return &socketDir{socket: filepath.Join(link, SocketName), temp: temp}, nil
}

func (s *socketDir) Close() error {
	if s.file != nil {
		return s.file.Close()
	}
	return os.RemoveAll(s.temp) // does not follow the link, and ignores ""
}
