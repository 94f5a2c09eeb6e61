package config

import (
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// Index is the index section, which configures an SQL database that indexes the chain. A node with the indexer role
// writes to the database. Any other node with Database set only reads from it.
type Index struct {
	// Database is "sqlite:FILE", "postgres://USER:PASSWORD@HOST/DATABASE", or file:PATH to read one of these from the
	// first line of a file. Percent-encode any special characters in the password. An indexer defaults to the SQLite
	// database index.sqlite in data_dir.
	Database string `json:"database"`
	// Webhooks lists the HTTP endpoints to which an indexer delivers events.
	Webhooks []Webhook `json:"webhooks"`
}

// Webhook is an HTTP endpoint to which an indexer delivers events.
type Webhook struct {
	// Name identifies the webhook. The indexer stores the delivery position under this name, so a webhook with a new
	// name starts at the next block to be indexed.
	Name string `json:"name"`
	// URL receives the matching events in POST requests.
	URL string `json:"url"`
	// Secret specifies the key that signs the requests, as file:PATH. The first line of the file is either whsec_
	// followed by the key in base64, as the Standard Webhooks libraries expect, or any other string, which is used as
	// it is.
	Secret string `json:"secret"`
	// Account restricts delivery to the events that concern one account, as in GET /v1/events. If it is empty, events
	// for all accounts are delivered.
	Account string `json:"account"`
	// Types restricts delivery to events of these types. If it is empty, events of all types are delivered.
	Types []string `json:"types,omitempty"`
	// BatchBytes is the largest body that the receiver accepts, from 1000 to 16777216. A request then contains the
	// waiting events up to that size, from several blocks or from part of one, and a larger event travels alone. The
	// receiver must deduplicate by each event's id. If it is 0, each request contains one whole block.
	BatchBytes int `json:"batch_bytes,omitempty" unit:"bytes"`
}

const (
	sqlitePrefix = "sqlite:"
	// minSecretBytes is the minimum length of a webhook secret.
	minSecretBytes = 16
	// minBatchBytes and maxBatchBytes limit [Webhook.BatchBytes].
	minBatchBytes, maxBatchBytes = 1000, 16 << 20
)

func isDatabaseURL(text string) bool {
	return slices.ContainsFunc([]string{sqlitePrefix, "postgres://", "postgresql://"}, func(prefix string) bool {
		return strings.HasPrefix(text, prefix) && text != sqlitePrefix
	})
}

const wantDatabase = `"sqlite:FILE" or "postgres://USER:PASSWORD@HOST/DATABASE"`

func (c *Config) validateIndex(p *settings.Problems) {
	if d := c.Index.Database; d != "" && !isDatabaseURL(d) && !isFileRef(d) {
		p.Add("index.database", "(hidden)", "%s, or file:PATH of a file that contains such a value", wantDatabase)
	}
	if c.HasRole(RoleIndexer) && c.HasRole(RoleProcessor) {
		p.Add("roles", c.Roles,
			"either indexer or processor: run the indexer as a separate node, so that it cannot slow down a processor")
	}
	if len(c.Index.Webhooks) > 0 && !c.HasRole(RoleIndexer) {
		p.Add("index.webhooks", len(c.Index.Webhooks), "no webhooks unless the node has the role %q", RoleIndexer)
	}
	for i, w := range c.Index.Webhooks {
		field := fmt.Sprintf("index.webhooks[%d].", i)
		p.CheckID(field+"name", w.Name)
		if slices.ContainsFunc(c.Index.Webhooks[:i], func(other Webhook) bool { return other.Name == w.Name }) {
			p.Add(field+"name", w.Name, "a unique name")
		}
		if err := settings.CheckEndpoint(w.URL); err != nil {
			p.Add(field+"url", "(hidden)", "%v", err)
		}
		if !isFileRef(w.Secret) {
			p.Add(field+"secret", "(hidden)", "file:PATH, because a config must not contain the secret itself")
		}
		if w.BatchBytes != 0 && (w.BatchBytes < minBatchBytes || w.BatchBytes > maxBatchBytes) {
			p.Add(field+"batch_bytes", w.BatchBytes, "%d to %d bytes, or 0 for one block per request", minBatchBytes,
				maxBatchBytes)
		}
		if _, err := chain.ParseAccount(w.Account); err != nil && w.Account != "" {
			p.Add(field+"account", w.Account, "64 hex digits, or empty for all accounts")
		}
	}
}

func isFileRef(text string) bool { return strings.HasPrefix(text, FilePrefix) && text != FilePrefix }

// readFirstLine reads the secret file that a "file:PATH" value refers to, and returns its first line without
// surrounding white space.
func (c *Config) readFirstLine(s *secretReader, file string) (string, error) {
	path := c.Resolve(strings.TrimPrefix(file, FilePrefix))
	data, err := s.read(path)
	if err != nil {
		return "", err
	}
	first := textfile.FirstLine(data)
	if first == "" {
		return "", fmt.Errorf("the first line of %s is empty", path)
	}
	return first, nil
}

// databaseURL returns the connection string of the index database, or "" if the node has none. A SQLite path is
// resolved against the config's directory.
func (c *Config) databaseURL(s *secretReader) (database string, err error) {
	if database = c.Index.Database; isFileRef(database) {
		if database, err = c.readFirstLine(s, database); err != nil {
			return "", fmt.Errorf("index.database: %w", err)
		}
		if !isDatabaseURL(database) {
			return "", fmt.Errorf("index.database: %s must contain %s", c.Index.Database, wantDatabase)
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

// SQLiteFile returns the resolved path of the index database, or "" if the index does not use SQLite. It returns an
// error if Index.Database refers to a file that is unreadable or does not contain a valid connection string.
func (c *Config) SQLiteFile() (string, error) {
	database, err := c.databaseURL(c.newSecretReader())
	if file, ok := strings.CutPrefix(database, sqlitePrefix); ok {
		return file, nil
	}
	return "", err
}

// loadIndex loads the database connection string and the webhook secrets that the index section refers to.
func (n *Node) loadIndex(s *secretReader) (err error) {
	c := n.Config
	if n.Database, err = c.databaseURL(s); err != nil {
		return err
	}
	if err := settings.CheckPassword(n.Database); err != nil && !strings.HasPrefix(n.Database, sqlitePrefix) {
		return &settings.FieldError{Field: "index.database", Value: "(hidden)", Want: err.Error()}
	}
	for i, w := range c.Index.Webhooks {
		line, err := c.readFirstLine(s, w.Secret)
		secret := []byte(line)
		if encoded, ok := strings.CutPrefix(line, "whsec_"); ok {
			secret, err = base64.StdEncoding.DecodeString(encoded)
		}
		if err == nil && len(secret) < minSecretBytes {
			err = errors.New("the secret is too short: generate one with `echo whsec_$(openssl rand -base64 32)`")
		}
		if err != nil {
			return fmt.Errorf("index.webhooks[%d].secret: %w", i, err)
		}
		n.WebhookSecrets = append(n.WebhookSecrets, secret)
	}
	return nil
}
