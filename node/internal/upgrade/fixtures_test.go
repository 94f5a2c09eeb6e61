package upgrade

import (
	"context"
	"encoding/json"

	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// fixedElection is an election whose configuration never changes.
type fixedElection core.Configuration

func (e fixedElection) Status() core.Status { return core.Status{Cfg: core.Configuration(e)} }

func (fixedElection) Leading() bool { return false }

// upgradeNode is a fake node, n1, that provides the dependencies of a Coordinator or a Proposer.
type upgradeNode struct {
	Engine // only the methods below are implemented

	st        *statemachine.State
	view      replication.View
	responses trials
	replicas  []adminapi.ReplicaList // the response of each member
	onTrial   func()
	switched  int    // number of InitiateUpgrade calls for version 2
	to        string // the value of upgrade.to
	proposed  []string
	refusal   error // returned by ProposeUpgrade
}

func (u *upgradeNode) config(members core.Configuration) Config {
	return Config{
		ID: "n1", Election: fixedElection(members), View: clustertest.View(&u.view), Client: u.responses,
		Chain: u, Engine: u, Members: u, Settings: u,
	}
}

func (u *upgradeNode) State() *statemachine.State { return u.st }

func (u *upgradeNode) TryMigrate(ctx context.Context, on replication.Ref, v string) (peerapi.TrialResult, error) {
	if u.onTrial != nil {
		u.onTrial()
	}
	return u.responses.TryMigrate(ctx, "n1", on, v)
}

func (u *upgradeNode) Inspect(context.Context, adminapi.Topic) (all []adminapi.Inspection) {
	for _, list := range u.replicas {
		result, _ := json.Marshal(list) // cannot fail for this type
		all = append(all, adminapi.Inspection{Result: result})
	}
	return all
}

func (u *upgradeNode) InitiateUpgrade(p *statemachine.Proposal) {
	if p.Version == "2" {
		u.switched++
	}
}

func (u *upgradeNode) UpgradeTo() string { return u.to }

func (u *upgradeNode) ProposeUpgrade(_ context.Context, v string, _ bool) error {
	u.proposed = append(u.proposed, v)
	return u.refusal
}
