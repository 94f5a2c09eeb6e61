package config

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/settings"
)

// Backup is the backup section, for `baton backup`. The node itself does not use it.
type Backup struct {
	// To is an existing directory, or s3://BUCKET/PREFIX. All nodes of a chain may have the same one.
	To string `json:"to"`
	// Recipient is the public key for which archives are encrypted: age1..., as `baton key backup` prints it.
	Recipient string `json:"recipient"`
	// Keep is the number of this node's archives that are kept.
	Keep int `json:"keep" unit:"archives"`
}

func (b *Backup) validate(p *settings.Problems) {
	if _, err := age.ParseX25519Recipient(b.Recipient); err != nil && b.Recipient != "" {
		p.Add("backup.recipient", "(hidden)", "the public key that `key backup` prints: age1...")
	}
	p.InRange("backup.keep", b.Keep, 1, 100_000)
}

// NewBackupKey generates the content of a backup key file, which is an identity file of age, and its recipient.
func NewBackupKey() (data []byte, recipient string) {
	key, err := age.GenerateX25519Identity()
	invariant(err == nil, "backup key: %v", err)
	return fmt.Appendf(nil, "# recipient: %s\n%s\n", key.Recipient(), key), key.Recipient().String()
}

// LoadBackupKey is [Program.LoadKey] for a file of [NewBackupKey].
func (p Program) LoadBackupKey(path string) ([]age.Identity, error) {
	return readKey(p.secrets(path), path, decodeBackupKey)
}

func decodeBackupKey(data []byte) ([]age.Identity, error) {
	keys, err := age.ParseIdentities(bytes.NewReader(data))
	if err != nil {
		return nil, errors.New("not a file of `key backup`") // err may quote the file
	}
	return keys, nil
}

// Bundle has the files from which [Program.Restore] writes new processors. Its secrets are not encrypted, because the
// passphrase may be lost with the machine. It has no node key and no gossip key.
type Bundle struct {
	Config    json.RawMessage `json:"config"`
	Genesis   []byte          `json:"genesis"`
	Processor []byte          `json:"processor"` // the key file
	// Files has the other files that the config names, by their path in a restored directory.
	Files map[string][]byte `json:"files"`
	// Private is true if other users could not read the config file.
	Private bool `json:"private,omitempty"`
	// Notes are those of [Restored].
	Notes []string `json:"notes"`
}

// Bundle reads the files of a processor. key is the processor key that signs from the height from on.
func (n *Node) Bundle(key ed25519.PrivateKey, from block.Height) (b Bundle, err error) {
	c := *n.Config
	// A key file with a first height never begins a chain (PROTOCOL R26).
	b = Bundle{Processor: EncodeProcessorKey(key, max(from, 1))}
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
