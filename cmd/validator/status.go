package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/cli/terminal"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/duration"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// verdict summarizes the signer's health. It is also the exit code of the status command.
type verdict int

const (
	verdictOK       verdict = 0
	verdictWarning  verdict = 1 // the validator is signing, but needs attention
	verdictCritical verdict = 2 // a chain is not being signed, as far as this machine can tell
)

// String returns the verdict as the status command prints it.
func (v verdict) String() string { return [...]string{"OK", "WARNING", "CRITICAL"}[v] }

// verdictError is an error that makes the process exit with the verdict as its exit code.
type verdictError struct {
	verdict verdict
	text    string
}

// Error returns the description of the most severe problem.
func (e *verdictError) Error() string { return e.text }

// problemReason is the machine-readable type of a problem. It appears in the JSON status and as a label of the
// baton_validator_problem metric.
type problemReason string

const (
	reasonForeign     problemReason = "foreign_signature"
	reasonUnwatched   problemReason = "unwatched"
	reasonUnreadable  problemReason = "unreadable_state"
	reasonNoLeader    problemReason = "no_leader"
	reasonNotImported problemReason = "not_imported"
	reasonSilent      problemReason = "silent"
	reasonTimeout     problemReason = "election_timeout"
	reasonMachineDown problemReason = "machine_down"
	reasonMembers     problemReason = "members"
	reasonKeyMismatch problemReason = "key_mismatch"
	reasonNodeDown    problemReason = "node_down"
	reasonCannotSign  problemReason = "cannot_sign"
)

var verdicts = map[problemReason]verdict{
	reasonUnreadable: verdictCritical, reasonNoLeader: verdictCritical, reasonNotImported: verdictCritical,
	reasonSilent: verdictCritical, reasonTimeout: verdictWarning, reasonMachineDown: verdictWarning,
	reasonMembers: verdictWarning, reasonKeyMismatch: verdictWarning, reasonNodeDown: verdictWarning,
	reasonForeign: verdictCritical, reasonUnwatched: verdictWarning, reasonCannotSign: verdictWarning,
}

type (
	statusResponse struct {
		Verdict verdict `json:"verdict"`
		// Problems is sorted by severity, most severe first.
		Problems []problem       `json:"problems"`
		ID       string          `json:"id"`
		Leader   string          `json:"leader"`
		Machines []machineStatus `json:"machines"`
		Chains   []chainStatus   `json:"chains"`
		// MayStop is how many more machines may stop, whichever they are, without interrupting the signing.
		MayStop int `json:"may_stop"`
		// Unlisted contains the IDs of chains that are in the cluster's sign state but not in this machine's config.
		Unlisted []string `json:"unlisted_chains,omitempty"`
	}
	problem struct {
		Reason problemReason `json:"reason"`
		Text   string        `json:"text"`
	}
	machineStatus struct {
		ID        string  `json:"id"`
		Voter     bool    `json:"voter"`
		Alive     bool    `json:"alive"`
		RoundTrip float64 `json:"round_trip_seconds,omitempty"`
		// CanSign is true if the machine is a live voter that could sign for all open chains with only its own nodes.
		CanSign bool `json:"can_sign"`
	}
	chainStatus struct {
		ID        string       `json:"chain"`
		Nodes     []nodeStatus `json:"nodes"`
		Connected bool         `json:"connected"` // at least one node is connected
		Open      bool         `json:"open"`
		// KeyMismatch is true if this machine's validator key differs from the key that the chain was imported with, in
		// which case this machine cannot sign.
		KeyMismatch bool `json:"key_mismatch"`
		// Last is the latest signed or imported height/round/step. The cluster signs new messages only above it.
		Last string `json:"last"`
		// Height and Round identify the last signature by any machine in the cluster. They are 0 if there is none.
		Height int64 `json:"height"`
		Round  int32 `json:"round"`
		// Silence is the number of seconds since any machine last signed a vote. If none has, it is measured from the
		// import or from the start of this signer.
		Silence float64 `json:"seconds_since_signature"`
		// Watched is the height of the latest block that this machine has checked for votes by another signer.
		Watched int64 `json:"watched_height"`
	}
	nodeStatus struct {
		Address string `json:"address"`
		// Listen is the value that the node needs in its priv_validator_laddr setting.
		Listen    string `json:"priv_validator_laddr"`
		Connected bool   `json:"connected"`
	}
)

