package clustercmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

// checklistStep is a step that the operator must take outside the cluster after a membership change. Keep the steps in
// sync with operating/members.md#membership-checklist.
type checklistStep string

const (
	stepFirewall checklistStep = "Firewalls: before the node starts, open the peer port between its address and " +
		"every other member, in both directions. Let your clients reach its API."
	stepEnvironment checklistStep = "Environment: before the node starts, copy any environment variables and " +
		"systemd drop-ins that the other machines use. The new files do not include them."
	stepClients checklistStep = "Clients: add the node's address to your clients, load balancers, replicas and " +
		"Prometheus targets. Remove any address that it replaces, also from the firewalls."
)

// checklist lists the steps that follow one kind of membership change.
type checklist []checklistStep

var (
	newMachineChecklist = checklist{stepFirewall, stepEnvironment, stepClients}
	newAddressChecklist = checklist{stepFirewall, stepClients}
)

// printChecklist prints the steps as a remark.
func printChecklist(p *cmdutil.Program, cmd *cobra.Command, steps checklist) {
	var text strings.Builder
	for _, step := range steps {
		text.WriteString("  - " + string(step) + "\n")
	}
	output.Remark(cmd, "Checklist (see operating/members.md#membership-checklist):\n%s",
		p.SubstituteName(text.String()))
}
