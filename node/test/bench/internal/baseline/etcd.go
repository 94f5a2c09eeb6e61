package baseline

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/rs/zerolog"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/server"
)

// Etcd is a node that embeds etcd. It stores each account's nonce under the account's public key, so a transaction is a
// single put.
type Etcd struct {
	self Member
	etcd *embed.Etcd
	id   string
}

// RunEtcd runs a node until ctx is done. It then transfers leadership, and shuts down the API and etcd.
func RunEtcd(ctx context.Context, cfg Config) error {
	ex, _, err := loadGenesis(cfg.Genesis)
	if err != nil {
		return err
	}
	n := &Etcd{id: cfg.ID}
	ecfg := embed.NewConfig()
	ecfg.Name = cfg.ID
	ecfg.Dir = filepath.Join(cfg.DataDir, "etcd")
	ecfg.TickMs = uint(cfg.Timing.Heartbeat.Milliseconds())
	ecfg.ElectionMs = uint(cfg.Timing.Election.Milliseconds())
	ecfg.LogLevel = "warn"
	ecfg.LogOutputs = []string{"stderr"}
	var cluster []string
	for _, m := range cfg.Members {
		cluster = append(cluster, m.ID+"=http://"+m.Raft)
		if m.ID == cfg.ID {
			n.self = m
		}
	}
	ecfg.InitialCluster = strings.Join(cluster, ",")
	peer := []url.URL{{Scheme: "http", Host: n.self.Raft}}
	client := []url.URL{{Scheme: "http", Host: n.self.Forward}}
	ecfg.ListenPeerUrls = peer
	ecfg.AdvertisePeerUrls = peer
	ecfg.ListenClientUrls = client
	ecfg.AdvertiseClientUrls = client
	if n.etcd, err = embed.StartEtcd(ecfg); err != nil {
		return fmt.Errorf("etcd: %w", err)
	}
	defer n.etcd.Close()
	log := zerolog.New(os.Stderr).Level(zerolog.InfoLevel)
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	go func() {
		<-ctx.Done()
		if err := n.etcd.Server.TryTransferLeadershipOnShutdown(); err != nil {
			log.Warn().Err(err).Msg("closing without a leadership transfer")
		}
		stop()
	}()
	backend := server.Backend{StatusReporter: n, AccountReader: n} // clients write through etcd itself
	return serve(serving, n.self.API, backend, ex, log, n.etcd.Err())
}

// Account implements server.AccountReader. The accounts have a nonce but no balance.
func (e *Etcd) Account(ctx context.Context, pub [32]byte, local bool) (api.Account, error) {
	r, err := e.etcd.Server.Range(ctx, &etcdserverpb.RangeRequest{Key: pub[:], Serializable: local})
	if err != nil {
		return api.Account{}, fmt.Errorf("read an account: %w", err)
	}
	a := api.Account{PublicKey: chain.PublicKey(pub).String(), Height: block.Height(r.Header.Revision)}
	if len(r.Kvs) > 0 {
		a.Nonce = binary.BigEndian.Uint64(r.Kvs[0].Value)
	}
	return a, nil
}

func (e *Etcd) leader() string {
	for _, m := range e.etcd.Server.Cluster().Members() {
		if m.ID == e.etcd.Server.Leader() {
			return m.Name
		}
	}
	return ""
}

// Status implements server.StatusReporter.
func (e *Etcd) Status() api.Status {
	s := api.Status{
		ID: e.id, State: api.StateFollower, Term: e.etcd.Server.Term(), Leader: e.leader(),
		Height: block.Height(e.etcd.Server.AppliedIndex()), PID: os.Getpid(), Members: []api.Member{},
	}
	if e.Leading() {
		s.State = api.StateLeader
	}
	return s
}

// Ready implements server.StatusReporter.
func (e *Etcd) Ready() error {
	if e.etcd.Server.Lead() == 0 {
		return errors.New("no leader")
	}
	return nil
}

// Leading reports whether this node is the leader.
func (e *Etcd) Leading() bool { return e.etcd.Server.Leader() == e.etcd.Server.MemberID() }