func (s *statusResponse) addProblem(r problemReason, format string, args ...any) {
	s.Problems = append(s.Problems, problem{r, fmt.Sprintf(format, args...)})
	s.Verdict = max(s.Verdict, verdicts[r])
}

// status returns this machine's local view of the cluster. It does not contact the other machines.
func (c *controlServer) status() statusResponse {
	election := c.cluster.node.Status()
	s := statusResponse{ID: string(c.cluster.node.ID()), Leader: string(election.Leader), Problems: []problem{}}
	state, unreadable := signstate.Parse(election.Cfg.Register)
	if unreadable != nil {
		s.addProblem(reasonUnreadable, "this machine cannot sign: %v. Install the same version as on the other "+
			"machines (do not run import or empty any data directory)", unreadable)
	}
	if s.Leader == "" {
		s.addProblem(reasonNoLeader, "this machine cannot sign because there is no leader: %s",
			noLeaderReason(c.cluster.node))
	}
	open := slices.ContainsFunc(state.Chains, func(chain signstate.Chain) bool { return chain.IsOpen() })
	c.checkMachines(&s, election.Cfg, open)
	s.MayStop = machinesThatMayStop(s.Machines)
	for _, v := range c.validators {
		// A machine that has not joined the cluster yet has no copy of the sign state.
		s.checkChain(v, state, unreadable == nil && election.Cfg.Version.Ver > 0)
	}
	for _, chain := range state.Chains {
		if !slices.ContainsFunc(c.validators, func(v *validator) bool { return v.ID == chain.ID }) {
			s.Unlisted = append(s.Unlisted, chain.ID)
		}
	}
	slices.SortStableFunc(s.Problems, func(a, b problem) int {
		return cmp.Compare(verdicts[b.Reason], verdicts[a.Reason])
	})
	return s
}

// checkMachines adds the machines and their problems to the status. open is true if the cluster signs for any chain.
func (c *controlServer) checkMachines(s *statusResponse, members core.Configuration, open bool) {
	listed := c.cfg.raftify.Peers
	var longest time.Duration
	for _, m := range c.cluster.node.Members() {
		roundTrip := c.peerRTTs.get(m.ID)
		longest = max(longest, roundTrip)
		fit := m.Heard && m.Fitness == core.Fit
		if m.Self {
			fit = canSign(members.Register, c.validators) // the fitness is updated only periodically
		}
		s.Machines = append(s.Machines, machineStatus{
			ID: string(m.ID), Voter: m.Voter, Alive: m.Alive, RoundTrip: roundTrip.Seconds(),
			CanSign: open && s.Leader != "" && m.Voter && m.Alive && fit,
		})
		switch {
		case !m.Self && !slices.ContainsFunc(listed, func(p core.Peer) bool { return p.ID == m.ID }):
			s.addProblem(reasonMembers, "machine %s is a cluster member but is not in this signer's config: restart "+
				"the signer with the current config, or run `baton-validator member remove %s` on the leader", m.ID,
				shellquote.Word(string(m.ID)))
		case !m.Alive:
			s.addProblem(reasonMachineDown, "machine %s is not responding", m.ID)
		case !m.Voter && s.Leader != "":
			s.addProblem(reasonMembers, "machine %s is not a voter yet", m.ID)
		case open && !fit && !m.Self: // [statusResponse.checkChain] gives the cause for this machine
			s.addProblem(reasonCannotSign, "machine %s cannot sign: run `baton-validator status` there", m.ID)
		}
	}
	for _, p := range listed {
		if _, member := members.Member(p.ID); !member && members.Version.Ver > 0 {
			s.addProblem(reasonMembers, "machine %s is in this signer's config but is not a cluster member: start "+
				"that machine, or finish running `member add` or `member remove` on all machines and "+
				"restart their signers",
				p.ID)
		}
	}
	if timeout := c.cfg.Election.Timeout.Std(); isTimeoutTooShort(timeout, longest) {
		s.addProblem(reasonTimeout, "the round-trip time between the machines is %v: set election.timeout to "+
			"%v on all machines (currently %v)", longest.Round(time.Millisecond), timeoutForRTT(longest), timeout)
	}
}

