package admin

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// pipeListener hands out in-memory connections, so that a test can run in virtual time.
type pipeListener struct {
	net.Listener
	conns chan net.Conn
	once  sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	if conn, open := <-l.conns; open {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.conns) })
	return nil
}

func (l *pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	l.conns <- server
	return client, nil
}

func TestWatchdog(t *testing.T) {
	const pause = time.Hour // before the response, and again in the middle of its body
	for name, tt := range map[string]struct {
		freezesAfter time.Duration
		want         error
	}{
		"slow but alive":             {3 * pause, nil},
		"frozen before the response": {0, ErrFrozen},
		"frozen during the body":     {pause + time.Minute, ErrFrozen},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start, l := time.Now(), &pipeListener{conns: make(chan net.Conn)}
				server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if time.Since(start) >= tt.freezesAfter {
						<-r.Context().Done()
					}
					for i := 0; i < 2 && r.URL.Path == "/export"; i++ {
						select {
						case <-time.After(pause):
							w.(http.Flusher).Flush()
						case <-r.Context().Done():
						}
					}
				})}
				go server.Serve(l)   //nolint:errcheck // ends with Close
				defer server.Close() //nolint:errcheck // in memory
				c := &http.Client{Transport: watchdog{&http.Transport{DialContext: l.dial, DisableKeepAlives: true}}}
				resp, err := c.Get("http://admin/export") //nolint:noctx // the watchdog must end it
				if err == nil {
					_, err = io.ReadAll(resp.Body)
					_ = resp.Body.Close()
				}
				if !errors.Is(err, tt.want) {
					t.Errorf("got %v, want %v", err, tt.want)
				}
				if late := time.Since(start) - tt.freezesAfter; late > probeInterval+probeTimeout {
					t.Errorf("the request ended %v after the node froze", late)
				}
			})
		})
	}
}
