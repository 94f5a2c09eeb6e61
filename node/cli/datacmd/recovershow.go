package datacmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/raftify/core"
)

func newRecoverShowCmd(p *cmdutil.Program) *cobra.Command {
	var (
		file   string
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "show", Short: "List the surviving copies of the chain, and recommend the best", Args: cobra.NoArgs,
		Long: "show prints the final height, durable height and term of a node or replica, and whether its data\n" +
			"directory can be trusted. It works whether or not the node is running, and changes nothing.\n\n" +
			"On a processor, show also queries every address that the node knows, and lists the replicas that\n" +
			"follow the running nodes, and the last saved block of each prefix in backup.to. If no node has a\n" +
			"leader, it prints the command that recovers from the best copy. If nodes of a second cluster of\n" +
			"this chain respond, it lists the transactions that exist in only one of the clusters.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			files, cfg, err := OpenRecovery(p, file)
			if err != nil {
				return err
			}
			o, err := recovery.Show(cmd.Context(), cfg)
			if errors.Is(err, blockstore.ErrInUse) {
				var s api.Status
				s, err = admin.Status(cmd.Context(), cfg.DataDir)
				o = replicaOverview(&s)
			}
			if err != nil {
				return err
			}
			if !files.Config.IsReplica() {
				o.SelectBestCopy(listBackups(cmd.Context(), p, files.Config, cfg))
			}
			err = output.Result(cmd, asJSON, o, "%s%s", formatOverview(o), formatBestCopy(p, o, cfg.ChainID))
			if o.Backups.Error != "" {
				p.Warn(cmd, []string{"the backup store could not be checked, and may contain more blocks than the " +
					"disks: " + cmdutil.OneLine(errors.New(o.Backups.Error))})
			}
			p.Warn(cmd, incompleteBranchWarnings(o.Forks))
			return err
		},
	}
	cmdutil.AddConfigFlag(cmd, &file)
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

// replicaOverview builds the `recover show` overview from a running replica's status. A replica stores only final
// blocks, so its tip is final.
func replicaOverview(s *api.Status) *recovery.Overview {
	final := recovery.Ref{Height: s.Height, Hash: s.TipHash}
	return recovery.NewOverview(&recovery.NodeStatus{
		Node: recovery.Node{ID: s.ID}, Term: core.Term(s.Term), Genesis: s.Genesis, Base: s.Base, Final: final,
		Position: recovery.Position{Tip: final},
	}, true)
}

func formatOverview(o *recovery.Overview) string {
	var b strings.Builder
	process := "stopped"
	if o.Running {
		process = "running"
	}
	trusted := "yes, as far as this machine can tell"
	if !o.Trusted {
		trusted = "no: " + cmdutil.OneLine(errors.New(strings.Join(o.Problems, "\n")))
	}
	fmt.Fprintf(&b, "node            %s, %s\ncluster         %s\nfinal height    %d\ndurable height  %d\n"+
		"term            %d\ntrusted         %s\n",
		o.ID, process, formatCluster(o.NodeStatus), o.FinalHeight, o.DurableHeight, o.Term, trusted)
	if o.Waiting != "" {
		fmt.Fprintf(&b, "halted          %s\n", o.Waiting)
	}
	if o.Formation != nil {
		formed := time.Unix(int64(recovery.FoundedTerm(o.Formation.Cluster)), 0)
		fmt.Fprintf(&b, "\nThe last recovery was at %s.\n%s", formed.UTC().Format(time.RFC3339), o.Formation)
	}
	if len(o.Others)+len(o.Replicas)+len(o.Backups.States) > 0 {
		b.WriteString("\n")
	}
	for _, r := range o.Others {
		switch s := r.Status; {
		case s != nil:
			fmt.Fprintf(&b, "%s  %s: final %d, durable %d, term %d, cluster %s\n", r.Addr, s.ID, s.Final.Height,
				s.Position.Tip.Height, s.Term, formatCluster(s))
		case r.Listening:
			fmt.Fprintf(&b, "%s  accepts connections, but does not respond: %s\n", r.Addr, r.Error)
		default:
			fmt.Fprintf(&b, "%s  no response\n", r.Addr)
		}
	}
	for _, r := range o.Replicas {
		height := "unknown"
		if r.Chain != nil {
			height = fmt.Sprint(r.Chain.Height)
		}
		fmt.Fprintf(&b, "%s  %s: replica, final %s\n", r.Addr, r.ID, height)
	}
	for _, s := range o.Backups.States {
		fmt.Fprintf(&b, "%s  backup: blocks up to %d", s.Location, s.LastBlock)
		if s.UndoneFrom != 0 {
			fmt.Fprintf(&b, ", undone from %d on", s.UndoneFrom)
		}
		if s.Height != 0 {
			fmt.Fprintf(&b, ", state saved %s", s.Time.UTC().Format(time.RFC3339))
		}
		b.WriteString("\n")
	}
	for _, f := range o.Forks {
		fmt.Fprintf(&b, "\nBoth clusters have the blocks up to %d.\n", f.Common)
		writeBranch(&b, "This cluster", f.Common, &f.Local)
		writeBranch(&b, "The other cluster", f.Common, &f.Other)
	}
	return b.String()
}

