package baseline

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
)

// ErrNoPostgres is returned by [FindPostgres] if the server is not installed.
var ErrNoPostgres = errors.New("PostgreSQL is not installed: run `apt-get install postgresql` (version 15 or later)")

//go:embed postgresql.conf
var postgresSettings []byte

// FindPostgres returns the directory that contains PostgreSQL's server programs, or [ErrNoPostgres].
func FindPostgres() (string, error) {
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 { // Debian keeps it out of PATH
		return filepath.Dir(found[len(found)-1]), nil
	}
	path, err := exec.LookPath("initdb")
	if err != nil {
		return "", ErrNoPostgres
	}
	return filepath.Dir(path), nil
}

// postgresServer is the database server of one node. It is a child of the node's front end, so the benchmark attributes
// its CPU time and its fsyncs to that node.
type postgresServer struct {
	binDir, dir string
	password    string
	owner       *syscall.Credential // set only if we run as root, which PostgreSQL refuses to run as
}

func newPostgresServer(cfg Config) (*postgresServer, error) {
	binDir, err := FindPostgres()
	if err != nil {
		return nil, err
	}
	s := &postgresServer{binDir: binDir, dir: cfg.DataDir, password: cfg.Password}
	if os.Geteuid() != 0 {
		return s, nil
	}
	nobody, err := user.Lookup("nobody")
	if err != nil {
		return nil, err
	}
	uid, _ := strconv.Atoi(nobody.Uid) // always numeric on Unix
	gid, _ := strconv.Atoi(nobody.Gid)
	s.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return s, os.Chown(s.dir, uid, gid)
}

// run runs one of PostgreSQL's programs until it exits or ctx is done. If this process dies, the program exits too. In
// both cases it receives SIGQUIT, on which the server skips its final checkpoint but still frees its shared memory.
func (s *postgresServer) run(ctx context.Context, program string, args ...string) error {
	runtime.LockOSThread() // Linux sends Pdeathsig when the parent thread exits
	defer runtime.UnlockOSThread()
	cmd := exec.CommandContext(ctx, filepath.Join(s.binDir, program), args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"PGDATA=db", "PGPASSWORD=" + s.password}
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner, Setpgid: true, Pdeathsig: syscall.SIGQUIT}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
	err := cmd.Run()
	if errors.Is(err, os.ErrPermission) && s.owner != nil {
		return fmt.Errorf("PostgreSQL runs as the user nobody, who cannot access %s: choose another --dir", s.dir)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", program, err)
	}
	return nil
}

// initPrimary creates an empty database.
func (s *postgresServer) initPrimary(ctx context.Context) error {
	// Only the server's user can enter the directory.
	if err := os.WriteFile(filepath.Join(s.dir, "password"), []byte(s.password), 0o644); err != nil {
		return err
	}
	if err := s.run(ctx, "initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--username=bench",
		"--auth=scram-sha-256", "--pwfile=password"); err != nil {
		return err
	}
	const access = "host all,replication bench samenet scram-sha-256\n" // by default, only loopback may connect
	if err := os.WriteFile(filepath.Join(s.dir, "db", "pg_hba.conf"), []byte(access), 0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(s.dir, "db", "postgresql.conf"), postgresSettings, 0o600)
}

// initStandby copies the running primary, including its settings.
func (s *postgresServer) initStandby(ctx context.Context, primary Member) error {
	return s.run(ctx, "pg_basebackup", "--dbname", postgresURL(primary), "--pgdata=db", "--write-recovery-conf",
		"--checkpoint=fast", "--no-sync", "--no-manifest")
}

// serve runs the server until it exits or ctx is done. flags are passed to the program postgres.
func (s *postgresServer) serve(ctx context.Context, self Member, flags ...string) error {
	host, port, err := net.SplitHostPort(self.Raft)
	if err != nil {
		return err
	}
	return s.run(ctx, "postgres", append(flags, "-h", host, "-p", port)...)
}

// postgresURL returns the URL of a member's database, without the password.
func postgresURL(m Member) string { return "postgres://bench@" + m.Raft + "/postgres?sslmode=disable" }
