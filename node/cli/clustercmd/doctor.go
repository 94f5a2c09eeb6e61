package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/doctor"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newDoctorCmd(p *cmdutil.Program) *cobra.Command {
	var (
		admin cmdutil.AdminFlags
		as    string
	)
	cmd := &cobra.Command{
		Use: "doctor", Short: "Test the machines and the network between them", Args: cobra.NoArgs,
		Long: "doctor checks the permissions of this node's files. It then asks every running node to measure its\n" +
			"fsync latency and clock offset, and to test its connection to every other node: the peer port,\n" +
			"the round-trip time, and full-size packets. This works even without a leader. Finally,\n" +
			"doctor recommends a value for election.timeout. On a replica, it checks the upstream connection.\n\n" +
			"The exit status is 0 if all tests pass, 1 if there is a warning, and 2 if a test fails.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			d, err := doctor.Diagnose(cmd.Context(), &admin.Node, as)
			if err != nil {
				return err
			}
			if err := output.Result(cmd, admin.AsJSON, d, "%s", p.SubstituteName(formatDiagnosis(d))); err != nil {
				return err
			}
			return exitErrorFor(d.Level)
		},
	}
	admin.Add(cmd, p)
	cmdutil.AddUserFlag(cmd, &as)
	return cmd
}

// formatDiagnosis formats the findings of `doctor` as a table.
func formatDiagnosis(d *doctor.Diagnosis) string {
	marks := map[api.Level]string{api.LevelOK: "ok", api.LevelWarning: "WARN", api.LevelCritical: "FAIL"}
	var rows [][]string
	for _, f := range d.Findings {
		rows = append(rows, []string{marks[f.Level], f.Subject, f.Text})
	}
	return cmdutil.FormatTable(rows)
}