// formatBestCopy tells the operator which copy of the chain is best, and which command recovers from it.
func formatBestCopy(p *cmdutil.Program, o *recovery.Overview, chainID string) string {
	best := o.Best
	if best == nil {
		return ""
	}
	intro := "\nThe best copy"
	if best.Unconfirmed {
		intro = fmt.Sprintf("\nNo other member with a copy of the chain has responded. The cluster may still be "+
			"running on machines that\nthis node does not know, and a recovery would then fork the chain. First run "+
			"`%s recover show` on every\nsurviving machine.\n\nThe best copy visible from here", p.Program)
	}
	if best.State != nil {
		text := intro + fmt.Sprintf(" is the backup of block %d. If no better disk can be brought back, stop "+
			"all old nodes,\nand follow operating/restore.md with:\n  %s restore %s --key FILE --hosts HOSTS "+
			"--out DIR\n", best.State.RestorableHeight(), p.Program, best.State.RestoreFlags())
		if best.AddDisk {
			text += fmt.Sprintf("%s has later blocks that are not known to be final. To keep them, pass its data "+
				"directory to\n`recover start --restored` with --from.\n", best.Node)
		}
		return text
	}
	flags, condition := "", "If the cluster cannot elect a leader"
	if len(o.Silent) > 0 {
		flags = " --lost " + shellquote.Word(strings.Join(o.Silent, ","))
		condition = "If the nodes that do not respond are permanently lost"
	}
	intro += " is the disk of " + best.Node + ". "
	if r := best.Replica; r != nil {
		flags += " --from blocks"
		intro = fmt.Sprintf("\nThe replica %s at %s may have blocks that the disks lack. Run there:\n  %s block "+
			"export %s\nCopy the file to %s.", r.ID, r.Addr, p.Program, r.ExportFlags, best.Node) + intro
		if r.Chain == nil {
			intro += "Stop the replica after the export, because it does not report its height. "
		}
		if r.ReplacesDisk {
			intro += "The file replaces its chain, so move its data directory aside once it has stopped, and keep " +
				"the directory. "
		}
	}
	return intro + fmt.Sprintf("%s, stop %s and run there:\n  %s recover start --chain-id %s%s\n", condition,
		best.Node, p.Program, chainID, flags)
}

func formatCluster(s *recovery.NodeStatus) string {
	id := core.ClusterID(s.Cluster).String()
	switch {
	case s.Intent != nil:
		return "none, left by `recover start`"
	case s.Cluster.IsZero():
		return "none"
	case s.Waiting != "":
		return id + ", halted"
	case s.Leader != "":
		return id + ", led by " + s.Leader
	}
	return id + " with the voters " + strings.Join(s.Voters, ",")
}

// maxShownTransactions is the maximum number of transactions printed for each branch of a fork. --json lists the rest.
const maxShownTransactions = 20

func writeBranch(b *strings.Builder, name string, common block.Height, br *recovery.Branch) {
	fmt.Fprintf(b, "%s (%v, as on %s) ", name, core.ClusterID(br.Cluster), br.Node)
	if br.Tip <= common {
		b.WriteString("has no further blocks.\n")
		return
	}
	fmt.Fprintf(b, "alone has blocks %d to %d:\n", common+1, br.Tip)
	shown := br.Transactions[:min(len(br.Transactions), maxShownTransactions)]
	for _, tx := range shown {
		fmt.Fprintf(b, "  block %d  %s  %.400s\n", tx.Height, tx.Hash, strings.Join(strings.Fields(tx.Payload), " "))
	}
	if more := len(br.Transactions) - len(shown); more > 0 {
		fmt.Fprintf(b, "  and %d more up to block %d; --json lists them\n", more, br.Listed)
	}
}

// incompleteBranchWarnings returns a warning for each branch whose list of transactions ends before its last block.
func incompleteBranchWarnings(forks []recovery.Fork) (warnings []string) {
	for _, f := range forks {
		for _, br := range []recovery.Branch{f.Local, f.Other} {
			if br.Listed < br.Tip {
				warnings = append(warnings, fmt.Sprintf("the transactions in blocks %d to %d of %s are not listed, "+
					"even with --json: save them with `block export` on that node", br.Listed+1, br.Tip, br.Node))
			}
		}
	}
	return warnings
}
