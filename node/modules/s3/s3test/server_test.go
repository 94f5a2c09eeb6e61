package s3test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/versity/versitygw/backend/meta"
	"github.com/versity/versitygw/backend/posix"
	"github.com/versity/versitygw/embedgw"

	"github.com/baton-ha/baton/node/modules/s3/internal/objectstore"
)

const (
	accessKey = "exporter"
	secretKey = "a secret of the object store"
	bucket    = "chains"

	// Environment variables that select the role of this test binary when it starts itself.
	serverEnv        = "S3TEST_SERVER"
	incompletePutEnv = "S3TEST_PUT"
)

func TestMain(m *testing.M) {
	var err error
	switch {
	case os.Getenv(serverEnv) != "":
		err = serve(os.Getenv(serverEnv))
	case os.Getenv(incompletePutEnv) != "":
		err = putIncomplete(os.Getenv(incompletePutEnv))
	default:
		os.Exit(m.Run())
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// serve runs the object store in dir. It reads its listen address from the file addr in that directory.
func serve(dir string) error {
	addr, err := os.ReadFile(filepath.Join(dir, "addr"))
	if err != nil {
		return err
	}
	attributes, err := meta.NewSideCar(filepath.Join(dir, "attributes"))
	if err != nil {
		return err
	}
	be, err := posix.New(filepath.Join(dir, "objects"), attributes, posix.PosixOpts{
		SideCarDir: filepath.Join(dir, "attributes"), Concurrency: 16, NewDirPerm: 0o755,
	})
	if err != nil {
		return err
	}
	return embedgw.RunVersityGW(context.Background(), be, &embedgw.Config{
		RootUserAccess: accessKey, RootUserSecret: secretKey, Region: "us-east-1", Ports: []string{string(addr)},
		CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem"), HealthPath: "/health",
		MaxConnections: 1000, MaxRequests: 1000, MultipartMaxParts: 10_000, KeepAlive: true, Quiet: true,
	})
}

// putIncomplete uploads an object whose last bytes never arrive.
func putIncomplete(endpoint string) error {
	o := objectstore.Options{Endpoint: endpoint}
	ca, err := os.ReadFile(os.Getenv("AWS_CA_BUNDLE"))
	if err != nil {
		return err
	}
	o.CA = x509.NewCertPool()
	o.CA.AppendCertsFromPEM(ca)
	b, err := objectstore.Open("s3://"+bucket+"/cut", o)
	if err != nil {
		return err
	}
	first := io.LimitReader(rand.Reader, 40<<20)
	return b.Put(context.Background(), "x", io.MultiReader(first, blockingReader{}))
}

// blockingReader prints a message and then blocks forever.
type blockingReader struct{}

func (blockingReader) Read([]byte) (int, error) {
	fmt.Println("waiting for the rest of the object")
	select {}
}

// server is an object store that runs in its own process.
type server struct {
	dir, endpoint, ca string
	cmd               *exec.Cmd
	client            *http.Client
}

// startServer starts an object store with an empty bucket.
func startServer(t *testing.T) *server {
	t.Helper()
	s := &server{dir: t.TempDir()}
	for _, dir := range []string{"objects/" + bucket, "attributes"} {
		must(t, os.MkdirAll(filepath.Join(s.dir, dir), 0o755))
	}
	s.ca = filepath.Join(s.dir, "cert.pem")
	pool := certificate(t, s.ca, filepath.Join(s.dir, "key.pem"))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	addr := l.Addr().String()
	must(t, l.Close())
	must(t, os.WriteFile(filepath.Join(s.dir, "addr"), []byte(addr), 0o600))
	s.endpoint = "https://" + addr
	s.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: pool},
		DisableKeepAlives: true,
	}}
	s.start(t)
	t.Cleanup(func() { s.kill(t) })
	return s
}

func (s *server) start(t *testing.T) {
	t.Helper()
	self, err := os.Executable()
	must(t, err)
	s.cmd = exec.CommandContext(context.WithoutCancel(t.Context()), self)
	s.cmd.Env = append(os.Environ(), serverEnv+"="+s.dir)
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	must(t, err)
	s.cmd.Stdout, s.cmd.Stderr = log, log
	must(t, s.cmd.Start())
	must(t, log.Close())
	until(t, "the object store", func() bool {
		resp, err := s.client.Get(s.endpoint + "/health") //nolint:noctx // the test ends when the store does not answer
		if err != nil {
			return false
		}
		return resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
	}, func() string { log, _ := os.ReadFile(filepath.Join(s.dir, "log")); return string(log) })
}

func (s *server) kill(t *testing.T) {
	t.Helper()
	if s.cmd == nil {
		return
	}
	must(t, s.cmd.Process.Kill())
	_ = s.cmd.Wait()
	s.cmd = nil
}

// env returns the standard environment variables for clients of the store.
func (s *server) env() []string {
	return append(os.Environ(), "AWS_ENDPOINT_URL_S3="+s.endpoint, "AWS_CA_BUNDLE="+s.ca,
		"AWS_ACCESS_KEY_ID="+accessKey,
		"AWS_SECRET_ACCESS_KEY="+secretKey, "AWS_REGION=us-east-1")
}

func certificate(t *testing.T, certFile, keyFile string) *x509.CertPool {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "object store"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	must(t, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	must(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600))
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return pool
}

// pool returns a certificate pool loaded from a PEM file.
func pool(t *testing.T, file string) *x509.CertPool {
	t.Helper()
	data, err := os.ReadFile(file)
	must(t, err)
	p := x509.NewCertPool()
	if !p.AppendCertsFromPEM(data) {
		t.Fatal("no certificate in", file)
	}
	return p
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// until waits until done returns true. After a minute, it fails the test with the message that why returns.
func until(t *testing.T, what string, done func() bool, why func() string) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	end := time.After(time.Minute)
	for !done() {
		select {
		case <-tick.C:
		case <-end:
			t.Fatalf("timeout while waiting for %s\n%s", what, why())
		}
	}
}
