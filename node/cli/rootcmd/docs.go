package rootcmd

import (
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/baton-ha/baton/node/cli/cmdutil"
)

func newDocsManCmd(p *cmdutil.Program) *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use: "man --out DIR", Short: "Generate the manual pages", Args: cobra.NoArgs,
		Long: "man writes one page for each command. SOURCE_DATE_EPOCH sets their date.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			head := &doc.GenManHeader{
				Section: "1", Source: p.Name + " " + version,
				Manual: p.Name,
			}
			if text := os.Getenv("SOURCE_DATE_EPOCH"); text != "" {
				seconds, err := strconv.ParseInt(text, 10, 64)
				if err != nil {
					return fmt.Errorf("SOURCE_DATE_EPOCH is %q: want a Unix time in seconds", text)
				}
				date := time.Unix(seconds, 0).UTC()
				head.Date = &date
			}
			root := cmd.Root()
			root.DisableAutoGenTag = true
			return doc.GenManTree(root, head, out)
		},
	}
	cmdutil.AddRequiredFlag(cmd, &out, "out", "directory to write (required)")
	return cmd
}