// machinesThatMayStop returns how many machines may stop while leaving a majority of the voters, and at least one
// machine that can sign.
func machinesThatMayStop(machines []machineStatus) int {
	voters := countMachines(machines, func(m machineStatus) bool { return m.Voter })
	alive := countMachines(machines, func(m machineStatus) bool { return m.Voter && m.Alive })
	signing := countMachines(machines, func(m machineStatus) bool { return m.CanSign })
	return max(0, min(alive-core.Majority(voters), signing-1))
}

func countMachines(machines []machineStatus, match func(machineStatus) bool) (n int) {
	for _, m := range machines {
		if match(m) {
			n++
		}
	}
	return n
}

// checkChain adds a chain and its problems to the status. known is false if this machine has no readable copy of the
// sign state.
func (s *statusResponse) checkChain(v *validator, state signstate.State, known bool) {
	chain, _ := state.Find(v.ID)
	// Measure the time since the last signature in two ways and take the longer. The local measurement is immune to a
	// wrong clock on a node, while the last vote's timestamp survives a restart of this signer.
	silence := time.Since(*v.advanced.Load())
	if i := slices.IndexFunc(chain.Entries, func(e signstate.Entry) bool { return e.Time > 0 }); i >= 0 {
		silence = max(silence, time.Since(time.Unix(0, chain.Entries[i].Time)))
	}
	out := chainStatus{
		ID: v.ID, Open: chain.IsOpen(), KeyMismatch: chain.IsOpen() && chain.Key != keyID(v.key),
		Last: chain.LatestHRS().String(), Height: chain.LastSigned().Height, Round: chain.LastSigned().Round,
		Silence: silence.Seconds(),
	}
	out.Watched = s.checkWatcher(v, chain)
	cause := "no node is connected to this signer"
	for _, l := range v.connections {
		down, refusal := l.lastErrors()
		listen, _ := l.addr.listenAddress(l.identity) // loadConfig has already validated the key
		out.Nodes = append(out.Nodes, nodeStatus{Address: l.addr.String(), Listen: listen, Connected: down == nil})
		switch {
		case down != nil:
			s.addProblem(reasonNodeDown, "chain %s: no connection to the node at %v: %v. Check that the node is "+
				"running with priv_validator_laddr = %q", v.ID, l.addr, down, listen)
		case errors.Is(refusal, signstate.ErrRegression):
			cause = "the last request failed: " + refusal.Error() + ". " + signstate.AheadAdvice
		case refusal != nil:
			cause = "the last request failed: " + refusal.Error()
		case !out.Connected:
			cause = "the node is not requesting signatures: it is catching up or has no peers, the validator is " +
				"jailed or not in the active set, or the chain is stalled"
		}
		out.Connected = out.Connected || down == nil
	}
	s.Chains = append(s.Chains, out)
	switch {
	case !known, chain.Alarmed():
	case !chain.IsOpen() && len(chain.Entries) > 0:
		s.addProblem(reasonNotImported, "chain %s: exported at %v, so the cluster is not signing for this chain",
			v.ID, chain.LatestHRS())
	case !chain.IsOpen():
		s.addProblem(reasonNotImported, "chain %s: not imported, so the cluster is not signing for this chain", v.ID)
	case chain.IsFreshImport():
		s.addProblem(reasonSilent, "chain %s: nothing has been signed since the import at %v; %s",
			v.ID, chain.LatestHRS(), cause)
	case silence > v.maxSilence:
		s.addProblem(reasonSilent, "chain %s: nothing has been signed for %v; %s",
			v.ID, silence.Round(time.Second), cause)
	default:
		s.checkCommits(v, out.Height)
	}
	if out.KeyMismatch {
		s.addProblem(reasonKeyMismatch,
			"chain %s: this machine cannot sign because its validator key differs from the cluster's", v.ID)
	}
	if out.Open && out.Connected && v.isBehind(chain) {
		s.addProblem(reasonCannotSign, "chain %s: this machine cannot sign because its nodes have not reached "+
			"height/round/step %v. Check that they have peers and are up to date", v.ID, chain.LatestHRS())
	}
}

