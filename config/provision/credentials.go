package provision

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
)

// credentials protect the API of a new cluster that other machines can reach.
type credentials struct {
	ca *CA
	// auth is the content of every node's api.auth file.
	auth []byte
	// replicaToken is the content of the token file for replicas.
	replicaToken []byte
}

// writeCredentials creates a CA in dir, and a token file for each kind of client.
func writeCredentials(dir string) (c *credentials, err error) {
	c = new(credentials)
	if c.ca, err = NewCA(dir); err != nil {
		return nil, err
	}
	for _, client := range []struct {
		name  string
		scope settings.Scope
	}{
		{"client", settings.ScopeSubmit | settings.ScopeRead},
		{"monitor", settings.ScopeRead | settings.ScopeMonitor},
		{"replica", settings.ScopeSubmit | settings.ScopeRead | settings.ScopeMonitor},
	} {
		token, secret, err := settings.NewToken(client.name, client.scope)
		if err != nil {
			return nil, err
		}
		content := []byte(secret + "\n")
		if err := config.WriteSecretFile(filepath.Join(dir, client.name+".token"), content); err != nil {
			return nil, err
		}
		c.auth = fmt.Appendln(c.auth, token)
		if client.name == "replica" {
			c.replicaToken = content
		}
	}
	return c, nil
}

// addToTemplate adds the files that protect the processor on machine m.
func (c *credentials) addToTemplate(t *template, m machine) (err error) {
	hosts := []string{config.HostOf(m.addr)}
	if m.local != "" && !settings.IsWildcard(m.local) {
		hosts = append(hosts, m.local) // for clients behind the same NAT
	}
	t.files[AuthFile] = c.auth
	t.files[tlsCertFile], t.files[tlsKeyFile], err = c.ca.issue(hosts)
	return err
}

// addToReplica writes the files with which a replica reaches the processors, and refers to them in its config. The
// replica forwards requests with its own token, so it must check its clients' tokens too.
func (c *credentials) addToReplica(dir string, cfg *config.Config) error {
	cfg.Keys.Token, cfg.API.Auth, cfg.API.CAFile = TokenFile, AuthFile, CAFile
	return errors.Join(
		makeNodeDir(dir),
		config.WriteSecretFile(filepath.Join(dir, TokenFile), c.replicaToken),
		config.WriteNewFile(filepath.Join(dir, AuthFile), c.auth, 0o644),
		config.WriteNewFile(filepath.Join(dir, CAFile), c.ca.trusted, 0o644),
	)
}
