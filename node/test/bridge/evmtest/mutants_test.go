package evmtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// mutants are bugs to inject into the contract. Each replaces part of the source, and must be detected by the attack
// named in foundBy.
var mutants = []struct {
	name, old, new string
	foundBy        string
}{
	{"any token is accepted", "if (uint8(roles[version][token]) != TOKEN) revert BadToken();", "", "deposits"},
	{
		"the amount is not compared with the ether",
		"if (msg.value != (token == address(0) ? amount : 0)) revert BadAmount();", "", "deposits",
	},
	{"the processor need not sign", " || _signer(digest, signatures, 0) != processor", "", "signatures"},
	{"anybody approves", " || roles[version][a] != APPROVER", "", "signatures"},
	{
		"an approver counts twice", "if (a <= last || roles[version][a] != APPROVER)",
		"if (roles[version][a] != APPROVER)", "signatures",
	},
	{
		"the amount is not signed", "abi.encode(WITHDRAW, id, token, to, amount, gross)",
		"abi.encode(WITHDRAW, id, token, to, uint256(5), gross)", "signatures",
	},
	{
		"the gross amount is not signed", "abi.encode(WITHDRAW, id, token, to, amount, gross)",
		"abi.encode(WITHDRAW, id, token, to, amount, uint256(0))", "signatures",
	},
	{"a withdrawal is paid again", "if (isPaid[id]) revert AlreadyDone();", "", "replay"},
	{
		"signatures are valid for other chains", "block.chainid, address(this)", "uint256(1), address(this)",
		"signatures",
	},
	{"the receiver gets all gas", "ok := call(gasFor, to,", "ok := call(gas(), to,", "receivers"},
	{"payments may get too little gas", "4 + 60_000) revert TooLittleGas();", "4) {}", "gas"},
	{"calls may be nested", "if (busy) revert Busy();", "", "reentrancy"},
	{"a token's fee is credited", "amount = IERC20(token).balanceOf(address(this)) - held;", "held;", "tokens"},
	{
		"every payment of a token counts as made", "ok = IERC20(token).balanceOf(address(this)) < held;",
		"ok = held > 0;",
		"tokens",
	},
	{"one group replaces the keys", "return groups == 3 || groups > 4;", "return groups > 0;", "rotation"},
	{"one listener is a group", "listeners >= listenerQuorum", "listeners >= 1", "rotation"},
	{"a key may be in two groups", "roles[version][a] != 0) revert BadSets();", "false) revert BadSets();", "rotation"},
	{
		"a rotation is signed for no version", "abi.encode(CONFIGURE, version + 1,", "abi.encode(CONFIGURE, uint64(2),",
		"rotation",
	},
	{"there is no limit", "wait.until == 0 && !_fits(token, amount)", "false", "limits"},
	{"payments do not add up", "else a.used += amount;", "", "limits"},
	{"a refused payment uses up the limit", "if (ok) _use(token, amount);", "_use(token, amount);", "limits"},
	{
		"a held payment does not wait", "if (block.timestamp < wait.until) revert TooEarly();\n            ok", "ok",
		"limits",
	},
	{"a stop stops nothing", "else if (wait.round == stops)", "else", "limits"},
	{"a pause allows deposits", "if (block.timestamp < pausedUntil) revert Paused();", "", "pauses"},
	{"a pause allows payments", "if (pausedUntil > block.timestamp) revert Paused();", "", "pauses"},
	{"a group pauses again at once", "nextPause[g] = next;", "", "pauses"},
	{"votes count in later rounds", "stops++ : pauses++", "stops++ : pauses", "pauses"},
	{
		"new keys do not wait", "if (block.timestamp < wait.until) revert TooEarly();\n        return true;",
		"return true;", "delayed keys",
	},
	{"a pause takes no keys back", " || (wait.round != pauses && !unanimous)", "", "delayed keys"},
	{"two groups change keys in a pause", "block.timestamp < pausedUntil || unanimous", "unanimous", "awake thief"},
	{"three groups need a turn", "if (groups != ALL_GROUPS) _useTurn", "_useTurn", "awake thief"},
	{"two groups take back the keys of three", "pausedUntil || unanimous)", "pausedUntil)", "three groups"},
	{"a pause takes back the keys of three", "pauses && !unanimous", "pauses", "three groups"},
	{"three groups are needed for ever", "s.closed, 0, false)", "s.closed, 0, unanimous)", "three groups"},
	{"keys cannot be taken back", "hash == sets || ", "", "delayed keys"},
	{"a closed contract takes deposits", "if (closed) revert Closed();", "", "closed"},
	{"a number is held twice", "if (heldIn[id] != stops + 1) holds++;", "holds++;", "waiting"},
	{"a later signed call hides an earlier one", "if (heldUntil == 0 && keysAt == 0) ", "", "waiting"},
}

