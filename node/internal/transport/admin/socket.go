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

	socketMode = 0o600
)

var (
	// ErrNoNode is returned when no process is serving the admin socket in a data directory. Either the node is not
	// running, or it uses a different data directory.
	ErrNoNode = errors.New("no node is listening on the admin socket")
	// ErrInUse is returned when another process serves the admin socket of a data directory.
	ErrInUse = errors.New("another process is listening on the admin socket")
)

// Listen listens on the admin socket in dataDir, even if that path exceeds the length limit of a socket address. It
// replaces a stale socket left by a dead process, and returns [ErrInUse] if another process is serving the socket.
//
// Closing the listener removes the socket file. If something else deletes the file, Accept recreates it: the rest of
// the directory may have been deleted too, and an export may then be the only way to save the chain.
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

// restoreInterval is how often a listener checks that its socket file still exists, and recreates it if not.
const restoreInterval = 2 * time.Second

// listener is the admin socket's net.Listener. It keeps dir open until Close, because the socket file is created and
// removed through the short path that dir provides.
type listener struct {
	dir *socketDir

	mu     sync.Mutex
	socket *net.UnixListener
	closed bool
}

// ensureSocket returns the listening socket, after recreating it if its file has been deleted.
func (l *listener) ensureSocket() *net.UnixListener {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, err := os.Lstat(l.dir.socket); !l.closed && errors.Is(err, fs.ErrNotExist) {
		if next, err := listenAdmin(context.Background(), l.dir); err == nil { // on failure, the next call retries
			l.socket.SetUnlinkOnClose(false)
			_ = l.socket.Close()
			l.socket = next
		}
	}
	return l.socket
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		socket := l.ensureSocket()
		_ = socket.SetDeadline(time.Now().Add(restoreInterval)) //nolint:forbidigo // a real socket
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

// listenAdmin listens on the admin socket in dir. It uses raw system calls because the file mode must be set before
// the socket accepts connections, and package net offers no hook between bind and listen.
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
	// On Linux, this makes bind create the socket file with the right mode. On other systems the call fails, and we
	// rely on the chmod after bind.
	_ = file.Chmod(socketMode)
	addr := &syscall.SockaddrUnix{Name: dir.socket}
	if err = syscall.Bind(fd, addr); errors.Is(err, syscall.EADDRINUSE) {
		if err := removeStaleSocket(ctx, dir); err != nil {
			return nil, err
		}
		err = syscall.Bind(fd, addr)
	}
	if err != nil {
		return nil, fmt.Errorf("bind: %w", err)
	}
	if err := os.Chmod(dir.socket, socketMode); err != nil {
		return nil, err
	}
	// Check the mode, in case the file system ignores it.
	if info, err := os.Lstat(dir.socket); err != nil {
		return nil, err
	} else if info.Mode() != fs.ModeSocket|socketMode {
		return nil, fmt.Errorf("socket file has mode %s, want %s", info.Mode(), fs.ModeSocket|socketMode)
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

// removeStaleSocket removes a socket file left behind by a dead process. It returns an error if the file is not a
// socket, or is still in use.
func removeStaleSocket(ctx context.Context, dir *socketDir) error {
	path := dir.socket
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s exists and is not a socket; remove it", SocketName)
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

// Dial connects to the admin socket of the node that is running on dataDir, even if that path exceeds the length limit
// of a socket address. It returns [ErrNoNode] if no process is serving the socket, and fs.ErrPermission if the caller
// is not allowed to use it.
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
		return nil, fmt.Errorf("%w in %s: is the node running?", ErrNoNode, dataDir)
	default:
		return nil, fmt.Errorf("admin socket in %s: %w", dataDir, err)
	}
}

func dialAdmin(ctx context.Context, dir *socketDir) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "unix", dir.socket)
}

// socketDir provides a path to the admin socket that fits in a Unix socket address (about 100 bytes), however long the
// path of the data directory is. The path is valid until Close.
type socketDir struct {
	socket string
	file   *os.File // the open data directory, if socket is a path under /proc/self/fd
	temp   string   // a temporary directory with a symlink to the data directory, if socket uses one
}

func openDir(path string) (*socketDir, error) {
	if runtime.GOOS != "linux" {
		return openDirViaSymlink(path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	return &socketDir{socket: fmt.Sprintf("/proc/self/fd/%d/%s", f.Fd(), SocketName), file: f}, nil
}

// openDirViaSymlink is the equivalent of openDir on systems without /proc. It shortens a long path with a symlink in
// /tmp.
func openDirViaSymlink(path string) (*socketDir, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if socket := filepath.Join(path, SocketName); len(socket) < len(syscall.RawSockaddrUnix{}.Path) {
		return &socketDir{socket: socket}, nil
	}
	temp, err := os.MkdirTemp("/tmp", "baton") // not $TMPDIR, whose path may also be too long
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
	return os.RemoveAll(s.temp) // does not follow the symlink, and does nothing if temp is empty
}
