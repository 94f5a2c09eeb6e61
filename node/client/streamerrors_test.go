package client_test

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// firstError reads the stream from height 1 until it fails or delivers the block of height last.
func firstError(t *testing.T, c *client.Client, last client.Height) error {
	t.Helper()
	for e, err := range c.Events(within(t, 2*time.Hour), 1) {
		if err != nil || e.Block.Height == last {
			return err
		}
	}
	t.Fatal("the stream delivered neither the block nor an error")
	return nil
}

// Node a is stuck on the old chain and keeps accepting the position. Node b has the recovered chain, and c is down. The
// stream must still fail, and report the first height that may be lost.
func TestStreamReportsFirstLostHeight(t *testing.T) {
	const tip = 3000 // the stream does not remember every position
	var oldChain strings.Builder
	oldChain.WriteString(idLine(0) + "\n")
	for h := range tip {
		oldChain.WriteString(blocks(h + 1))
	}
	for _, test := range []struct{ pruned, kept, atLeast client.Height }{
		{0, tip - 1, tip}, {0, tip - 500, tip - 499}, {0, 700, 600}, {0, 0, 1}, {tip - 9, tip - 9, tip - 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, nodes := warmClient(t)
			recovered := func(w http.ResponseWriter, r *http.Request) {
				var p api.StreamPosition
				if p.UnmarshalText([]byte(r.URL.Query().Get("after"))) != nil || p.Height > test.kept {
					refuse(410, api.CodeChainReplaced)(w, r)
				} else if p.Height < test.pruned {
					refuse(404, api.CodeNotFound)(w, r)
				}
			}
			nodes.setBehavior(reply{ms, streamOf(oldChain.String())}, reply{ms, recovered}, reply{after: silent})
			err := firstError(t, c, tip+1)
			got, ok := errors.AsType[*client.ChainReplacedError](err)
			if !ok || got.Position != positionAt(tip) || got.LostFrom < test.atLeast || got.LostFrom > test.kept+1 {
				t.Errorf("%d blocks kept: %v", test.kept, err)
			}
		})
	}
}

// The stream fails if every node's certificate is from a CA that the client does not trust.
func TestStreamEndsWithoutATrustedCertificate(t *testing.T) {
	var urls []string
	for range 2 {
		node := httptest.NewUnstartedServer(streamOf(blocks(1)))
		node.Config.ErrorLog = log.New(io.Discard, "", 0)
		node.StartTLS()
		defer node.Close()
		urls = append(urls, node.URL)
	}
	err := firstError(t, newClient(t, nil, urls...), 1)
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
		t.Errorf("got %v", err)
	}
}

func TestStreamWithBadCertificatesDuringAnOutage(t *testing.T) {
	for name, test := range map[string]struct {
		untrusted string // the other nodes are down for a while
		outage    time.Duration
		fails     bool
	}{
		"one node, long outage":   {"a", time.Hour, false},
		"two nodes, short outage": {"ab", 20 * time.Second, false},
		"two nodes, long outage":  {"ab", time.Hour, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			back := time.Now().Add(test.outage)
			nodes := roundTripper(func(r *http.Request) (*http.Response, error) {
				switch {
				case strings.Contains(test.untrusted, r.URL.Host):
					return nil, &tls.CertificateVerificationError{Err: errors.New("expired")}
				case time.Now().Before(back):
					return nil, errors.New("connection refused")
				}
				return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(blocks(1)))}, nil
			})
			c, err := client.New([]string{"https://a", "https://b", "https://c"},
				client.Options{HTTP: &http.Client{Transport: nodes}})
			if err != nil {
				t.Fatal(err)
			}
			if err := firstError(t, c, 1); (err != nil) != test.fails {
				t.Errorf("%s: error %v", name, err)
			}
		})
	}
}
