package baseline

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
)

// Member contains the addresses of one node.
type Member struct {
	ID      string `json:"id"`
	Raft    string `json:"raft"` // for [Postgres], the database server
	Forward string `json:"forward"`
	API     string `json:"api"`
}

// Config is the config file of one node.
type Config struct {
	ID      string   `json:"id"`
	DataDir string   `json:"data_dir"`
	Genesis string   `json:"genesis"`
	Members []Member `json:"members"`
	Timing  Timing   `json:"timing"` // only for [Etcd]
	// Recipients is the number of accounts of package aged that start with a balance of 1, in addition to Genesis.
	Recipients int `json:"recipients"`

	// Password protects the database of [Postgres] from other users of the machine.
	Password string `json:"password"`
	// Batch makes [Postgres] combine concurrent requests into one database transaction.
	Batch bool `json:"batch"`
}

// Timing contains the heartbeat interval and the election timeout.
type Timing struct{ Heartbeat, Election time.Duration }

// Node is a node of the ledger on hashicorp/raft.
type Node struct {
	cfg    Config
	self   Member
	ex     *statemachine.Executor
	ledger *ledger
	raft   *raft.Raft
	others map[raft.ServerID]*forwarder
}

// Run runs a node until ctx is done.
func Run(ctx context.Context, cfg Config) error {
	n := &Node{cfg: cfg, others: map[raft.ServerID]*forwarder{}}
	ex, g, err := loadGenesis(cfg.Genesis)
	if err != nil {
		return err
	}
	n.ex = ex
	if n.ledger, err = newLedger(g, n.ex, cfg.Recipients); err != nil {
		return err
	}
	for _, m := range cfg.Members {
		if m.ID == cfg.ID {
			n.self = m
		} else {
			n.others[raft.ServerID(m.ID)] = &forwarder{addr: m.Forward}
		}
	}
	stop, err := n.startRaft()
	if err != nil {
		return err
	}
	defer stop()
	l, err := net.Listen("tcp", n.self.Forward)
	if err != nil {
		return err
	}
	defer l.Close() //nolint:errcheck // the process ends
	go n.accept(l)
	return serve(ctx, n.self.API, ledgerBackend(n), ex, zerolog.New(os.Stderr).Level(zerolog.InfoLevel), nil)
}

func loadGenesis(path string) (*statemachine.Executor, *chain.Genesis, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	var g chain.Genesis
	if err := json.Unmarshal(text, &g); err != nil {
		return nil, nil, fmt.Errorf("genesis: %w", err)
	}
	ex, err := statemachine.New(&g, chain.Ledger())
	return ex, &g, err
}

// serve serves a node's HTTP API until ctx is done or the node fails. As in baton, the server verifies the signatures
// of concurrent requests in shared batches.
func serve(
	ctx context.Context, listen string, b server.Backend, ex *statemachine.Executor, log zerolog.Logger,
	failed <-chan error,
) error {
	defaults := settings.Default()
	cfg := server.Config{API: defaults.API, Limits: defaults.Limits}
	cfg.Listen = listen
	cfg.Page = false
	server, err := server.New(cfg, b, ex, log)
	if err != nil {
		return err
	}
	if err := server.Start(ctx); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case err = <-server.Failed():
	case err = <-failed:
	}
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	return errors.Join(err, ignoreTimeout(server.Shutdown(drain)))
}

func ignoreTimeout(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return err
}

