package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
)

// Move is a config file with another address of its node, before it is written.
type Move struct {
	JoinResult // the new addresses

	text string
}

// PlanMove returns the config file at path with host in all addresses of the node itself. Ports, listeners on other
// addresses, and the form of the file stay. It returns an error if the result is not a valid config with that host.
func (p Program) PlanMove(path, host string) (*Move, error) {
	c, err := p.Load(path)
	if err != nil {
		return nil, err
	}
	self, member := c.Self()
	if c.Replica() || !member {
		return nil, errors.New("a replica is no member of the cluster: change its api.listen")
	}
	if err := checkHost("host", host); err != nil {
		return nil, err
	}
	raw, err := readBounded(path, maxConfigBytes)
	if err != nil {
		return nil, err
	}
	gossipHost, gossipPort, _ := net.SplitHostPort(c.Raftify.Gossip()) // Load has checked both
	peerHost, peerPort, _ := net.SplitHostPort(self.Addr)
	m := &Move{text: string(raw), JoinResult: JoinResult{
		Config: path, ID: c.ID, PublicKey: self.PublicKey,
		Gossip: net.JoinHostPort(host, gossipPort), Peer: net.JoinHostPort(host, peerPort),
	}}
	// With its port each of these addresses belongs to this node alone.
	own := []string{c.Raftify.Gossip(), self.Addr, c.Peer.Listen, c.Peer.Advertise, c.API.Listen, c.Sync.Listen}
	for _, addr := range own {
		if old, port, err := net.SplitHostPort(addr); err == nil && (old == gossipHost || old == peerHost) {
			m.text = strings.ReplaceAll(m.text, strconv.Quote(addr), strconv.Quote(net.JoinHostPort(host, port)))
		}
	}
	bare := regexp.MustCompile(`("(?:bind|advertise)_addr"\s*:\s*)` + regexp.QuoteMeta(strconv.Quote(gossipHost)))
	m.text = bare.ReplaceAllString(m.text, "${1}"+strconv.Quote(host))

	temp, err := m.writeTemp()
	if err != nil {
		return nil, err
	}
	defer os.Remove(temp) //nolint:errcheck // it has no secret that the config has not
	next, err := p.Load(temp)
	if err != nil {
		return nil, fmt.Errorf("with the host %s: %w", host, err)
	}
	if moved, _ := next.Self(); next.Raftify.Gossip() != m.Gossip || moved.Addr != m.Peer {
		return nil, fmt.Errorf("%s: the addresses of %s come from elsewhere, such as the environment", path, c.ID)
	}
	return m, nil
}

// writeTemp writes the new text beside the config file, with its mode and owner.
func (m *Move) writeTemp() (string, error) {
	info, err := os.Stat(m.Config)
	if err != nil {
		return "", err
	}
	f, err := os.CreateTemp(filepath.Dir(m.Config), "config-*.json")
	if err != nil {
		return "", err
	}
	_, err = f.WriteString(m.text)
	if err = errors.Join(err, f.Chmod(info.Mode().Perm()), KeepOwner(f.Name(), info), f.Sync(), f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// Write replaces the config file in one step.
func (m *Move) Write() error {
	temp, err := m.writeTemp()
	if err != nil {
		return err
	}
	return os.Rename(temp, m.Config)
}

// KeepOwner gives path the owner and the group of the file that it replaces, if this process runs as root.
func KeepOwner(path string, old fs.FileInfo) error {
	if s, ok := old.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
		return os.Lchown(path, int(s.Uid), int(s.Gid))
	}
	return nil
}
