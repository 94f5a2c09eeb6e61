package objectstore

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
)

func TestMain(m *testing.M) {
	minio.DefaultRetryUnit, minio.DefaultRetryCap = time.Millisecond, time.Millisecond
	m.Run()
}

// store is a fake object store with fault injection. Package node/modules/s3/s3test tests against a real
// store.
type store struct {
	mu       sync.Mutex
	objects  map[string][]byte
	parts    map[string]map[int][]byte
	requests []string
	page     int
	// fault can intercept the nth request. It returns true if it has handled the request.
	fault func(n int, w http.ResponseWriter, r *http.Request, what string) bool
}

// inspect calls fn while no request is being served. This is necessary because a handler may still be running after its
// connection was closed.
func (s *store) inspect(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := strings.TrimPrefix(r.URL.Path, "/bucket/")
	q := r.URL.Query()
	what := r.Method
	switch {
	case q.Has("list-type"):
		what = "list"
	case q.Has("uploads"):
		what = "begin"
	case q.Has("partNumber"):
		what = "part"
	case q.Has("uploadId"):
		what = map[string]string{http.MethodPost: "complete", http.MethodDelete: "abort"}[r.Method]
	}
	s.requests = append(s.requests, what)
	if s.fault != nil && s.fault(len(s.requests), w, r, what) {
		return
	}
	body, err := io.ReadAll(r.Body)
	sum := md5.Sum(body)
	if want := r.Header.Get("Content-Md5"); err != nil || r.Method == http.MethodPut &&
		want != base64.StdEncoding.EncodeToString(sum[:]) {
		respond(w, http.StatusBadRequest, "BadDigest")
		return
	}
	if !strings.Contains(r.Header.Get("Authorization"), "Credential=me/") {
		respond(w, http.StatusForbidden, "AccessDenied")
		return
	}
	switch what {
	case "list":
		s.list(w, q.Get("prefix"), max(q.Get("start-after"), q.Get("continuation-token")))
	case http.MethodGet, http.MethodHead:
		s.get(w, r, key)
	case http.MethodPut:
		s.objects[key] = body
		w.Header().Set("ETag", etag(body))
	case http.MethodDelete:
		if _, ok := s.objects[key]; !ok {
			respond(w, http.StatusNotFound, "NoSuchKey") // as Google does
			return
		}
		delete(s.objects, key)
		w.WriteHeader(http.StatusNoContent)
	case "begin":
		s.parts[key] = map[int][]byte{}
		_, _ = fmt.Fprintf(w,
			"<InitiateMultipartUploadResult><Bucket>bucket</Bucket><Key>%s</Key>"+
				"<UploadId>id</UploadId></InitiateMultipartUploadResult>", key)
	case "part":
		n, _ := strconv.Atoi(q.Get("partNumber"))
		s.parts[key][n] = body
		w.Header().Set("ETag", etag(body))
	case "complete":
		s.complete(w, key)
	case "abort":
		delete(s.parts, key)
		w.WriteHeader(http.StatusNoContent)
	}
}

func (s *store) complete(w http.ResponseWriter, key string) {
	parts, ok := s.parts[key]
	if !ok {
		respond(w, http.StatusNotFound, "NoSuchUpload")
		return
	}
	var all []byte
	for _, n := range slices.Sorted(maps.Keys(parts)) {
		all = append(all, parts[n]...)
	}
	s.objects[key] = all
	delete(s.parts, key)
	_, _ = fmt.Fprintf(w,
		"<CompleteMultipartUploadResult><Bucket>bucket</Bucket><Key>%s</Key>"+
			"<ETag>%s</ETag></CompleteMultipartUploadResult>", key, etag(all))
}