// TestMutants checks that the attacks detect every injected bug.
func TestMutants(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	needNPM(t)
	var edits [][2]string
	for _, m := range mutants {
		edits = append(edits, [2]string{m.old, m.new})
	}
	artifacts := compileVariants(t, edits...)
	for i, m := range mutants {
		t.Run(strings.ReplaceAll(m.name, " ", "_"), func(t *testing.T) {
			create, _ := parseArtifact(artifacts[i])
			l := newLab(t, Current, create)
			for _, attack := range attacks {
				if failures := record(t, l, attack.run); len(failures) > 0 {
					if attack.name != m.foundBy {
						t.Errorf("found by %s, not by %s: %s", attack.name, m.foundBy, failures)
					}
					return
				}
			}
			t.Error("no attack finds the fault")
		})
	}
}

// compileVariants compiles one Bridge.json for each edit of the source. An edit is a pair of the old text and its
// replacement.
func compileVariants(t *testing.T, edits ...[2]string) (artifacts [][]byte) {
	t.Helper()
	source, err := os.ReadFile("../../../modules/bridge/evm/contract/Bridge.sol")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	var files []string
	for i, edit := range edits {
		if n := strings.Count(string(source), edit[0]); n != 1 {
			t.Fatalf("the source has %q %d times", edit[0], n)
		}
		file := filepath.Join(dir, fmt.Sprintf("Bridge%d.sol", i))
		text := strings.Replace(string(source), edit[0], edit[1], 1)
		text = strings.Replace(text, "contract Bridge {", fmt.Sprintf("contract Bridge%d {", i), 1)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	build := exec.CommandContext(t.Context(), "node", append([]string{"build.cjs"}, files...)...)
	build.Dir = "../../../modules/bridge/evm/contract"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, file := range files {
		artifact, err := os.ReadFile(strings.TrimSuffix(file, ".sol") + ".json")
		if err != nil {
			t.Fatal(err)
		}
		artifacts = append(artifacts, artifact)
	}
	return artifacts
}

// record runs an attack and returns its failures.
func record(t *testing.T, l *lab, attack func(*lab)) []string {
	t.Helper()
	r := &recorder{TB: t}
	in := *l
	in.TB = r
	done := make(chan struct{})
	go func() {
		defer close(done)
		attack(&in)
	}()
	<-done
	return r.failures
}

// recorder is a testing.TB that records failures instead of failing the test.
type recorder struct {
	testing.TB
	failures []string
}

func (r *recorder) Error(args ...any) { r.failures = append(r.failures, fmt.Sprint(args...)) }
func (r *recorder) Errorf(f string, args ...any) {
	r.failures = append(r.failures, fmt.Sprintf(f, args...))
}
func (r *recorder) Fatal(args ...any)            { r.Error(args...); runtime.Goexit() }
func (r *recorder) Fatalf(f string, args ...any) { r.Errorf(f, args...); runtime.Goexit() }
func (r *recorder) Logf(string, ...any)          {}
