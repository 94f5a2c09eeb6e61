package operator

import (
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// checkReachable returns an error if req gives a node an address from which it could not connect to the other members.
func checkReachable(req adminapi.MemberRequest, members []api.Member) error {
	if req.Addr == "" {
		return nil
	}
	var others []config.Peer
	for _, m := range members {
		if m.ID != req.ID {
			others = append(others, config.Peer{ID: m.ID, Addr: m.Addr})
		}
	}
	return config.CheckReachable(req.Addr, others)
}
