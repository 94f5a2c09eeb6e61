package objectstore

import (
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"
)

func TestUnknownCertificateIsRefused(t *testing.T) {
	trusting := start(t, &store{}, idleTimeout)
	if _, err := trusting.List(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	o := Options{Endpoint: trusting.api.EndpointURL().String(), AccessKey: "me", SecretKey: "s", CA: x509.NewCertPool()}
	b, err := Open("s3://bucket", o)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.List(t.Context(), ""); !errors.As(err, new(x509.UnknownAuthorityError)) {
		t.Errorf("got %v, want an unknown authority", err)
	}
}

// A resumed read must not splice two versions of an object, even if the server ignores If-Match.
func TestResumedReadChecksETag(t *testing.T) {
	for replacement, want := range map[string]error{"old": nil, "new": errChanged} {
		s := &store{}
		b := start(t, s, idleTimeout)
		s.fault = func(n int, w http.ResponseWriter, r *http.Request, _ string) bool {
			tag := etag([]byte("old"))
			if n == 1 {
				w.Header().Set("ETag", tag)
				w.Header().Set("Last-Modified", time.Unix(0, 0).UTC().Format(http.TimeFormat))
				w.Header().Set("Content-Length", "3")
				_, _ = io.WriteString(w, "o")
				return true
			}
			if got := r.Header.Get("If-Match"); got != tag {
				t.Errorf("If-Match is %q, want %q", got, tag)
			}
			r.Header.Del("If-Match")
			s.objects["some/where/x"] = []byte(replacement)
			return false
		}
		if got, err := read(t, b, "x"); !errors.Is(err, want) {
			t.Errorf("read %q, %v; want %v", got, err, want)
		}
	}
}
