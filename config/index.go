package config

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

// Index is the index section: an SQL database of the chain. A node with the role indexer writes it. Any other node with
// a Database only reads it.
type Index struct {
	// Database is "sqlite:FILE", "postgres://USER:PASSWORD@HOST/DATABASE", or file:PATH of a file whose first line is
	// one of these. The default of an indexer is SQLite, with index.sqlite in data_dir.
	Database string `json:"database"`
	// Webhooks receive events from an indexer.
	Webhooks []Webhook `json:"webhooks"`
}

// Webhook is a receiver of events.
type Webhook struct {
	// Name names the position of the webhook in the database. A new one begins with the next block of the index.
	Name string `json:"name"`
	// URL gets a POST for each block with events.
	URL string `json:"url"`
	// Secret is file:PATH of a file whose first line signs the requests: whsec_ and base64, or any other text.
	Secret string `json:"secret"`
	// Account selects the events that concern one account, as in GET /v1/events. Empty selects all.
	Account string `json:"account"`
	// Types selects the events of these types. An empty list selects all.
	Types []string `json:"types,omitempty"`
}

const (
	sqlitePrefix = "sqlite:"
	// minSecretBytes is the shortest secret of a webhook.
	minSecretBytes = 16
)

func validDatabase(text string) bool {
	return slices.ContainsFunc([]string{sqlitePrefix, "postgres://", "postgresql://"}, func(prefix string) bool {
		return strings.HasPrefix(text, prefix) && text != sqlitePrefix
	})
}

const wantDatabase = `"sqlite:FILE" or "postgres://USER:PASSWORD@HOST/DATABASE"`

func (c *Config) validateIndex(p *settings.Problems) {
	if d := c.Index.Database; d != "" && !validDatabase(d) && !isFile(d) {
		p.Add("index.database", "(hidden)", "%s, or file:PATH of a file that has it", wantDatabase)
	}
	if c.HasRole(RoleIndexer) && c.HasRole(RoleProcessor) {
		p.Add("roles", c.Roles, "one of them: an indexer is a node of its own, so that it cannot slow a processor")
	}
	if len(c.Index.Webhooks) > 0 && !c.HasRole(RoleIndexer) {
		p.Add("index.webhooks", len(c.Index.Webhooks), "none without the role %q", RoleIndexer)
	}
	for i, w := range c.Index.Webhooks {
		field := fmt.Sprintf("index.webhooks[%d].", i)
		p.ID(field+"name", w.Name)
		if slices.ContainsFunc(c.Index.Webhooks[:i], func(other Webhook) bool { return other.Name == w.Name }) {
			p.Add(field+"name", w.Name, "each name once")
		}
		if u, err := url.Parse(w.URL); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
			p.Add(field+"url", "(hidden)", "an http or https URL")
		}
		if !isFile(w.Secret) {
			p.Add(field+"secret", "(hidden)", "file:PATH, because a config must not contain the secret itself")
		}
		if _, err := chain.ParseAccount(w.Account); err != nil && w.Account != "" {
			p.Add(field+"account", w.Account, "64 hex digits, or nothing for all accounts")
		}
	}
}

func isFile(text string) bool { return strings.HasPrefix(text, filePrefix) && text != filePrefix }

// firstLine returns the first line of the secret file that "file:PATH" names, without white space around it.
func (c *Config) firstLine(s *secrets, file string) (string, error) {
	path := c.Resolve(strings.TrimPrefix(file, filePrefix))
	data, err := s.read(path)
	if err != nil {
		return "", err
	}
	first, _, _ := strings.Cut(string(data), "\n")
	if first = strings.TrimSpace(first); first == "" {
		return "", fmt.Errorf("the first line of %s is empty", path)
	}
	return first, nil
}

// database returns the database of the index, with a resolved path for SQLite, or "" for none.
func (c *Config) database(s *secrets) (database string, err error) {
	if database = c.Index.Database; isFile(database) {
		if database, err = c.firstLine(s, database); err != nil {
			return "", fmt.Errorf("index.database: %w", err)
		}
		if !validDatabase(database) {
			return "", fmt.Errorf("index.database: %s must have %s", c.Index.Database, wantDatabase)
		}
	}
	if file, ok := strings.CutPrefix(database, sqlitePrefix); ok {
		return sqlitePrefix + c.Resolve(file), nil
	}
	if database == "" && c.HasRole(RoleIndexer) {
		return sqlitePrefix + filepath.Join(c.Paths().DataDir, "index.sqlite"), nil
	}
	return database, nil
}

// SQLiteFile returns the resolved path of the index, or "" if the index is no SQLite file. It fails if Index.Database
// names a file that cannot be read, or that has no database.
func (c *Config) SQLiteFile() (string, error) {
	database, err := c.database(c.secrets())
	if file, ok := strings.CutPrefix(database, sqlitePrefix); ok {
		return file, nil
	}
	return "", err
}

// loadIndex reads the files that the index section names.
func (n *Node) loadIndex(s *secrets) (err error) {
	c := n.Config
	if n.Database, err = c.database(s); err != nil {
		return err
	}
	for i, w := range c.Index.Webhooks {
		line, err := c.firstLine(s, w.Secret)
		secret := []byte(line)
		if encoded, ok := strings.CutPrefix(line, "whsec_"); ok {
			secret, err = base64.StdEncoding.DecodeString(encoded)
		}
		if err == nil && len(secret) < minSecretBytes {
			err = errors.New("it is too short: `openssl rand -hex 32` makes a good one")
		}
		if err != nil {
			return fmt.Errorf("index.webhooks[%d].secret: %w", i, err)
		}
		n.WebhookSecrets = append(n.WebhookSecrets, secret)
	}
	return nil
}
