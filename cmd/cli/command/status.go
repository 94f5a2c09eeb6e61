package command

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
)

func newLeaderShowCmd(p *Program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "show", Short: "Show the leader that this node knows", Args: cobra.NoArgs,
		Example: "  baton leader show",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return admin.askLeader(cmd, http.MethodGet, "/leader", nil)
		},
	}
	admin.add(cmd, p)
	return cmd
}

// askLeader sends a request whose answer is the leader, and prints that.
func (f *adminFlags) askLeader(cmd *cobra.Command, method, path string, in any) error {
	var leader api.Leader
	if err := f.call(cmd.Context(), method, path, in, &leader); err != nil {
		return err
	}
	if leader.Leader == "" {
		return output.Result(cmd, f.asJSON, leader, "no known leader, term %d\n", leader.Term)
	}
	return output.Result(cmd, f.asJSON, leader, "%s leads, term %d\n", leader.Leader, leader.Term)
}

func newLeaderTransferCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		to    string
	)
	cmd := &cobra.Command{
		Use: "transfer [--to ID]", Short: "Transfer leadership to another node", Args: cobra.NoArgs,
		Long: "transfer makes another node that has all blocks the leader, without waiting for an election\n" +
			"timeout. Without --to the leader chooses the node. The command fails if there is no such node.",
		Example: "  baton leader transfer --to node2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return admin.askLeader(cmd, http.MethodPost, "/leader/transfer", api.TransferRequest{To: to})
		},
	}
	admin.add(cmd, p)
	cmd.Flags().StringVar(&to, "to", "", "id of the new leader")
	return cmd
}

// profileBytes bounds a profile.
const profileBytes = 1 << 30

func newDebugPprofCmd(p *Program) *cobra.Command {
	var (
		file, out string
		seconds   int
	)
	cmd := &cobra.Command{
		Use: "pprof NAME --out FILE", Short: "Write a profile of a running node",
		Args: cobra.ExactArgs(1),
		Long: "pprof writes a profile for `go tool pprof`: profile is the CPU time over --seconds; heap,\n" +
			"allocs, goroutine, mutex, block and threadcreate are current values. trace is for `go tool\n" +
			"trace`. Only the admin socket serves profiles.",
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := p.Load(file)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), time.Duration(seconds)*time.Second+30*time.Second)
			defer cancel()
			return writeProfile(ctx, cfg, args[0], seconds, out)
		},
	}
	addConfig(cmd, &file)
	flagset.RequireString(cmd, &out, "out", "file to write (required)")
	cmd.Flags().IntVar(&seconds, "seconds", 10, "duration of profile and trace, 1 to 300")
	return cmd
}

func writeProfile(ctx context.Context, cfg *config.Config, name string, seconds int, out string) error {
	path := "/debug/pprof/" + url.PathEscape(name) + "?seconds=" + strconv.Itoa(seconds)
	return askAdmin(ctx, cfg.ID, cfg.Paths().DataDir, http.MethodGet, path, http.NoBody, func(answer io.Reader) error {
		f, err := os.OpenFile(out, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(f, io.LimitReader(answer, profileBytes))
		return cmp.Or(err, f.Close())
	})
}
