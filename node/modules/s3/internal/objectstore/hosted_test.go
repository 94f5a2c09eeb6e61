package objectstore

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// hostedStore serves a fake store under any host name, without a network.
type hostedStore struct {
	store
	host, authorization string // of the latest request
}

func (s *hostedStore) RoundTrip(r *http.Request) (*http.Response, error) {
	s.host, s.authorization = r.URL.Host, r.Header.Get("Authorization")
	local := r.Clone(r.Context())
	local.URL.Path = "/bucket" + r.URL.Path
	if local.Body == nil {
		local.Body = http.NoBody
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, local)
	return w.Result(), nil
}

// The client library treats the hosts of Google and Amazon specially.
func TestHostedStores(t *testing.T) {
	for _, c := range []struct{ endpoint, region, wantHost, wantRegion string }{
		{"https://storage.googleapis.com", "", "bucket.storage.googleapis.com", "us-east-1"},
		{"storage.googleapis.com", "auto", "bucket.storage.googleapis.com", "auto"},
		{"https://s3.eu-west-1.amazonaws.com", "", ".eu-west-1.amazonaws.com", "eu-west-1"},
		{"https://bucket.s3.ap-south-1.amazonaws.com", "", ".ap-south-1.amazonaws.com", "ap-south-1"},
		{"", "eu-north-1", ".eu-north-1.amazonaws.com", "eu-north-1"},
	} {
		s := &hostedStore{store: store{objects: map[string][]byte{}, parts: map[string]map[int][]byte{}, page: 1000}}
		b, err := open("s3://bucket/x", Options{Endpoint: c.endpoint, Region: c.region, AccessKey: "me", SecretKey: "s"}, s, 1000)
		if err != nil {
			t.Fatal(err)
		}
		for _, size := range []int{0, 10, 2500} {
			if err := b.Put(t.Context(), "f", bytes.NewReader(content(size))); err != nil {
				t.Fatalf("%+v, %d bytes: %v", c, size, err)
			}
			if got, err := read(t, b, "f"); err != nil || !bytes.Equal(got, content(size)) {
				t.Errorf("%+v: read %d of %d bytes, %v", c, len(got), size, err)
			}
		}
		for range 2 {
			if err := b.Delete(t.Context(), "f"); err != nil || len(s.objects) > 0 {
				t.Errorf("%+v: %d objects remain, %v", c, len(s.objects), err)
			}
		}
		if !strings.HasSuffix(s.host, c.wantHost) || !strings.Contains(s.authorization, "/"+c.wantRegion+"/") {
			t.Errorf("%+v: the request went to %s with %s", c, s.host, s.authorization)
		}
	}
}

func TestUploadBuffersOnePart(t *testing.T) {
	const rest = 10
	part := &partBuffer{source: bytes.NewReader(make([]byte, partBytes+rest)), size: partBytes}
	for _, want := range []int{partBytes, rest, 0} {
		if err := part.fill(); err != nil || part.data.Len() != want || part.data.Cap() > partBytes+smallBytes {
			t.Errorf("%d bytes in a buffer of %d, %v; want %d bytes", part.data.Len(), part.data.Cap(), err, want)
		}
	}
}
