package config

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// SectionOwner is implemented by a module that has its own section in config.json. The section's type is declared in
// this package, so that a binary without the module can still read and copy the file, and keep its secrets private.
type SectionOwner interface {
	// ValidateSection adds the problems of the module's settings to p. It must not read any file.
	ValidateSection(c *Config, p *settings.Problems)
	// WalletKeyFiles returns the Ethereum keys to load into [Node.WalletKeys]. Only n.Config and n.Genesis are set, and
	// n.Genesis is nil if the genesis file is invalid.
	WalletKeyFiles(n *Node) []KeyFile
}

// KeyFile is the path of a key file, with the config key that contains the path.
type KeyFile struct{ Key, Path string }

// Bridge is an entry in the bridges section. It describes how to reach the external chain of one bridge.
type Bridge struct {
	// Name is the name of the bridge. If the chain does not have a bridge with this name yet, the node's bridge roles
	// wait until it does.
	Name string `json:"name"`
	// RPC lists the JSON-RPC URLs of nodes on the external chain. A listener or approver must have exactly one URL. A
	// submitter may have several, and uses the first that works.
	RPC []string `json:"rpc"`
	// Finality determines when a block on the external chain is treated as final: "finalized", "safe", "latest", or a
	// number of confirmations.
	Finality string `json:"finality"`
	// Poll is how often the external chain is polled for new events.
	Poll settings.Duration `json:"poll"`
	// Rank staggers the submitters so that they do not all send the same payment. A submitter with rank N waits N
	// times resend_after before it sends a payment.
	Rank int `json:"rank" unit:"rank"`
	// ResendAfter is how long a submitter waits for a payment to be included in an external block before it resends the
	// payment with a higher fee.
	ResendAfter settings.Duration `json:"resend_after"`
	// MaxFeeGwei is the maximum fee per unit of gas that a submitter will pay.
	MaxFeeGwei int `json:"max_fee_gwei" unit:"gwei"`
}

// Default values for the fields of a [Bridge].
const (
	defaultFinality    = "finalized"
	defaultPoll        = settings.Duration(2 * time.Second)
	defaultResendAfter = settings.Duration(time.Minute)
	defaultMaxFeeGwei  = 200

	// BridgeKeyFile is the default for keys.bridge.
	BridgeKeyFile = "keys/bridge.json"
)

// WithDefaults returns b with the defaults in place of empty fields.
func (b Bridge) WithDefaults() Bridge {
	b.Finality = cmp.Or(b.Finality, defaultFinality)
	b.Poll = cmp.Or(b.Poll, defaultPoll)
	b.ResendAfter = cmp.Or(b.ResendAfter, defaultResendAfter)
	b.MaxFeeGwei = cmp.Or(b.MaxFeeGwei, defaultMaxFeeGwei)
	return b
}

// applyModuleDefaults fills in the empty fields of the modules' sections.
func (c *Config) applyModuleDefaults() {
	for i := range c.Bridges {
		c.Bridges[i] = c.Bridges[i].WithDefaults()
	}
}

// addModuleSecrets maps the URLs in the modules' sections that may contain an API key to their config keys.
func (c *Config) addModuleSecrets(found map[string]string) {
	for _, b := range c.Bridges {
		for _, url := range b.RPC {
			if settings.MayContainAPIKey(url) {
				found[url] = "bridges"
			}
		}
	}
}

// MayHoldSecret reports whether the value of a config key may contain a password or an API key.
func MayHoldSecret(key string) bool {
	return key == "app" || key == "index.database" || key == "bridges"
}

// SharedKey is a module's key file that all processors share. It exists only on a chain that uses the module.
type SharedKey struct {
	Key     string  // the config key
	Setting *string // its value in the config
	Default string
}

// SharedKeys returns the modules' key files that backups and new members must receive.
func (c *Config) SharedKeys() []SharedKey {
	return []SharedKey{{"keys.bridge", &c.Keys.Bridge, BridgeKeyFile}}
}

// Requirement is a config key whose value requires a module.
type Requirement struct{ Key, Module string }

// Requirements returns the modules without which the node cannot run.
func (n *Node) Requirements() (all []Requirement) {
	c := n.Config
	add := func(key, module string, used bool) {
		if used {
			all = append(all, Requirement{key, module})
		}
	}
	add("bridges", "bridge",
		len(c.Bridges) > 0 || slices.ContainsFunc([]string{RoleListener, RoleApprover, RoleSubmitter}, c.HasRole))
	add("index.database", "index", n.Database != "")
	add("backup.to", "s3", settings.IsBucketURL(c.Backup.To))
	add("object_store", "s3", c.ObjectStore != ObjectStore{})
	return all
}

// loadModuleKeys loads the key files that the modules ask for.
func (n *Node) loadModuleKeys(owners []SectionOwner, secrets *secretReader) error {
	var errs []error
	n.WalletKeys = map[string]ethsig.Key{}
	for _, owner := range owners {
		for _, f := range owner.WalletKeyFiles(n) {
			key, err := secrets.loadWalletKey(n.Config.Resolve(f.Path))
			n.WalletKeys[f.Key] = key
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
