package provision

import (
	"cmp"
	"errors"
	"fmt"
	"net"

	"github.com/baton-ha/baton/config"
)

// Move is a planned change of a node's address that has not yet been written to its config file.
type Move struct {
	JoinResult // contains the new address

	program config.Program
	changes map[string]string // old address to new address
}

// PlanMove prepares an edit of the config file at path that replaces the node's own host with host in all of its
// addresses. Ports are kept, as are listeners bound to other addresses. It returns an error if the resulting config is
// invalid or would not use the new host. Call [Move.Write] to apply the edit.
func PlanMove(p config.Program, path, host string) (*Move, error) {
	c, err := p.Load(path)
	if err != nil {
		return nil, err
	}
	self, member := c.Self()
	if c.IsReplica() || !member {
		return nil, errors.New("a replica is not a cluster member: change api.listen to move a replica")
	}
	if err := config.CheckHost("host", host); err != nil {
		return nil, err
	}
	m := &Move{program: p, changes: map[string]string{}, JoinResult: JoinResult{
		Config: path, ID: c.ID, PublicKey: self.PublicKey, Addr: joinAddr(host, portOf(self.Addr)),
	}}
	// Match on host and port together, because other nodes may run on the same host.
	for _, addr := range []string{self.Addr, c.Listen, c.API.Listen, c.Sync.Listen} {
		if old, port, err := net.SplitHostPort(addr); err == nil && old == config.HostOf(self.Addr) {
			m.changes[addr] = net.JoinHostPort(host, port)
		}
	}
	_, next, err := p.RenderEdit(path, m.apply)
	if err != nil {
		return nil, fmt.Errorf("change the host to %s: %w", host, err)
	}
	if moved, _ := next.Self(); moved.Addr != m.Addr || next.Listen != cmp.Or(m.changes[c.Listen], c.Listen) {
		return nil, fmt.Errorf("%s: editing this file would not change the addresses of %s: check whether "+
			"environment variables override them", path, c.ID)
	}
	if err := next.CheckExposure(); err != nil {
		return nil, fmt.Errorf("the node would not start at %s: %w", host, err)
	}
	if c.API.TLSCert != "" {
		m.Notes = append(m.Notes, fmt.Sprintf("the node needs a new certificate, unless %s already covers the address "+
			"that clients will use: see %s", c.Paths().TLSCert, certificateGuide))
	}
	return m, nil
}

func (m *Move) apply(c *config.Config) error {
	addrs := []*string{&c.Listen, &c.API.Listen, &c.Sync.Listen}
	for i := range c.Peers {
		addrs = append(addrs, &c.Peers[i].Addr)
	}
	for _, addr := range addrs {
		*addr = cmp.Or(m.changes[*addr], *addr)
	}
	return nil
}

// Write applies the move by atomically replacing the config file.
func (m *Move) Write() error { return m.program.Edit(m.Config, m.apply, nil) }