// checkCommits reports a problem if the cluster has signed up to the given height, but its votes do not reach the
// chain. One endpoint is enough, because a compromised node can show votes that it never published. Membership in the
// validator set is not checked: only a compromised node would keep requesting votes for a validator outside the set.
func (s *statusResponse) checkCommits(v *validator, signed int64) {
	for _, w := range v.watchers {
		state := w.status()
		if state.missed < maxMissed || time.Since(state.blockTime) > v.maxSilence {
			continue // old blocks come from a node that is stuck or catching up
		}
		advice := "Check that the validator is in the active set, and that its nodes have peers and are up to date"
		if signed > state.height+1 {
			advice = signstate.AheadAdvice
		}
		s.addProblem(reasonSilent, "chain %s: the last %d commits at rpc %v, up to block %d, lack the validator's "+
			"vote, although the cluster has signed height %d. %s",
			v.ID, state.missed, w.rpc, state.height, signed, advice)
		return
	}
}

// checkWatcher reports a problem if another signer has used the chain's key, or if this machine could fail to detect
// that. It returns the latest height checked through the first RPC endpoint. The other endpoints are untrusted: each
// can raise a warning, but none can suppress one.
func (s *statusResponse) checkWatcher(v *validator, chain signstate.Chain) (height int64) {
	if len(v.watchers) > 0 {
		height = v.watchers[0].status().height
	}
	if chain.Alarmed() {
		s.addProblem(reasonForeign, "chain %s: another signer has used the key at %v, so the cluster has stopped "+
			"signing. Stop and disable that signer, and delete its key. Then run `baton-validator import --from-chain "+
			"--chain-id %s`, adding --rpc with the URL of a node that someone else runs", v.ID, chain.Foreign,
			shellquote.Word(v.ID))
	}
	if !chain.IsOpen() {
		return height
	}
	const unwatched = "chain %s: this machine may fail to detect another signer: "
	if len(v.watchers) == 0 {
		s.addProblem(reasonUnwatched, unwatched+"no rpc endpoint is configured", v.ID)
	}
	if since := time.Unix(0, chain.Since); time.Until(since) > v.maxSilence {
		s.addProblem(reasonUnwatched, unwatched+"the import time %s is in the future",
			v.ID, since.UTC().Format(time.RFC3339))
	}
	signed := chain.LastSigned().Height
	for i, w := range v.watchers {
		switch state := w.status(); {
		case state.err != nil && (i == 0 || state.failures >= maxFailures):
			s.addProblem(reasonUnwatched, unwatched+"rpc %v is failing: %.300v", v.ID, w.rpc, state.err)
		case signed-state.height <= maxLag, state.height == 0 && state.err != nil:
		case i == 0:
			s.addProblem(reasonUnwatched, "chain %s: the cluster has signed height %d, but rpc %v is at block %d. If "+
				"that node is behind, this machine may fail to detect another signer. %s",
				v.ID, signed, w.rpc, state.height,
				signstate.AheadAdvice)
		default:
			s.addProblem(reasonUnwatched, unwatched+"rpc %v is at block %d, but the cluster has signed height %d", v.ID,
				w.rpc, state.height, signed)
		}
	}
	return height
}

