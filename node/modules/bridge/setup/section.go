package setup

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
)

// The config keys of the bridge's key files, which are also their names in [config.Node.WalletKeys].
const (
	ProcessorKey = "keys.bridge"
	ListenerKey  = "keys.listener"
	ApproverKey  = "keys.approver"
	SubmitterKey = "keys.submitter"
)

// Section is the [config.SectionOwner] of the bridges section, and of the settings of the bridge roles.
type Section struct{}

// WalletKeyFiles returns the keys for the node's bridge roles and, on a processor of a chain with bridges, the key that
// signs payments.
func (Section) WalletKeyFiles(n *config.Node) (files []config.KeyFile) {
	c := n.Config
	if !c.IsReplica() && n.Genesis != nil && n.Genesis.Processor.Bridge != (chain.PublicKey{}) {
		files = append(files, config.KeyFile{Key: ProcessorKey, Path: c.Keys.Bridge})
	}
	for _, r := range bridgeRoles(c) {
		files = append(files, config.KeyFile{Key: r.field, Path: r.file})
	}
	return files
}

// bridgeRoles returns the bridge roles that this node has, each with the config key and the path of its key file.
func bridgeRoles(c *config.Config) []struct{ role, field, file string } {
	all := []struct{ role, field, file string }{
		{config.RoleListener, ListenerKey, c.Keys.Listener},
		{config.RoleApprover, ApproverKey, c.Keys.Approver},
		{config.RoleSubmitter, SubmitterKey, c.Keys.Submitter},
	}
	has := all[:0]
	for _, r := range all {
		if c.HasRole(r.role) {
			has = append(has, r)
		}
	}
	return has
}

// maxConfirmations is the largest number of confirmations allowed in bridges.finality.
const maxConfirmations = 100_000

// ValidateSection implements [config.SectionOwner].
func (Section) ValidateSection(c *config.Config, p *settings.Problems) {
	roles := bridgeRoles(c)
	for _, r := range roles {
		p.CheckNotEmpty(r.field, r.file, fmt.Sprintf("the path of the key file for the role %q", r.role))
	}
	if len(roles) > 0 && len(c.Bridges) == 0 {
		p.Add("bridges", c.Bridges, "at least one bridge, for the role %q", roles[0].role)
	}
	if c.HasRole(config.RoleApprover) && !executesAllBlocks(c) {
		p.Add("sync.mode", string(c.Sync.Mode),
			"block, or from:HEIGHT with a block at or above that height in sync.pin:"+
				" an approver must not trust another node's state, see bridge/INCIDENTS.md#restore-an-approver")
	}
	seen := map[string]bool{}
	for i := range c.Bridges {
		validateLink(&c.Bridges[i], p, fmt.Sprintf("bridges[%d]", i))
		if len(c.Bridges[i].RPC) > 1 && (c.HasRole(config.RoleListener) || c.HasRole(config.RoleApprover)) {
			p.Add(fmt.Sprintf("bridges[%d].rpc", i), "(hidden)",
				"exactly one URL for a listener or an approver: the other members of its group provide redundancy")
		}
		if name := c.Bridges[i].Name; seen[name] {
			p.Add(fmt.Sprintf("bridges[%d].name", i), name, "a unique bridge name")
		}
		seen[c.Bridges[i].Name] = true
	}
}

// executesAllBlocks reports whether the node executes every block itself, starting either from genesis or from a state
// that the operator has pinned as trusted.
func executesAllBlocks(c *config.Config) bool {
	if from := c.Sync.Mode.From(); from > 0 {
		return c.Sync.Pin.Height > 0 && block.Height(c.Sync.Pin.Height) >= from
	}
	return c.Sync.Mode != settings.ModeState
}

func validateLink(b *config.Bridge, p *settings.Problems, field string) {
	p.CheckNotEmpty(field+".name", b.Name, "the name of a bridge in the genesis file")
	if len(b.RPC) == 0 {
		p.Add(field+".rpc", b.RPC, "the URL of at least one node of the external chain")
	}
	for i, url := range b.RPC {
		if err := checkRPCURL(url); err != nil {
			p.Add(fmt.Sprintf("%s.rpc[%d]", field, i), "(hidden)", "%v", err) // the URL may contain an API key
		}
	}
	switch b.Finality {
	case "finalized", "safe", "latest":
	default:
		if n, err := strconv.ParseUint(b.Finality, 10, 32); err != nil || n < 1 || n > maxConfirmations {
			p.Add(field+".finality", b.Finality, "finalized, safe, latest, or a number of confirmations up to %d",
				maxConfirmations)
		}
	}
	for _, d := range []struct {
		name  string
		value settings.Duration
	}{{".poll", b.Poll}, {".resend_after", b.ResendAfter}} {
		if d.value.Std() < 10*time.Millisecond || d.value.Std() > time.Hour {
			p.Add(field+d.name, d.value.Std(), "10ms to 1h")
		}
	}
	p.CheckRange(field+".rank", b.Rank, 0, 1000)
	p.CheckRange(field+".max_fee_gwei", b.MaxFeeGwei, 1, 1_000_000)
}

// checkRPCURL returns an error if text is not a valid JSON-RPC endpoint URL.
func checkRPCURL(text string) error {
	err := settings.CheckEndpoint(text)
	if err == nil && strings.Contains(text, "#") {
		return errors.New("a URL without a # fragment")
	}
	return err
}
