package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
)

// Bridge is an entry of the bridges section: the way to the external chain of one bridge.
type Bridge struct {
	// Name is the name of the bridge. The roles wait for one that the chain does not have yet.
	Name string `json:"name"`
	// RPC are the URLs of nodes of the external chain. A listener or an approver has exactly one. A submitter uses
	// the first that works.
	RPC []string `json:"rpc"`
	// Finality selects the external blocks that count: "finalized", "safe", "latest", or a number of confirmations.
	Finality string `json:"finality"`
	// Poll is the time between two questions for new events.
	Poll settings.Duration `json:"poll"`
	// Rank is the order in which submitters send a payment: one of rank N waits N times its patience.
	Rank int `json:"rank" unit:"rank"`
	// Patience is the time after which a payment that is in no external block is sent again, with a higher fee.
	Patience settings.Duration `json:"patience"`
	// MaxFeeGwei is the highest fee for a unit of gas that a submitter pays.
	MaxFeeGwei int `json:"max_fee_gwei" unit:"gwei"`
}

// The defaults of a [Bridge].
const (
	defaultFinality   = "finalized"
	defaultPoll       = settings.Duration(2 * time.Second)
	defaultPatience   = settings.Duration(time.Minute)
	defaultMaxFeeGwei = 200

	bridgeKeyFile = "keys/bridge.json"
)

// withDefaults returns b with the defaults in place of empty fields.
func (b Bridge) withDefaults() Bridge {
	b.Finality = cmp.Or(b.Finality, defaultFinality)
	b.Poll = cmp.Or(b.Poll, defaultPoll)
	b.Patience = cmp.Or(b.Patience, defaultPatience)
	b.MaxFeeGwei = cmp.Or(b.MaxFeeGwei, defaultMaxFeeGwei)
	return b
}

// bridgeRoles are the roles of package node/modules/bridge, with the file of each one's key.
func (c *Config) bridgeRoles() []struct{ role, field, file string } {
	all := []struct{ role, field, file string }{
		{RoleListener, "keys.listener", c.Keys.Listener},
		{RoleApprover, "keys.approver", c.Keys.Approver},
		{RoleSubmitter, "keys.submitter", c.Keys.Submitter},
	}
	has := all[:0]
	for _, r := range all {
		if c.HasRole(r.role) {
			has = append(has, r)
		}
	}
	return has
}

// maxConfirmations bounds bridges.finality.
const maxConfirmations = 100_000

func (c *Config) validateBridges(p *settings.Problems) {
	roles := c.bridgeRoles()
	for _, r := range roles {
		p.NotEmpty(r.field, r.file, fmt.Sprintf("the path of the key file for the role %q", r.role))
	}
	if len(roles) > 0 && len(c.Bridges) == 0 {
		p.Add("bridges", c.Bridges, "at least one bridge, for the role %q", roles[0].role)
	}
	if c.HasRole(RoleApprover) && !c.executesAll() {
		p.Add("sync.mode", string(c.Sync.Mode),
			"block, or from:HEIGHT with a block at or above that height in sync.pin:"+
				" an approver trusts no state of others, see BRIDGE.md")
	}
	seen := map[string]bool{}
	for i := range c.Bridges {
		c.Bridges[i].validate(p, fmt.Sprintf("bridges[%d]", i))
		if len(c.Bridges[i].RPC) > 1 && (c.HasRole(RoleListener) || c.HasRole(RoleApprover)) {
			p.Add(fmt.Sprintf("bridges[%d].rpc", i), "(hidden)",
				"one URL for a listener or an approver: the other members of its group are the backup")
		}
		if name := c.Bridges[i].Name; seen[name] {
			p.Add(fmt.Sprintf("bridges[%d].name", i), name, "each bridge once")
		}
		seen[c.Bridges[i].Name] = true
	}
}

// executesAll reports whether the node executes every block itself, from the genesis block or from a state that the
// operator trusts.
func (c *Config) executesAll() bool {
	if from := c.Sync.Mode.From(); from > 0 {
		return c.Sync.Pin.Height > 0 && block.Height(c.Sync.Pin.Height) >= from
	}
	return c.Sync.Mode != settings.ModeState
}

func (b *Bridge) validate(p *settings.Problems, field string) {
	p.NotEmpty(field+".name", b.Name, "the name of a bridge in the genesis file")
	if len(b.RPC) == 0 {
		p.Add(field+".rpc", b.RPC, "the URL of at least one node of the external chain")
	}
	for i, url := range b.RPC {
		if err := checkRPC(url); err != nil {
			p.Add(fmt.Sprintf("%s.rpc[%d]", field, i), "(hidden)", "%v", err) // it may contain a secret of the provider
		}
	}
	switch b.Finality {
	case "finalized", "safe", "latest":
	default:
		if n, err := strconv.Atoi(b.Finality); err != nil || n < 1 || n > maxConfirmations {
			p.Add(field+".finality", b.Finality, "finalized, safe, latest, or a number of confirmations up to %d",
				maxConfirmations)
		}
	}
	for _, d := range []struct {
		name  string
		value settings.Duration
	}{{".poll", b.Poll}, {".patience", b.Patience}} {
		if d.value.Std() < 10*time.Millisecond || d.value.Std() > time.Hour {
			p.Add(field+d.name, d.value.Std(), "10ms to 1h")
		}
	}
	p.InRange(field+".rank", b.Rank, 0, 1000)
	p.InRange(field+".max_fee_gwei", b.MaxFeeGwei, 1, 1_000_000)
}

// checkRPC returns an error if text is not the URL of a JSON-RPC endpoint. Unlike other URLs it may have a query and a
// password.
func checkRPC(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.Fragment != "" {
		return errors.New("an http or https URL, such as http://10.0.0.7:8545")
	}
	return nil
}

// loadBridges loads the keys of the roles.
func (n *Node) loadBridges(secrets *secrets) error {
	c := n.Config
	var errs []error
	load := func(path string, to **ethsig.PrivateKey) {
		key, err := secrets.walletKey(c.Resolve(path))
		*to = key
		errs = append(errs, err)
	}
	if !c.Replica() && n.Genesis != nil && n.Genesis.Processor.Bridge != (chain.PublicKey{}) {
		load(c.Keys.Bridge, &n.BridgeKey)
	}
	keys := map[string]**ethsig.PrivateKey{
		RoleListener: &n.ListenerKey, RoleApprover: &n.ApproverKey,
		RoleSubmitter: &n.SubmitterKey,
	}
	for _, r := range c.bridgeRoles() {
		load(r.file, keys[r.role])
	}
	return errors.Join(errs...)
}