func statusCommand() *cobra.Command {
	var asJSON bool
	var limit time.Duration
	cmd := &cobra.Command{
		Use: "status", Short: "Show whether the validator is signing and, if not, why", Args: cobra.NoArgs,
		Long: "Status lists any problems, most severe first. It then shows how many machines can sign and how\n" +
			"many may stop, followed by the machines and chains.\n\n" +
			"The exit code is 0 if the validator is healthy, 1 if it is signing but needs attention, and 2 if\n" +
			"a chain is not being signed or this machine's signer is not running.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := loadConfig(configPath(cmd))
			if err != nil {
				return &verdictError{verdictCritical, err.Error()}
			}
			s, err := awaitStatus(cmd.Context(), cfg, limit)
			if err != nil {
				return &verdictError{verdictCritical, err.Error()}
			}
			if asJSON {
				err = json.NewEncoder(cmd.OutOrStdout()).Encode(s)
			} else {
				err = s.print(cmd.OutOrStdout())
			}
			if s.Verdict != verdictOK {
				return &verdictError{s.Verdict, s.Problems[0].Text}
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the status as JSON")
	cmd.Flags().Var(duration.Flag(&limit, 0), "wait", "wait up to this long for all problems to clear")
	return cmd
}

// awaitStatus polls the signer until it reports no problems or limit has passed, and returns the last status.
func awaitStatus(ctx context.Context, cfg *config, limit time.Duration) (statusResponse, error) {
	for start := time.Now(); ; {
		var s statusResponse
		err := callControl(ctx, cfg, "status", nil, &s)
		if err == nil && s.Verdict == verdictOK || time.Since(start) >= limit {
			return s, err
		}
		if !wait.Sleep(ctx, rpcPollInterval) {
			return s, ctx.Err()
		}
	}
}

// print writes the status in human-readable form.
func (s *statusResponse) print(to io.Writer) error {
	var b strings.Builder
	if s.Verdict == verdictOK {
		b.WriteString("OK: the validator is signing\n")
	}
	for _, p := range s.Problems {
		fmt.Fprintf(&b, "%v: %s\n", verdicts[p.Reason], p.Text)
	}
	mayStop := "none"
	if s.MayStop > 0 {
		mayStop = strconv.Itoa(s.MayStop)
	}
	fmt.Fprintf(&b, "%d of %d machines can sign, %s may stop\n",
		countMachines(s.Machines, func(m machineStatus) bool { return m.CanSign }), len(s.Machines), mayStop)
	for _, m := range s.Machines {
		notes := ""
		if m.ID == s.Leader {
			notes += ", leader"
		}
		if m.ID == s.ID {
			notes += ", this machine"
		}
		if m.RoundTrip > 0 {
			notes += fmt.Sprintf(", round trip %.1f ms", 1000*m.RoundTrip)
		}
		fmt.Fprintf(&b, "machine %s%s\n", m.ID, notes)
	}
	for _, c := range s.Chains {
		connected := 0
		for _, n := range c.Nodes {
			if n.Connected {
				connected++
			}
		}
		last := ""
		if c.Height > 0 {
			last = fmt.Sprintf("last signed height %d, round %d, ", c.Height, c.Round)
		}
		fmt.Fprintf(&b, "chain %s: %s%d of %d nodes connected\n", c.ID, last, connected, len(c.Nodes))
	}
	for _, id := range s.Unlisted {
		fmt.Fprintf(&b, "chain %s: in the cluster's state, but not in the config\n", id)
	}
	_, err := io.WriteString(to, terminal.Sanitize(b.String()))
	return err
}