func (n *Node) startRaft() (stop func(), err error) {
	log := hclog.New(&hclog.LoggerOptions{Name: "raft", Level: hclog.Warn, Output: os.Stderr})
	walDir := filepath.Join(n.cfg.DataDir, "wal")
	if err := os.MkdirAll(walDir, 0o700); err != nil {
		return nil, err
	}
	store, err := wal.Open(walDir) // raft-wal always syncs each append before it returns
	if err != nil {
		return nil, fmt.Errorf("open the log: %w", err)
	}
	snaps, err := raft.NewFileSnapshotStoreWithLogger(n.cfg.DataDir, 2, log)
	if err != nil {
		return nil, fmt.Errorf("snapshots: %w", err)
	}
	trans, err := raft.NewTCPTransportWithLogger(n.self.Raft, nil, 3, 10*time.Second, log)
	if err != nil {
		return nil, fmt.Errorf("transport: %w", err)
	}
	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(n.cfg.ID)
	cfg.Logger = log
	// These settings are the fastest for this load: one fsync and one message cover all waiting entries.
	cfg.MaxAppendEntries = 1024
	cfg.BatchApplyCh = true
	n.raft, err = raft.NewRaft(cfg, n.ledger, store, store, snaps, trans)
	if err != nil {
		return nil, fmt.Errorf("raft: %w", err)
	}
	if last, err := store.LastIndex(); err != nil || last == 0 {
		var servers raft.Configuration
		for _, m := range n.cfg.Members {
			servers.Servers = append(servers.Servers,
				raft.Server{ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.Raft)})
		}
		if err := n.raft.BootstrapCluster(servers).Error(); err != nil {
			return nil, fmt.Errorf("bootstrap: %w", err)
		}
	}
	return func() {
		_ = n.raft.Shutdown().Error()
		if c, ok := any(store).(io.Closer); ok {
			_ = c.Close()
		}
	}, nil
}

// applyTimeout is how long a transaction may wait to enter raft's queue.
const applyTimeout = 5 * time.Second

// applyAsLeader commits and applies a verified transaction. It fails if this node is not the leader.
func (n *Node) applyAsLeader(tx *statemachine.Tx) (kind byte, number uint64, text string) {
	data := encodeTx(tx.Raw())
	defer n.ledger.propose(data, tx)()
	f := n.raft.Apply(data, applyTimeout)
	if err := f.Error(); err != nil {
		return replyLost, 0, err.Error()
	}
	o := f.Response().(outcome)
	switch {
	case o.wrong:
		return replyNonce, o.expected, ""
	case o.err != nil:
		return replyReject, 0, o.err.Error()
	}
	return replyDone, o.index, ""
}

// submit returns once the leader has applied the transaction.
func (n *Node) submit(ctx context.Context, tx *statemachine.Tx) (api.Receipt, error) {
	_, leader := n.raft.LeaderWithID()
	var kind byte
	var number uint64
	var text string
	if leader == raft.ServerID(n.cfg.ID) {
		kind, number, text = n.applyAsLeader(tx)
	} else {
		f := n.others[leader]
		if f == nil {
			return api.Receipt{}, apierror.NoLeader(0)
		}
		a, err := f.forward(ctx, encodeTx(tx.Raw()))
		switch {
		case err != nil:
			return api.Receipt{}, apierror.UnknownOutcome()
		case len(a) == 9 && (a[0] == replyDone || a[0] == replyNonce):
			kind = a[0]
			number = binary.BigEndian.Uint64(a[1:])
		case len(a) > 0:
			kind = a[0]
			text = string(a[1:])
		}
	}
	switch kind {
	case replyDone:
		return api.Receipt{Hash: tx.Raw().Hash(), Height: block.Height(number)}, nil
	case replyNonce:
		return api.Receipt{}, apierror.BadNonce(number)
	case replyReject:
		return api.Receipt{}, apierror.Rejected(text)
	}
	return api.Receipt{}, apierror.UnknownOutcome()
}

// SubmitParsed implements server.Submitter.
func (n *Node) SubmitParsed(ctx context.Context, txs []statemachine.ParseResult, wait api.Wait) []api.Outcome {
	return submitEach(ctx, n, txs, wait)
}

// Account implements server.AccountReader. It reads the state of this node, which may be behind the leader's.
func (n *Node) Account(_ context.Context, pub [32]byte, _ bool) (api.Account, error) {
	return n.ledger.account(pub), nil
}

// Status implements server.StatusReporter.
func (n *Node) Status() api.Status {
	_, leader := n.raft.LeaderWithID()
	state := api.StateFollower
	if n.raft.State() == raft.Leader {
		state = api.StateLeader
	}
	return api.Status{
		ID: n.cfg.ID, State: state, Term: n.raft.CurrentTerm(), Leader: string(leader),
		Height: block.Height(n.raft.AppliedIndex()), PID: os.Getpid(), Members: []api.Member{},
	}
}

// Ready implements server.StatusReporter.
func (n *Node) Ready() error {
	if _, leader := n.raft.LeaderWithID(); leader == "" {
		return errors.New("no leader")
	}
	return nil
}
