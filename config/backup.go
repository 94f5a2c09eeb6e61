package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/settings"
)

// Backup is the backup section, for `baton backup`.
type Backup struct {
	// To is an existing directory, or s3://BUCKET/PATH, the same for all processors. With it a processor prunes no
	// block that is not saved there, unless its disk is low, and warns of a backup that has failed or is an hour old.
	To string `json:"to"`
	// Recipient is the public key for which backups are encrypted: age1..., as `baton key backup` prints it.
	Recipient string `json:"recipient"`
	// Keep is the number of days of which one state stays. The 12 highest states stay too, and one of each of 24 hours.
	Keep int `json:"keep" unit:"days"`
}

func (b *Backup) validate(p *settings.Problems) {
	if _, err := age.ParseX25519Recipient(b.Recipient); err != nil && b.Recipient != "" {
		p.Add("backup.recipient", "(hidden)", "the public key that `key backup` prints: age1...")
	}
	p.InRange("backup.keep", b.Keep, 1, 100_000)
}

// BackupKey is the content of a backup key file.
type BackupKey struct {
	Identity *age.X25519Identity
	// Source is the hash of the content of the chain's genesis file.
	Source block.Hash
}

// genesisComment begins the line of a backup key file with BackupKey.Source.
const genesisComment = "# genesis file: "

// NewBackupKey generates the content of a backup key file, which is an identity file of age, and its recipient.
func NewBackupKey(source block.Hash) (data []byte, recipient string) {
	key, err := age.GenerateX25519Identity()
	invariant(err == nil, "backup key: %v", err)
	recipient = key.Recipient().String()
	const format = "%s%s\n# recipient: %s\n# Keep the whole file: a restore also needs its first line.\n%s\n"
	return fmt.Appendf(nil, format, genesisComment, source, recipient, key), recipient
}

// LoadBackupKey is [Program.LoadKey] for a file of [NewBackupKey].
func (p Program) LoadBackupKey(path string) (BackupKey, error) {
	return readKey(p.secrets(path), path, decodeBackupKey)
}

func decodeBackupKey(data []byte) (key BackupKey, err error) {
	if identities, err := age.ParseIdentities(bytes.NewReader(data)); err == nil { // err may quote the file
		key.Identity, _ = identities[0].(*age.X25519Identity)
	}
	if key.Identity == nil {
		return key, errors.New("not a file of `key backup`: it contains no valid AGE-SECRET-KEY line")
	}
	// The hash must come from the operator. Anyone who can write to the backup store could forge the one in there.
	_, rest, _ := strings.Cut(string(data), genesisComment)
	line, _, _ := strings.Cut(rest, "\n")
	if key.Source, err = block.ParseHash(strings.TrimSpace(line)); err != nil {
		return key, fmt.Errorf("the line %q is missing or invalid: to recreate it, run `key backup --genesis "+
			"genesis.json --out other.key` with your own copy of the chain's genesis.json, and copy the first line of "+
			"other.key into this file", genesisComment+"HASH")
	}
	return key, nil
}

// Bundle has the files from which [Program.Restore] writes new processors. Its secrets are not encrypted, because the
// passphrase may be lost with the machine. It has no node key and no gossip key.
type Bundle struct {
	Config json.RawMessage `json:"config"`
	// Genesis is the genesis file, and Processor the file of the processor key. A backup has both in its manifest,
	// where they are verified.
	Genesis   []byte `json:"-"`
	Processor []byte `json:"-"`
	// Files has the other files that the config names, by their path in a restored directory.
	Files map[string][]byte `json:"files"`
	// Private is true if other users could not read the config file.
	Private bool `json:"private,omitempty"`
	// Notes are those of [Restored].
	Notes []string `json:"notes"`
}

// Bundle reads the files of a processor, without its processor key.
func (n *Node) Bundle() (b Bundle, err error) {
	c := *n.Config
	if b.Genesis, err = readBounded(c.Paths().Genesis, maxGenesisBytes); err != nil {
		return b, err
	}
	if b.Files, err = c.readOptionalFiles(c.secrets().read); err != nil {
		return b, err
	}
	c.Raftify.Encrypt = filePrefix + gossipKeyFile
	b.Notes = c.dropMachineSettings()
	if c.Keys.Passphrase != "" {
		b.Notes = append(b.Notes, "the keys of "+c.ID+" had a passphrase, and the new key files have none")
		c.Keys.Passphrase = ""
	}
	if c.API.TLSCert != "" {
		b.Notes = append(b.Notes, "all nodes have the TLS certificate of "+c.ID+": replace it if it lacks their names")
	}
	// All users may read a restored config, so it gets no secret that the operator has kept out of the file.
	defaults := DefaultConfig()
	for _, v := range (Program{Name: c.program}).Variables(n.Config) {
		if slices.Contains([]string{"app", "index.database", "bridges"}, v.Key) {
			c.fields()[v.Key].Set(defaults.fields()[v.Key])
			b.Notes = append(b.Notes, c.ID+" had the variable "+v.Name+", which is in no backup")
		}
	}
	b.Config = c.Encode()
	b.Private = c.private
	return b, nil
}

// Restored lists what [Program.Restore] wrote.
type Restored struct {
	Peers []Peer `json:"nodes"`
	// Notes name the settings that the operator must make again.
	Notes []string `json:"notes"`
}

// Template returns the config of a bundle. The caller may change its settings before it passes it to [Program.Restore].
func (p Program) Template(b *Bundle) (*Config, error) {
	c, err := p.Parse(b.Config, "", nil)
	if err != nil {
		return nil, fmt.Errorf("the config in the backup: %w", err)
	}
	c.private = b.Private
	return c, nil
}

// Restore writes the directories node1, node2 ... into out, one for each host, with new node keys and a new gossip key.
// A host is HOST, or HOST=LOCAL for a machine behind NAT. The nodes have the files of the bundle, and the ports and the
// settings of like, which is the result of [Program.Template]. They cannot begin a chain.
func (p Program) Restore(b *Bundle, like *Config, hosts []string, out string) (*Restored, error) {
	var machines []machine
	for i, host := range hosts {
		m, err := newMachine(nodeName(i), host, like.Raftify.BindPort, portOf(like.Peer.Listen))
		if err != nil {
			return nil, err
		}
		machines = append(machines, m)
	}
	c := *like
	c.setMembers(machines) // as `init` does; the recovered cluster waits for no further machine
	t := template{config: &c, files: map[string][]byte{
		genesisName: b.Genesis, processorKeyFile: b.Processor, gossipKeyFile: []byte(NewGossipKey()),
	}}
	for _, f := range c.optionalFiles() { // an archive must not choose other paths
		if data, has := b.Files[f.name]; has {
			t.files[f.name] = data
		}
	}
	res := &Restored{Peers: c.Peer.Peers, Notes: append([]string{}, b.Notes...)}
	if c.secret() {
		res.Notes = append(res.Notes, "each machine needs "+accessHint(p.Name))
	}
	for _, m := range machines {
		_, notes, err := t.writeNode(filepath.Join(out, m.id), m)
		if err != nil {
			return nil, err
		}
		for _, note := range notes {
			if !slices.Contains(res.Notes, note) {
				res.Notes = append(res.Notes, note)
			}
		}
	}
	return res, nil
}
