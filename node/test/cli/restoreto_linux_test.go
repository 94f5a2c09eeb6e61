package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// backUpBlocks runs a backup whose state export never finishes.
func (s *site) backUpBlocks() { s.must(s.openStore().Delete(s.t.Context(), s.backUp(0).State)) }

// The machines are lost after a key rotation, but before a state with the new key is saved.
func TestRestoreReplaysTheSavedBlocks(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.start()
	old.pay()
	saved := old.backUp(0)
	old.pay()
	awaitOutput(t, old.on(0, "key rotate-processor"), "exit 0")
	old.pay()
	old.backUpBlocks()
	old.stop()
	clitest.MustContain(t, old.mustSucceed(old.verify()...), "replayed 3 blocks", "the state of block 4, and the blocks from 1 on")

	next, restore := old.successor(1)
	clitest.MustContain(t, clitest.MustRemark(t, next.program, restore, "the new cluster waits"),
		"has the state of block 4", "from height 5 on")
	next.recoverAll()
	request := old.dir + "/request.json"
	awaitOutput(t, next.on(0, "key rotate-processor --request "+request), "exit 0")
	next.mustSucceed("key", "grant", "--key", old.dir+"/roots/root1.json", request)
	awaitOutput(t, next.on(0, "key rotate-processor --grant "+request), "exit 0")
	next.pay()
	next.wantPaid(4)
	clitest.MustContain(t, next.importBlocks(saved.Prefix), "all blocks and receipts")
}

func TestRollbackIsNeverSilentlyReverted(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.start()
	old.pay()
	old.backUp(0)
	for range 3 {
		old.pay()
	}
	tokens := old.file(0, "tokens")
	token, _, _ := settings.NewToken("latest", settings.ScopeRead)
	old.must(os.WriteFile(tokens, []byte(token.String()), 0o600))
	old.set(0, "api.auth", tokens)
	saved := old.backUp(0)
	old.stop()

	next, restore := old.successor(1)
	clitest.MustContain(t, next.fails(append(restore, "--to", "")...), "want a height")
	clitest.MustContain(t, clitest.MustRemark(t, next.program, append(restore, "--to", "2"), "account keys"),
		"undoes the saved blocks 3 to 4")
	if restored, err := os.ReadFile(next.file(0, "tokens")); err != nil || !strings.Contains(string(restored), "latest") {
		t.Errorf("the tokens are not those of the latest backup: %q, %v", restored, err)
	}
	next.set(0, "api.auth", "")
	clitest.MustContain(t, next.fails(append(next.recoverCommand(0), "--from", old.file(0, "data"))...), "--force undone")
	next.recoverAll()
	next.pay()
	clitest.MustContain(t, next.importBlocks(saved.Prefix), "imported 1 block", "all blocks and receipts")
	next.wantPaid(3)
	next.stop()

	// The new cluster is lost before its first backup.
	_, again := old.successor(1)
	clitest.MustContain(t, old.fails(again...), "has undone", "--to 2")
	clitest.MustContain(t, old.mustSucceed(old.on(0, "recover show")...), "undone from 3 on", saved.Prefix+" --to 2")
	clitest.MustContain(t, old.fails(old.on(0, "recover start --chain-id mine")...), "has undone", "--force stale")
	// Bringing back blocks 3 and 4 loses the blocks that the new cluster had at those heights.
	clitest.MustContain(t, old.mustSucceed(append(again, "--force", "undone")...), "the state of block 4",
		"from height 3 on")

	// An ordinary recovery is recorded too, before its first backup.
	old.mustSucceed(old.on(0, "recover start --chain-id mine --force stale")...)
	clitest.MustContain(t, strings.Join(old.files(""), " "), "-rollback-0-2-", "-recovery-0-4-")
}

// offeredCommand returns the arguments of the command that a refusal offers for a block, as a shell parses them.
func offeredCommand(t *testing.T, refusal, height string) []string {
	t.Helper()
	m := regexp.MustCompile(`(?m)^For .*?block ` + height + ` \(.*\n(.*\n)`).FindStringSubmatch(refusal)
	if m == nil {
		t.Fatalf("block %s is not offered: %s", height, refusal)
	}
	return strings.Split(strings.Trim(paste(t, m[1]), "<>"), "><")[1:]
}

