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

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

const (
	// controlTimeout limits how long the signer works on an operator command. A command that needs a majority fails
	// after this time if none is available.
	controlTimeout  = 15 * time.Second
	maxControlBytes = 1 << 20
)

type (
	// registerResponse contains the cluster's sign state, which is at least as recent as the request.
	registerResponse struct {
		State []byte `json:"state"`
		// Requested maps each chain of the running signer to the highest height that its nodes are currently asking to
		// sign, or to 0 if there is no such request.
		Requested map[string]int64 `json:"requested"`
	}
	transferRequest struct {
		To string `json:"to"`
	}
	memberRequest struct {
		ID     string `json:"id"`
		Remove bool   `json:"remove"`
	}
	// memberResponse is the result of a membership change. If the change is still pending because only the leader can
	// make it, Pending is the leader's ID.
	memberResponse struct {
		Pending string `json:"pending"`
	}
)

// errNoQuorum is returned when a command times out waiting for the other machines.
var errNoQuorum = errors.New("the cluster has no quorum")

// controlServer serves operator commands, such as status and import, over a Unix socket in the data directory.
type controlServer struct {
	cfg        *config
	cluster    *cluster
	validators []*validator
	peerRTTs   *peerRTTs
}

func controlPath(cfg *config) string { return filepath.Join(cfg.DataDir, "control") }

func (c *controlServer) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /status", jsonHandler(func(context.Context, struct{}) (statusResponse, error) {
		return c.status(), nil
	}))
	mux.HandleFunc("POST /register", jsonHandler(c.handleRegister))
	mux.HandleFunc("POST /transfer", jsonHandler(c.handleTransfer))
	mux.HandleFunc("POST /member", jsonHandler(c.handleMemberChange))
	return mux
}

// handleRegister applies an encoded signstate request to the replicated register and returns the new state. An empty
// request reads the state without changing it.
func (c *controlServer) handleRegister(ctx context.Context, request []byte) (registerResponse, error) {
	state, err := c.cluster.update(ctx, request)
	switch {
	case err != nil && ctx.Err() != nil && len(request) > 0:
		return registerResponse{}, fmt.Errorf("%w, but the command may still take effect later: do not start another "+
			"signer until an export has succeeded", errNoQuorum)
	case err != nil && ctx.Err() != nil:
		return registerResponse{}, fmt.Errorf("%w, so nothing was changed: run `baton-validator status` for details",
			errNoQuorum)
	case err != nil:
		return registerResponse{}, err
	}
	out := registerResponse{State: state, Requested: map[string]int64{}}
	for _, v := range c.validators {
		out.Requested[v.ID] = v.latestHRS().Height
	}
	return out, nil
}

// handleTransfer transfers leadership to another machine that can sign, and returns the ID of the leader.
func (c *controlServer) handleTransfer(ctx context.Context, r transferRequest) (string, error) {
	s := c.status()
	switch {
	case s.Leader == "":
		return "", fmt.Errorf("there is no leader: %s", noLeaderReason(c.cluster.node))
	case s.Leader == r.To, s.Leader != s.ID && r.To == "":
		return s.Leader, nil // no transfer is needed
	case s.Leader != s.ID:
		return "", fmt.Errorf("machine %s is the leader: run the command there", s.Leader)
	}
	// Always name the target. Otherwise the election would pick the best machine even if it cannot sign.
	i := slices.IndexFunc(s.Machines, func(m machineStatus) bool {
		return m.CanSign && m.ID != s.ID && (r.To == "" || r.To == m.ID)
	})
	switch {
	case i < 0 && r.To != "":
		return "", fmt.Errorf("machine %s cannot sign, so %s remains the leader: run `baton-validator status` for "+
			"details", r.To, s.ID)
	case i < 0:
		return "", fmt.Errorf("no other machine can sign, so %s remains the leader: run `baton-validator status` for "+
			"details", s.ID)
	}
	err := c.cluster.node.Transfer(ctx, core.NodeID(s.Machines[i].ID))
	return string(c.cluster.node.Leader()), err
}

// handleMemberChange removes a machine from the cluster, or allows a previously removed machine to rejoin. Only the
// leader can do either; a follower responds with the leader's ID.
//
// On a machine with an empty data directory, handleMemberChange succeeds without doing anything: the machine does not
// belong to a cluster yet, so the command only has to edit its config. This lets the remaining machines form a new
// cluster without a machine that is permanently lost.
func (c *controlServer) handleMemberChange(ctx context.Context, r memberRequest) (memberResponse, error) {
	node, id := c.cluster.node, core.NodeID(r.ID)
	if s := node.Status(); s.Cfg.Version.Ver == 0 && s.Leader == "" {
		return memberResponse{}, nil
	}
	leader, err := node.WaitLeader(ctx)
	if err != nil {
		return memberResponse{}, fmt.Errorf("%w, so nothing was changed: %s", errNoQuorum, noLeaderReason(node))
	}
	members := node.Status().Cfg
	_, member := members.Member(id)
	admission, _ := members.Admission(id)
	switch {
	case r.Remove && !member, !r.Remove && admission.State != core.AdmissionRemoved:
		return memberResponse{}, nil
	case leader == id:
		return memberResponse{}, fmt.Errorf("machine %s is the leader: stop its signer first", id)
	case leader != node.ID():
		return memberResponse{Pending: string(leader)}, nil
	case r.Remove:
		return memberResponse{}, node.RemoveMember(ctx, id)
	default:
		return memberResponse{}, node.InviteMember(ctx, id, "")
	}
}

// jsonHandler adapts do to an HTTP handler with a JSON request and a JSON response. Errors are sent as plain text.
func jsonHandler[In, Out any](do func(context.Context, In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var in In
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxControlBytes)).Decode(&in); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), controlTimeout)
		defer cancel()
		out, err := do(ctx, in)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		_ = json.NewEncoder(w).Encode(out) // fails only if the client has disconnected
	}
}

// startHTTPServer starts an HTTP server in the background, which runs until ctx is canceled. It calls fail if the
// server stops for any other reason.
func startHTTPServer(
	ctx context.Context, wg *sync.WaitGroup, network, address string, h http.Handler, fail func(error),
) error {
	if network == "unix" { // we hold the data directory's lock, so an existing socket is stale
		if err := os.Remove(address); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	var l net.Listener
	var err error
	if network == "tcp" {
		l, err = netutil.Hosts{}.Listen(ctx, new(net.ListenConfig), address)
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

// callControl sends a command to the signer that is running on this machine, over its control socket, and decodes the
// response into out.
func callControl(ctx context.Context, cfg *config, name string, in, out any) error {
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
	response, err := (&http.Client{Transport: transport, Timeout: controlTimeout + 5*time.Second}).Do(request)
	if err != nil {
		return fmt.Errorf("cannot reach the local signer (is `baton-validator run` running on this machine?): %w", err)
	}
	defer response.Body.Close() //nolint:errcheck // only read from
	data, err := io.ReadAll(io.LimitReader(response.Body, maxControlBytes))
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return errors.New(strings.TrimSpace(string(data)))
	}
	return json.Unmarshal(data, out)
}

// callRegister has the running signer apply an encoded signstate request, and returns the resulting state. An empty
// request reads the state without changing it.
func callRegister(ctx context.Context, cfg *config, request []byte) (registerResponse, error) {
	var response registerResponse
	if err := callControl(ctx, cfg, "register", request, &response); err != nil {
		return response, err
	}
	_, err := signstate.Parse(response.State)
	return response, err
}