func (s *store) get(w http.ResponseWriter, r *http.Request, key string) {
	data, ok := s.objects[key]
	if !ok {
		respond(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	if match := r.Header.Get("If-Match"); match != "" && match != etag(data) {
		respond(w, http.StatusPreconditionFailed, "PreconditionFailed")
		return
	}
	w.Header().Set("ETag", etag(data))
	http.ServeContent(w, r, "", time.Unix(1_700_000_000, 0), bytes.NewReader(data))
}

func (s *store) list(w http.ResponseWriter, prefix, after string) {
	type item struct {
		Key  string
		Size int
	}
	var out struct {
		XMLName               xml.Name `xml:"ListBucketResult"`
		IsTruncated           bool
		NextContinuationToken string
		Contents              []item
	}
	for _, key := range slices.Sorted(maps.Keys(s.objects)) {
		if !strings.HasPrefix(key, prefix) || key <= after {
			continue
		}
		if len(out.Contents) == s.page {
			out.IsTruncated, out.NextContinuationToken = true, out.Contents[s.page-1].Key
			break
		}
		out.Contents = append(out.Contents, item{key, len(s.objects[key])})
	}
	_ = xml.NewEncoder(w).Encode(out)
}

func etag(data []byte) string {
	sum := sha256.Sum256(data)
	return `"` + hex.EncodeToString(sum[:16]) + `"`
}

func respond(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>no</Message></Error>", code)
}

// hangUp closes the connection without sending a response.
func hangUp(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err == nil {
		err = conn.Close()
	}
	if err != nil {
		panic(err)
	}
}

func start(t *testing.T, s *store, idle time.Duration) *Bucket {
	t.Helper()
	s.objects, s.parts, s.page = map[string][]byte{}, map[string]map[int][]byte{}, 1000
	server := httptest.NewUnstartedServer(s)
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // tests interrupt TLS handshakes
	server.StartTLS()
	t.Cleanup(server.Close)
	o := Options{Endpoint: server.URL, AccessKey: "me", SecretKey: "s", CA: x509.NewCertPool()}
	o.CA.AddCert(server.Certificate())
	b, err := open("s3://bucket/some/where", o, newTransport(o.CA, idle), 1000)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func content(n int) []byte {
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(i * i >> 3)
	}
	return data
}

func read(t *testing.T, b *Bucket, name string) ([]byte, error) {
	t.Helper()
	r, err := b.Open(t.Context(), name)
	if err != nil {
		return nil, err
	}
	defer r.Close() //nolint:errcheck // only read from
	return io.ReadAll(r)
}

func TestObjects(t *testing.T) {
	s := &store{}
	b := start(t, s, idleTimeout)
	for _, n := range []int{0, 1, 999, 1000, 1001, 2000, 4321} {
		name := "x/" + strconv.Itoa(n)
		if err := b.Put(t.Context(), name, bytes.NewReader(content(n))); err != nil {
			t.Fatalf("%d: %v", n, err)
		}
		if !bytes.Equal(s.objects["some/where/"+name], content(n)) {
			t.Errorf("%d bytes: another content is stored", n)
		}
		if got, err := read(t, b, name); err != nil || !bytes.Equal(got, content(n)) {
			t.Errorf("%d bytes: another content is read: %v", n, err)
		}
	}
	if len(s.parts) > 0 {
		t.Errorf("unfinished uploads: %v", s.parts)
	}
	s.objects["some/whereelse"], s.page = nil, 2
	if names, err := b.List(t.Context(), "x"); err != nil || len(names) != 7 || names[0] != "0" {
		t.Errorf("%q %v", names, err)
	}
	if _, err := read(t, b, "x/none"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("deleted: %v", err)
	}
}

// If reading the source fails, Put stores nothing, not even the data read before the error.
func TestSourceFails(t *testing.T) {
	s := &store{}
	b := start(t, s, idleTimeout)
	for _, reason := range []error{errors.New("cut"), io.ErrUnexpectedEOF, fmt.Errorf("wrapped: %w", io.EOF)} {
		for _, n := range []int{0, 500, 1000, 1700, 3000} {
			if err := b.Put(t.Context(), "x",
				io.MultiReader(bytes.NewReader(content(n)), broken{reason})); !errors.Is(err, reason) {
				t.Errorf("%v after %d: %v", reason, n, err)
			}
			s.inspect(func() {
				if len(s.objects) > 0 || len(s.parts) > 0 {
					t.Fatalf("%v after %d: objects %v, uploads %v", reason, n, len(s.objects), len(s.parts))
				}
			})
		}
	}
}

type broken struct{ err error }

func (b broken) Read([]byte) (int, error) { return 0, b.err }

// Put retries failed requests. It stores the whole object or returns an error and stores nothing.
func TestFaults(t *testing.T) {
	for how, fail := range map[string]func(w http.ResponseWriter, r *http.Request){
		"500": func(w http.ResponseWriter, _ *http.Request) {
			respond(w, http.StatusInternalServerError, "InternalError")
		},
		"503": func(w http.ResponseWriter, _ *http.Request) {
			respond(w, http.StatusServiceUnavailable, "SlowDown")
		},
		"429": func(w http.ResponseWriter, _ *http.Request) {
			respond(w, http.StatusTooManyRequests, "TooManyRequests")
		},
		"hangs up": func(w http.ResponseWriter, _ *http.Request) { hangUp(w) },
		"half read": func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.CopyN(io.Discard, r.Body, 100)
			hangUp(w)
		},
	} {
		t.Run(how, func(t *testing.T) {
			for _, n := range []int{700, 3700} {
				for fails := 1; fails <= 5; fails++ {
					s := &store{}
					b := start(t, s, idleTimeout)
					down := false
					s.fault = func(n int, w http.ResponseWriter, r *http.Request, what string) bool {
						if what == "abort" || !down && n%fails != 0 {
							return false
						}
						down = fails == 1
						fail(w, r)
						return true
					}
					err := b.Put(t.Context(), "x", bytes.NewReader(content(n)))
					var (
						object   []byte
						there    bool
						requests []string
						parts    int
					)
					s.inspect(func() {
						object, there = s.objects["some/where/x"]
						requests, parts = slices.Clone(s.requests), len(s.parts)
					})
					if fails == 1 {
						if err == nil || there || len(requests) != minio.MaxRetry {
							t.Fatalf("all requests fail: %v after %v", err, requests)
						}
						continue
					}
					if err != nil || !bytes.Equal(object, content(n)) || parts > 0 {
						t.Fatalf("every %dth request fails: %v after %v", fails, err, requests)
					}
				}
			}
		})
	}
}

// A permanent error is not retried.
func TestPermanentErrors(t *testing.T) {
	for code, want := range map[string]int{
		"AccessDenied": 403, "NoSuchBucket": 404, "NotImplemented": 501,
		"InvalidRequest": 400,
	} {
		s := &store{}
		b := start(t, s, idleTimeout)
		s.fault = func(_ int, w http.ResponseWriter, _ *http.Request, _ string) bool {
			respond(w, want, code)
			return true
		}
		_, err := b.List(t.Context(), "")
		if httpStatusOf(err) != want || len(s.requests) != 1 {
			t.Errorf("%s: %v after %v", code, err, s.requests)
		}
	}
}

// If the store completes an upload but its response is lost, Put may return an error, but the stored object is
// complete.
func TestLostResponse(t *testing.T) {
	s := &store{}
	b := start(t, s, idleTimeout)
	lost := false
	s.fault = func(_ int, w http.ResponseWriter, r *http.Request, what string) bool {
		if what != "complete" || lost {
			return false
		}
		lost = true
		s.complete(httptest.NewRecorder(), strings.TrimPrefix(r.URL.Path, "/bucket/"))
		hangUp(w)
		return true
	}
	err := b.Put(t.Context(), "x", bytes.NewReader(content(2500)))
	s.inspect(func() {
		if !lost || !bytes.Equal(s.objects["some/where/x"], content(2500)) {
			t.Errorf("the object is not whole: %v", err)
		}
	})
}

// A read whose connection breaks resumes at the same offset of the same object. If it cannot, it returns an error that
// does not match io.EOF.
func TestReadResumes(t *testing.T) {
	s := &store{}
	b := start(t, s, idleTimeout)
	data := content(5000)
	s.objects["some/where/x"] = data
	cut := func(w http.ResponseWriter, r *http.Request, n int) {
		from := 0
		if text := r.Header.Get("Range"); text != "" {
			_, _ = fmt.Sscanf(text, "bytes=%d-", &from)
			w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", from, len(data)-1, len(data)))
		}
		w.Header().Set("ETag", etag(data))
		w.Header().Set("Last-Modified", time.Unix(1_700_000_000, 0).UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Length", strconv.Itoa(len(data)-from))
		if from > 0 {
			w.WriteHeader(http.StatusPartialContent)
		}
		_, _ = w.Write(data[from:min(from+n, len(data))])
		if from+n < len(data) {
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}
	}
	s.fault = func(_ int, w http.ResponseWriter, r *http.Request, _ string) bool { cut(w, r, 300); return true }
	if got, err := read(t, b, "x"); err != nil || !bytes.Equal(got, data) || len(s.requests) < 10 {
		t.Errorf("%d bytes, %v, %d requests", len(got), err, len(s.requests))
	}
	s.inspect(func() {
		s.requests = nil
		s.fault = func(n int, w http.ResponseWriter, r *http.Request, _ string) bool {
			cut(w, r, 300*min(1, max(0, 2-n)))
			return true
		}
	})
	requests := func() (n int) {
		s.inspect(func() { n = len(s.requests) })
		return n
	}
	if got, err := read(t, b, "x"); err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		len(got) != 300 || requests() > maxResumes+2 {
		t.Errorf("%d bytes, %v, %d requests", len(got), err, requests())
	}
	s.inspect(func() {
		s.requests = nil
		s.fault = func(n int, w http.ResponseWriter, r *http.Request, _ string) bool {
			if n > 1 {
				s.objects["some/where/x"] = content(4000)
				return false
			}
			cut(w, r, 300)
			return true
		}
	})
	if got, err := read(t, b, "x"); !errors.Is(err, errChanged) || !bytes.Equal(got, data[:300]) {
		t.Errorf("replaced: %d bytes, %v", len(got), err)
	}
}

// A request that gets no response times out and is retried.
func TestSilence(t *testing.T) {
	s := &store{}
	b := start(t, s, 100*time.Millisecond)
	hang := make(chan struct{})
	t.Cleanup(func() { close(hang) })
	first := true
	s.fault = func(_ int, _ http.ResponseWriter, _ *http.Request, _ string) bool {
		if first {
			first = false
			s.mu.Unlock()
			<-hang
			s.mu.Lock()
			return true
		}
		return false
	}
	if err := b.Put(t.Context(), "x", bytes.NewReader(content(10))); err != nil || first {
		t.Error(err)
	}
}

// An endless response to a list request results in an error.
func TestEndlessResponse(t *testing.T) {
	s := &store{}
	b := start(t, s, idleTimeout)
	s.fault = func(_ int, w http.ResponseWriter, _ *http.Request, _ string) bool {
		_, _ = io.WriteString(w, "<ListBucketResult><Contents><Key>")
		for _, err := w.Write(bytes.Repeat([]byte("x"), 1<<16)); err == nil; {
			_, err = w.Write(bytes.Repeat([]byte("x"), 1<<16))
		}
		return true
	}
	if _, err := b.List(t.Context(), ""); !errors.Is(err, errResponseTooLong) {
		t.Error(err)
	}
}

// A cancelled upload deletes its parts.
func TestCancel(t *testing.T) {
	s := &store{}
	b := start(t, s, idleTimeout)
	ctx, cancel := context.WithCancel(t.Context())
	s.fault = func(_ int, w http.ResponseWriter, _ *http.Request, what string) bool {
		if what == "part" {
			cancel()
			respond(w, http.StatusInternalServerError, "InternalError")
			return true
		}
		return false
	}
	err := b.Put(ctx, "x", bytes.NewReader(content(2500)))
	s.inspect(func() {
		if err == nil || len(s.objects) > 0 || len(s.parts) > 0 {
			t.Errorf("%v, %v", err, s.requests)
		}
	})
}

func TestOptions(t *testing.T) {
	for _, url := range []string{
		"", "s3://", "s3:///x", "s3://B", "http://bucket/x", "s3://bucket/../x",
		"s3://bucket/a//b", "s3://bucket/a b", "s3://a..b/x",
	} {
		if _, err := Open(url, Options{AccessKey: "a", SecretKey: "b"}); err == nil {
			t.Errorf("%q is accepted", url)
		}
	}
	for _, endpoint := range []string{
		"ftp://x", "https://", "https://user:pass@host", "https://host/path",
		"https://host?x=1", "https://ho st",
	} {
		_, err := Open("s3://bucket/x", Options{Endpoint: endpoint, AccessKey: "a", SecretKey: "b"})
		if err == nil || strings.Contains(err.Error(), "pass") {
			t.Errorf("%q: %v", endpoint, err)
		}
	}
	for endpoint, secure := range map[string]bool{
		"": true, "host": true, "host:9000": true, "https://host": true,
		"http://host": false,
	} {
		o := Options{Endpoint: endpoint}
		if _, tls, err := o.host(); err != nil || tls != secure {
			t.Errorf("%q: TLS %v, %v", endpoint, tls, err)
		}
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_ACCESS_KEY", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("AWS_SECRET_KEY", "")
	t.Setenv("AWS_CONFIG_FILE", t.TempDir()+"/none")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", t.TempDir()+"/none")
	if _, err := Open("s3://bucket", Options{}); !errors.Is(err, errNoCredentials) {
		t.Errorf("without credentials: %v", err)
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "me")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	if _, err := Open("s3://bucket", Options{}); err != nil {
		t.Error(err)
	}
	if _, err := Open("s3://bucket", Options{Region: "x/y"}); err == nil {
		t.Error("a region with a slash")
	}
}

// requestLog is a transport that records the location of the last request, and denies access.
type requestLog struct{ location string }

func (l *requestLog) RoundTrip(r *http.Request) (*http.Response, error) {
	l.location = r.URL.Host + r.URL.Path
	w := httptest.NewRecorder()
	respond(w, http.StatusForbidden, "AccessDenied")
	return w.Result(), nil
}

func TestAddressingStyle(t *testing.T) {
	for endpoint, want := range map[string]string{
		"s3.example.com":                    "s3.example.com/bucket/chain/file",
		"buckets.example.com":               "buckets.example.com/bucket/chain/file",
		"bucket.s3.example.com":             "bucket.s3.example.com/chain/file",
		"http://bucket.s3.example.com:9000": "bucket.s3.example.com:9000/chain/file",
	} {
		var requests requestLog
		o := Options{Endpoint: endpoint, AccessKey: "me", SecretKey: "s"}
		b, err := open("s3://bucket/chain", o, &requests, partBytes)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.Open(t.Context(), "file"); err == nil || requests.location != want {
			t.Errorf("%s: the request went to %s, want %s: %v", endpoint, requests.location, want, err)
		}
	}
}
