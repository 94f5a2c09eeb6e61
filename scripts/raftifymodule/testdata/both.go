// Command both elects a leader with raftify, whose job elects one with hashicorp/raft.
package main

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-ha/baton/raftify"
)

func main() {
	time.AfterFunc(3*time.Minute, func() { log.Fatal("no leader") })
	ctx, stop := context.WithCancel(context.Background())
	result := errors.New("the job was not called")
	opt := raftify.Options{Config: raftify.Config{ID: "a", MaxNodes: 1}}
	err := raftify.Run(ctx, "data", opt, func(context.Context) error {
		result = electWithRaft()
		stop()
		return nil
	})
	if err := errors.Join(err, result); err != nil {
		log.Fatal(err)
	}
}

func electWithRaft() error {
	cfg := raft.DefaultConfig()
	cfg.LocalID = "a"
	cfg.LogLevel = "ERROR"
	store := raft.NewInmemStore()
	addr, transport := raft.NewInmemTransport("")
	r, err := raft.NewRaft(cfg, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	if err != nil {
		return err
	}
	members := raft.Configuration{Servers: []raft.Server{{ID: cfg.LocalID, Address: addr}}}
	if err := r.BootstrapCluster(members).Error(); err != nil {
		return err
	}
	<-r.LeaderCh()
	return r.Shutdown().Error()
}
