package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/reachable"
)

const (
	// controlTime limits a command. Without a majority it ends with an error.
	controlTime = 15 * time.Second
	maxControl  = 1 << 20
)

type (
	importRequest struct {
		Chain string          `json:"chain"`
		Last  signstate.Place `json:"last"`
	}
	exportRequest struct {
		Chain string `json:"chain"`
	}
	transferRequest struct {
		To string `json:"to"`
	}
	statusAnswer struct {
		ID       string          `json:"id"`
		Leader   string          `json:"leader"`
		Machines []machineStatus `json:"machines"`
		Chains   []chainStatus   `json:"chains"`
	}
	machineStatus struct {
		ID    string `json:"id"`
		Voter bool   `json:"voter"`
		Alive bool   `json:"alive"`
	}
	chainStatus struct {
		ID        string `json:"chain"`
		Node      string `json:"node"`
		Connected bool   `json:"connected"`
		Open      bool   `json:"open"`
		OtherKey  bool   `json:"other_key"` // this machine's key is not the one of the chain, so it does not sign
		Last      string `json:"last"`
	}
)

// control answers the commands of this machine's operator, on a socket in the data folder.
type control struct {
	cluster     *cluster
	connections []*connection
}

func controlPath(cfg *config) string { return filepath.Join(cfg.DataDir, "control") }

func (c *control) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /status", endpoint(func(context.Context, struct{}) (statusAnswer, error) {
		return c.status(), nil
	}))
	mux.HandleFunc("POST /import", endpoint(func(ctx context.Context, r importRequest) (signstate.Place, error) {
		i := slices.IndexFunc(c.connections, func(l *connection) bool { return l.signer.chain == r.Chain })
		if i < 0 {
			return signstate.Place{},
				fmt.Errorf("the running signer has no chain %q: restart it with the present config", r.Chain)
		}
		if asked := c.connections[i].signer.latest().Height; asked > 0 {
			if err := signstate.CheckImport(r.Last.Height, asked); err != nil {
				return signstate.Place{}, err
			}
		}
		key := keyOf(c.connections[i].signer.key)
		return c.change(ctx, r.Chain, func(state []byte) []byte {
			return signstate.ImportRequest(state, r.Chain, key, r.Last)
		})
	}))
	mux.HandleFunc("POST /export", endpoint(func(ctx context.Context, r exportRequest) (signstate.Place, error) {
		return c.change(ctx, r.Chain, func(state []byte) []byte { return signstate.ExportRequest(state, r.Chain) })
	}))
	mux.HandleFunc("POST /transfer", endpoint(func(ctx context.Context, r transferRequest) (string, error) {
		node := c.cluster.node
		err := node.Transfer(ctx, core.NodeID(r.To))
		leader := string(node.Leader())
		if errors.Is(err, driver.ErrNotLeader) && leader != "" {
			if r.To == "" || r.To == leader {
				return leader, nil // another machine leads already
			}
			return "", fmt.Errorf("%s leads: run the command there", leader)
		}
		return leader, err
	}))
	return mux
}

// change makes a request for the present state of the register, and returns the newest place of the chain.
func (c *control) change(ctx context.Context, chain string, request func(state []byte) []byte) (signstate.Place,
	error,
) {
	state, err := c.cluster.update(ctx, nil)
	if err == nil {
		state, err = c.cluster.update(ctx, request(state))
	}
	if err != nil && ctx.Err() != nil {
		return signstate.Place{},
			errors.New("less than a majority of the machines answers, and the command may still take effect: " +
				"no other signer may start before an export has succeeded")
	}
	if err != nil {
		return signstate.Place{}, err
	}
	found, _ := signstate.Find(state, chain)
	return found.Entries[0].Place, nil
}

func (c *control) status() statusAnswer {
	s := c.cluster.node.Status()
	out := statusAnswer{ID: string(c.cluster.node.ID()), Leader: string(s.Leader)}
	for _, m := range c.cluster.node.Members() {
		out.Machines = append(out.Machines, machineStatus{ID: string(m.ID), Voter: m.Voter, Alive: m.Alive})
	}
	for _, l := range c.connections {
		found, _ := signstate.Find(s.Cfg.Register, l.signer.chain)
		out.Chains = append(out.Chains, chainStatus{
			ID: l.signer.chain, Node: l.addr, Connected: l.up.Load(), Open: found.Open(),
			OtherKey: found.Open() && found.Key != keyOf(l.signer.key), Last: newest(s, l.signer.chain).String(),
		})
	}
	return out
}

// endpoint handles a request with a JSON body and a JSON answer. The answer to an error is its text.
func endpoint[In, Out any](do func(context.Context, In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var in In
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxControl)).Decode(&in); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), controlTime)
		defer cancel()
		out, err := do(ctx, in)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		_ = json.NewEncoder(w).Encode(out) // the client has gone
	}
}

// listen serves HTTP until ctx ends.
func listen(ctx context.Context, wg *sync.WaitGroup, network, address string, h http.Handler, fail func(error)) error {
	if network == "unix" { // the folder is locked, so the socket is one of an earlier run
		if err := os.Remove(address); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	var l net.Listener
	var err error
	if network == "tcp" {
		l, err = reachable.Hosts{}.Listen(ctx, new(net.ListenConfig), address)
	} else {
		l, err = new(net.ListenConfig).Listen(ctx, network, address)
	}
	if err != nil {
		return err
	}
	server := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second}
	wg.Go(func() {
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			fail(err)
		}
	})
	context.AfterFunc(ctx, func() { _ = server.Close() })
	return nil
}

// ask sends a command to the running program of this machine.
func ask(ctx context.Context, cfg *config, name string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", controlPath(cfg))
	}}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://control/"+name, bytes.NewReader(body))
	if err != nil {
		return err
	}
	answer, err := (&http.Client{Transport: transport, Timeout: controlTime + 5*time.Second}).Do(request)
	if err != nil {
		return fmt.Errorf("is `baton-validator run` running on this machine? %w", err)
	}
	defer answer.Body.Close() //nolint:errcheck // only read from
	data, err := io.ReadAll(io.LimitReader(answer.Body, maxControl))
	if err != nil {
		return err
	}
	if answer.StatusCode != http.StatusOK {
		return errors.New(strings.TrimSpace(string(data)))
	}
	return json.Unmarshal(data, out)
}
