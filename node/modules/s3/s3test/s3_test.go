package s3test

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/baton-ha/baton/node/modules/s3/internal/objectstore"
)

// TestBackupsInABucket reruns the backup and restore tests with a bucket as the backup store. Those tests use real
// nodes and the CLI commands.
func TestBackupsInABucket(t *testing.T) {
	s := startServer(t)
	cmd := exec.CommandContext(t.Context(), "go", "-C", "../../../..", "test", "-count=1", "-v", "./node/test/cli",
		"-run", "^Test(Backup|Restore(Runs|Of|Refuses|AfterChanges))")
	cmd.Env = append(s.env(), "BATON_TEST_BUCKET=s3://"+bucket)
	out, err := cmd.CombinedOutput()
	if err != nil || bytes.Contains(out, []byte(secretKey)) {
		t.Fatalf("%v\n%s", err, out)
	}
	// After the store is killed and restarted, it still contains all objects.
	s.kill(t)
	s.start(t)
	if stores, err := s.open(t, "", secretKey).List(t.Context(), ""); err != nil || len(stores) == 0 {
		t.Errorf("the tests have not used the bucket: %v\n%s", err, out)
	}
}

// open returns a client for a prefix of the bucket.
func (s *server) open(t *testing.T, prefix, secret string) *objectstore.Bucket {
	t.Helper()
	b, err := objectstore.Open("s3://"+bucket+prefix,
		objectstore.Options{Endpoint: s.endpoint, AccessKey: accessKey, SecretKey: secret, CA: pool(t, s.ca)})
	must(t, err)
	return b
}

func TestWrongSecretOrCertificate(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	_, err := s.open(t, "", "wrong").List(t.Context(), "")
	if err == nil || !strings.Contains(err.Error(), "signature") {
		t.Errorf("a wrong secret: %v", err)
	}
	s.endpoint = strings.Replace(s.endpoint, "127.0.0.1", "localhost", 1)
	_, err = s.open(t, "", secretKey).List(t.Context(), "")
	if err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("a certificate for another name: %v", err)
	}
}

// An upload leaves no object if its process is killed.
func TestKilledUpload(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	self, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = append(s.env(), incompletePutEnv+"="+s.endpoint)
	out, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = os.Stderr
	must(t, cmd.Start())
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil ||
		!strings.Contains(line, "waiting for the rest") {
		t.Fatal(line, err)
	}
	must(t, cmd.Process.Kill())
	_ = cmd.Wait()
	b := s.open(t, "", secretKey)
	if names, err := b.List(t.Context(), "cut"); err != nil || len(names) > 0 {
		t.Errorf("the store has %q: %v", names, err)
	}

	// A complete upload with several parts returns the same bytes.
	data := bytes.Repeat([]byte("0123456789abcdef"), 40<<16)
	must(t, b.Put(t.Context(), "whole/x", bytes.NewReader(data)))
	r, err := b.Open(t.Context(), "whole/x")
	must(t, err)
	var got bytes.Buffer
	_, err = got.ReadFrom(r)
	must(t, err)
	must(t, r.Close())
	if !bytes.Equal(got.Bytes(), data) {
		t.Error("the store returns different bytes")
	}
}

// List returns all objects, even if they span several pages.
func TestManyObjects(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	b := s.open(t, "/many", secretKey)
	const n = 1203
	numbers := make(chan int)
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			for i := range numbers {
				if err := b.Put(t.Context(), fmt.Sprintf("x/%d", i), strings.NewReader("x")); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for i := range n {
		numbers <- i
	}
	close(numbers)
	writers.Wait()
	names, err := b.List(t.Context(), "x")
	if err != nil || len(names) != n || !slices.Contains(names, "0") {
		t.Errorf("%d objects: %v", len(names), err)
	}
	if top, err := b.List(t.Context(), ""); err != nil || !slices.Equal(top, []string{"x"}) {
		t.Errorf("the top directory has %q: %v", top, err)
	}
}
