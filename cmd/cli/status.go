package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api/wire"
)

// printMembers prints a table of the members, sorted by id.
func printMembers(cmd *cobra.Command, members []wire.Member, leader string, term uint64) error {
	members = slices.Clone(members)
	slices.SortFunc(members, func(a, b wire.Member) int { return cmp.Compare(a.ID, b.ID) })
	var top block.Height
	for _, m := range members {
		top = max(top, m.Height)
	}
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, m := range members {
		mark := " "
		role := "follower"
		alive := "alive"
		switch {
		case m.ID == leader:
			mark, role = "*", "leader"
		case m.Held:
			role = "left"
		case !m.Voter:
			role = "learner"
		}
		if !m.Alive {
			alive = "dead"
		}
		//nolint:errcheck // into memory
		fmt.Fprintf(w, "%s %s\t%s\t%s\theight %d\tlag %d\tterm %d\n", mark, m.ID, role, alive, m.Height, top-m.Height,
			term)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return printf(cmd, "%s", text.String())
}

func newLeaderShowCmd(p *program) *cobra.Command {
	var admin adminFlags
	cmd := &cobra.Command{
		Use: "show --config FILE", Short: "Show the leader that this node knows", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var leader wire.Leader
			if err := admin.call(cmd.Context(), http.MethodGet, "/leader", nil, &leader); err != nil {
				return err
			}
			return admin.printLeader(cmd, leader)
		},
	}
	admin.add(cmd, p)
	return cmd
}

func (f *adminFlags) printLeader(cmd *cobra.Command, leader wire.Leader) error {
	switch {
	case f.asJSON:
		return printJSON(cmd, leader)
	case leader.Leader == "":
		return printf(cmd, "no known leader, term %d\n", leader.Term)
	default:
		return printf(cmd, "%s leads, term %d\n", leader.Leader, leader.Term)
	}
}

func newLeaderTransferCmd(p *program) *cobra.Command {
	var (
		admin adminFlags
		to    string
	)
	cmd := &cobra.Command{
		Use: "transfer --config FILE [--to ID]", Short: "Transfer leadership to another node", Args: cobra.NoArgs,
		Long: "transfer makes another node that has all blocks the leader, without waiting for an election\n" +
			"timeout. Without --to the leader chooses the node. The command fails if there is no such node.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var leader wire.Leader
			err := admin.call(cmd.Context(), http.MethodPost, "/leader/transfer", wire.TransferRequest{To: to}, &leader)
			if err != nil {
				return err
			}
			return admin.printLeader(cmd, leader)
		},
	}
	admin.add(cmd, p)
	cmd.Flags().StringVar(&to, "to", "", "id of the new leader")
	return cmd
}

// profileBytes bounds a profile.
const profileBytes = 1 << 30

func newDebugPprofCmd(p *program) *cobra.Command {
	var (
		file, out string
		seconds   int
	)
	cmd := &cobra.Command{
		Use: "pprof NAME --config FILE --out FILE", Short: "Write a profile of a running node",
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
	cobra.CheckErr(cmd.MarkFlagRequired("config"))
	cmd.Flags().StringVar(&out, "out", "", "file to write (required)")
	cobra.CheckErr(cmd.MarkFlagRequired("out"))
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
		if closed := f.Close(); err == nil {
			err = closed
		}
		return err
	})
}