// printedTime returns the time that `backup verify` prints for a block.
func (s *site) printedTime(height string) string {
	_, rest, _ := strings.Cut(s.mustSucceed(append(s.verify(), "--to", height)...), " was built ")
	printed, _, _ := strings.Cut(rest, ",")
	return printed
}

// The first rollback goes back too far, so the operator repeats it with a later time and the latest prefix.
func TestSecondRollback(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	first := newSite(t, 1)
	first.start()
	first.pay()
	first.pay()
	first.backUp(0)
	for range 4 {
		first.pay()
	}
	first.backUp(0)
	first.stop()
	early, right := first.printedTime("2"), first.printedTime("5")
	clitest.MustContain(t, first.fails(append(first.verify(), "--to", "2001-01-01T00:00:00Z")...),
		"covers block 2 ("+early+") to block 6 (")

	second, restore := first.successor(1)
	clitest.MustContain(t, second.mustSucceed(append(restore, "--to", early)...), "Lost: all blocks from height 3 on")
	second.recoverAll()
	second.pay()
	second.wantPaid(3)
	latest := first.store + "/" + second.backUp(0).Prefix
	second.stop()

	third, restore := second.successor(1)
	out := filepath.Join(t.TempDir(), "needs quoting")
	refusal := third.fails(append(restore, "--from", latest, "--to", right, "--out", out)...)
	clitest.MustContain(t, refusal, "ambiguous", "block 2 ("+early+")", "differs from block 3 on")
	clitest.MustContain(t, third.mustSucceed(offeredCommand(t, refusal, "3 on")...), "blocks 6 to 6", "blocks 3 to 4",
		"Lost: later clusters' blocks from height 3 on, all blocks above 5,")
	third.must(os.Rename(out, third.dir))
	third.recoverAll()
	third.pay()
	third.wantPaid(6)
	clitest.MustContain(t, third.mustSucceed(third.on(0, "recover show")...), "lost: blocks from height 3 on")

	undone, err := os.ReadFile(filepath.Join(third.dir, "undone.jsonl"))
	third.must(err)
	clitest.MustContain(t, string(undone), `"last_height":6`, `"last_height":4`, `"status":"check"`)
	if payments := strings.Count(string(undone), receiver); payments != 2 {
		t.Errorf("want one undone payment of each cluster, got:\n%s", undone)
	}
}

func TestRollbackOfAnUpgrade(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	versions := []string{"faulty", chain.LedgerVersion}
	flags := []string{"--versions", strings.Join(versions, ",")}
	old := newSite(t, 1)
	old.start(flags...)
	old.pay()
	old.backUp(0)
	old.pay()
	old.mustSucceed(old.on(0, "upgrade propose --wait 2m --to faulty")...)
	old.pay()
	old.backUp(0)
	old.stop()

	const beforeProposal, lastOfOldVersion = "2", "4"
	for height, version := range map[string]string{beforeProposal: chain.LedgerVersion, lastOfOldVersion: "faulty"} {
		next, restore := old.successor(1)
		next.program = rootcmd.New("baton", cmdutil.Registered(), chain.Renamed(chain.Ledger(), versions)...)
		refusal := next.fails(append(restore, "--to", lastOfOldVersion)...)
		clitest.MustContain(t, refusal, "the last block before the proposal is "+beforeProposal)
		next.mustSucceed(offeredCommand(t, refusal, height)...)
		next.set(0, "backup.to", "", "backup.recipient", "") // leave no marker for the other restore
		next.recoverAll(flags...)
		next.pay()
		next.wantPaid(3)
		next.status("the chain runs "+version, func(st api.Status) bool { return st.ChainVersion == version })
		next.stop()
	}
}

// After a key rotation, `recover start` has processor keys to store before anything else is written to meta_dir.
func TestRestoreCreatesMetaDir(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.start()
	old.pay()
	awaitOutput(t, old.on(0, "key rotate-processor"), "exit 0")
	old.backUp(0)
	old.stop()

	next, restore := old.successor(1)
	next.mustSucceed(restore...)
	next.set(0, "meta_dir", next.file(0, "not/created"))
	next.recoverAll()
	next.pay()
	next.wantPaid(2)
}
