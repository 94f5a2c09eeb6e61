package client_test

import (
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/client"
)

func TestTLSErrorsAreReportedAtOnce(t *testing.T) {
	secure, plain := httptest.NewTLSServer(http.HandlerFunc(accept)), newNode(t, accept)
	defer secure.Close()
	for cause, url := range map[string]string{
		"x509":                          secure.URL,
		"use https://":                  strings.Replace(secure.URL, "https:", "http:", 1),
		"HTTP response to HTTPS client": strings.Replace(plain.url, "http:", "https:", 1),
	} {
		ctx := within(t, time.Minute)
		_, err := newClient(t, nil, url).Status(ctx)
		if ctx.Err() != nil || !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), cause) {
			t.Fatalf("got %v, want %q before the deadline", err, cause)
		}
		if _, err := newClient(t, nil, url, plain.url).Submit(ctx, block.SignTx(key(1), []byte("{}"))); err != nil {
			t.Errorf("%s on only one node: %v", cause, err)
		}
	}
}

// The payment executes and its response is lost. After that, the node's certificate is no longer trusted.
func TestTLSErrorKeepsAnOutcomeUnknown(t *testing.T) {
	for name, keyed := range map[string]bool{"Send": false, "SendOnce": true} {
		onLedger(t, name, func(l *fakeLedger) {
			l.dropResponses = 1
			h := &http.Client{Transport: interceptor{l, func(*http.Request) error {
				l.mu.Lock()
				defer l.mu.Unlock()
				if l.posts == 0 {
					return nil
				}
				return &tls.CertificateVerificationError{Err: errors.New("expired")}
			}}}
			c := must(client.New([]string{"https://ledger"}, client.Options{HTTP: h, Chain: ledgerChain}))
			ctx, s := within(l.t, time.Minute), c.NewSender(key(1))
			var err error
			if keyed {
				_, err = s.SendOnce(ctx, orderKey, payMessage(5))
			} else {
				_, err = s.Send(ctx, payMessage(5))
			}
			if !strings.Contains(wantUnknown(l.t, err).Error(), "expired") || ctx.Err() != nil {
				l.t.Errorf("got %v, want the cause before the deadline", err)
			}
			l.want(l.t, 1, 0)
		})
	}
}
