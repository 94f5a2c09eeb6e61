package cli

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clientcmd"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// storedCluster contains the files of a cluster whose first node has one signed block, which cannot be executed.
type storedCluster struct {
	t                        *testing.T
	dir, conf, data, genesis string
	files                    *config.Node
	zero                     *block.Block
	first                    block.Final
}

func newStoredCluster(t *testing.T) *storedCluster {
	t.Helper()
	c := &storedCluster{t: t}
	c.dir, c.conf = cluster(t)
	c.zero, c.first, _ = signedChain(t, c.dir)
	var err error
	c.files, err = batonProgram().Open(c.conf)
	c.must(err)
	c.data, c.genesis = c.files.Config.Paths().DataDir, c.files.Config.Paths().Genesis
	store, hash := c.openStore(), c.first.Block.Hash()
	c.must(store.Write(blockstore.Batch{
		Append:  []*block.Block{c.zero, c.first.Block},
		Results: []block.Result{{Height: 1}},
		Synced:  new(uint64(1)),
		Commit:  &blockstore.Commit{Height: 1, Hash: hash, CTerm: 1, From: 1},
		Signed:  []blockstore.Signed{{Height: 1, Hash: hash, Signature: c.first.Signature}},
	}))
	c.must(errors.Join(store.RecordGenesis(c.files.Genesis.BlockZero.Source), store.Close()))
	return c
}

func (c *storedCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *storedCluster) openStore() *blockstore.Store {
	store, err := blockstore.Open(blockstore.Options{Dir: c.data})
	c.must(err)
	return store
}

// serveAdmin serves the admin socket with a fixed response for each path. Requests for other paths fail.
func (c *storedCluster) serveAdmin(responses map[string]any) (stop func()) {
	listener, err := admin.Listen(c.t.Context(), c.data)
	c.must(err)
	s := &httptest.Server{Listener: listener, Config: &http.Server{}}
	s.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch response := responses[r.URL.Path].(type) {
		case nil:
			w.WriteHeader(http.StatusServiceUnavailable)
		case []byte:
			_, _ = w.Write(response)
		default:
			clitest.Reply(c.t, w, http.StatusOK, response)
		}
	})
	s.Start()
	return s.Close
}

// inspection returns the response to an /inspect request in which node2 reports value.
func (c *storedCluster) inspection(value any) []adminapi.Inspection {
	data, err := json.Marshal(value)
	c.must(err)
	return []adminapi.Inspection{{ID: "node2", Result: data}}
}

func tempJSONFile(t *testing.T, value any) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file.json")
	if err := cmdutil.WriteJSONFile(path, value); err != nil {
		t.Fatal(err)
	}
	return path
}

// rotatedKeys returns a list of keys in which the processor key in dir is replaced at the given height.
func rotatedKeys(t *testing.T, dir string, from block.Height) api.Keys {
	t.Helper()
	files, err := batonProgram().Open(filepath.Join(dir, "node1", "config.json"))
	if err != nil {
		t.Fatal(err)
	}
	zero, _, _ := signedChain(t, dir)
	signers, next := files.Genesis.Signers(), storetest.Key(7)
	rotation := block.Rotation{Grant: block.Grant{PublicKey: block.KeyOf(next)}, From: from}
	rotation.Sign(zero.Hash(), files.ProcessorKey)
	signers.Rotations = []block.Rotation{signers.Accept(zero.Hash(), rotation, next)}
	return api.NewKeys(zero.Hash(), signers)
}

func TestBlockCommandsVerifyTheChain(t *testing.T) {
	c := newStoredCluster(t)
	valid, replaced := tempJSONFile(t, rotatedKeys(t, c.dir, 2)), tempJSONFile(t, rotatedKeys(t, c.dir, 1))
	mustSucceed(t, "block", "verify", "--config", c.conf, "--keys", valid)
	clitest.MustContain(t, mustFail(t, "block", "verify", "--config", c.conf, "--keys", replaced), "is corrupt")
	clitest.MustContain(t, mustFail(t, "block", "verify", "--config", c.conf, "--execute"), "cannot be reproduced")

	file := filepath.Join(c.dir, "export")
	mustSucceed(t, "block", "export", "--config", c.conf, "--out", file)
	clitest.MustContain(t, mustFail(t, "block", "import", "--config", c.conf, "--data-dir", t.TempDir(), "--in", file,
		"--keys", replaced), "block 1 is not signed")

	corrupt, err := os.ReadFile(file)
	c.must(err)
	corrupt[len(corrupt)-1]++
	defer c.serveAdmin(map[string]any{"/export": corrupt, "/status": api.Status{}})()
	clitest.MustContain(t, mustFail(t, "block", "export", "--config", c.conf, "--out", file+"2"), "is corrupt")

	url := clitest.Serve(t, func(w http.ResponseWriter, _ *http.Request) {
		clitest.Reply(t, w, http.StatusOK, api.NewBlock(c.first, c.files.Genesis.Signers()))
	})
	mustSucceed(t, "block", "show", "1", "--api", url)
	clitest.MustContain(t, mustFail(t, "block", "show", "2", "--api", url), "block 1 instead of block 2")
}

func TestConfigCheckComparesGenesis(t *testing.T) {
	c := newStoredCluster(t)
	check := []string{"config", "check", "--config", c.conf, "--local"}
	mustSucceed(t, check...)

	store := c.openStore()
	stop := c.serveAdmin(map[string]any{
		"/status": api.Status{Height: 1, Genesis: block.Hash{1}},
		"/inspect/" + string(adminapi.TopicSettings): c.inspection(adminapi.Settings{Genesis: block.Hash{1}}),
	})
	mustRemark(t, check, "does not describe block 0 of the running node")
	clitest.MustContain(t, mustFail(t, "config", "check", "--config", c.conf), "genesis.json is different")
	stop()
	c.must(store.Close())

	c.must(replace(c.genesis, c.zero.Header.StateRoot.String(), block.Hash{1}.String()))
	clitest.MustContain(t, mustFail(t, check...), "contradicts block 0")
	c.must(replace(c.genesis, strconv.Quote(c.files.Genesis.ChainID), `"other"`))
	mustRemark(t, check, "differs from the file that the data directory was created with")
}

func TestCommandsRefuseAnotherChain(t *testing.T) {
	dir, conf := cluster(t, "--nodes", "1")
	key, _ := newKeyFile(t)
	url := clitest.Serve(t, (&fakeNode{t: t, response: final(t)}).serve)
	clitest.MustContain(t, mustFail(t, "tx", "transfer", "--api", url, "--key", key, "--to", receiver, "--amount", "5",
		"--genesis", filepath.Join(dir, "genesis.json"), "--chain-id", "other"), `--chain-id is "other"`)
	clitest.MustContain(t, mustFail(t, "recover", "keep", "--config", conf, "--chain-id", "other"), `--chain-id is "other"`)

	// The key file of a development account does not make this a development chain.
	if err := os.Rename(key, filepath.Join(dir, "alice.json")); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "dev", "--dir", dir, "--nodes", "3"), "did not create")
}

func TestReceiverNeedsAnOwner(t *testing.T) {
	for account, want := range map[string]error{receiver: nil, strings.Repeat("0", 64): chain.ErrNoOwner} {
		if _, err := clientcmd.ParseReceiver(account); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", account, err, want)
		}
	}
}

func TestProofVerifyChecksTrust(t *testing.T) {
	dir, genesis, account, _, zero := provenFiles(t)
	edit := func(file string, change func(*api.StateProof)) string {
		data, errRead := os.ReadFile(file)
		proof, _, _, err := api.ReadProof(data)
		if err := errors.Join(errRead, err); err != nil {
			t.Fatal(err)
		}
		change(proof)
		return tempJSONFile(t, proof)
	}
	valid, forged := rotatedKeys(t, dir, 2), rotatedKeys(t, dir, 2)
	forged.Keys[1].From++
	rotated := edit(account, func(p *api.StateProof) { p.Rotations = valid.Rotations() })
	mustSucceed(t, "proof", "verify", rotated, "--genesis", genesis, "--keys", tempJSONFile(t, valid))
	for want, args := range map[string][]string{
		"match the processor": {account, "--keys", tempJSONFile(t, rotatedKeys(t, dir, 1))},
		"invalid rotation":    {account, "--keys", tempJSONFile(t, forged)},
		"not signed":          {edit(account, func(p *api.StateProof) { p.Signature, p.Signer = "", "" })},
		"the proven value":    {edit(zero, func(p *api.StateProof) { p.Value[0]++ })},
	} {
		clitest.MustContain(t, mustFail(t, append([]string{"proof", "verify", "--genesis", genesis}, args...)...), want)
	}
	_, other := cluster(t)
	clitest.MustContain(t, mustFail(t, "proof", "verify", rotated, "--config", other), "another chain")

	// A binary that cannot compute the genesis hash still knows the chain ID.
	text, err := os.ReadFile(genesis)
	if err != nil {
		t.Fatal(err)
	}
	var file map[string]any
	clitest.ReadJSON(t, string(text), &file)
	file["chain_id"] = "other"
	otherApp := rootcmd.New("baton", nil, newOops("oops-1"))
	verify := []string{"proof", "verify", account, "--genesis"}
	clitest.MustSucceed(t, otherApp, append(verify, genesis)...)
	clitest.MustContain(t, clitest.MustFail(t, otherApp, append(verify, tempJSONFile(t, file))...),
		api.ErrChainMismatch.Error())
}

func TestRotationChecksKeys(t *testing.T) {
	c, root := newStoredCluster(t), storetest.Key(8)
	keys := rotatedKeys(t, c.dir, 2)
	defer c.serveAdmin(map[string]any{"/keys/rotate": keys})()
	req := adminapi.RotationRequest{Grant: keys.Keys[1].Grant, Roots: []block.Key{block.KeyOf(root)}}
	signature := filepath.Join(t.TempDir(), "signature")
	c.must(os.WriteFile(signature, ed25519.Sign(root, req.Grant.SignedBytes(req.Genesis)), 0o600))
	request := tempJSONFile(t, req)
	mustSucceed(t, "key", "grant", "--signature", signature, request)
	mustSucceed(t, "key", "rotate-processor", "--config", c.conf, "--grant", request)

	c.must(cmdutil.ReadJSONFile(request, &req))
	req.Grant.PublicKey = keys.Keys[0].PublicKey
	clitest.MustContain(t, mustFail(t, "key", "grant", "--signature", signature, tempJSONFile(t, req)),
		"matches no root key")
	clitest.MustContain(t, mustFail(t, "key", "rotate-processor", "--config", c.conf, "--grant", tempJSONFile(t, req)),
		"has since been replaced")
}

// Existing files make `member add` a no-op only if the cluster has invited their key under the requested ID.
func TestRepeatedAddChecksIdentity(t *testing.T) {
	c := newStoredCluster(t)
	self, _ := c.files.Config.Self()
	for _, tt := range []struct {
		id, invitedKey string
		done           bool
	}{{self.ID, self.PublicKey, true}, {"other", self.PublicKey, false}, {self.ID, receiver, false}} {
		stop := c.serveAdmin(map[string]any{
			"/status": api.Status{InvitedKeys: []string{tt.invitedKey}},
			"/inspect/" + string(adminapi.TopicCluster): c.inspection(api.Cluster{Leader: "node2"}),
		})
		code, _, stderr := baton(t, "member", "add", "--config", c.conf, "--id", tt.id, "--host", self.Addr,
			"--out", filepath.Dir(c.conf))
		stop()
		if (code == 0) != tt.done {
			t.Errorf("%+v: exit status %d: %s", tt, code, stderr)
		}
	}
}

// If the response to a replacement is lost, only the new key in the list of members confirms it.
func TestUnconfirmedReplacementFails(t *testing.T) {
	c := newStoredCluster(t)
	view := api.Cluster{Leader: "node1", Members: []api.ClusterMember{
		{ID: "node1", Voter: true, Alive: true}, {ID: "node2", Voter: true, Alive: true}, {ID: "node3", Voter: true},
	}}
	defer c.serveAdmin(map[string]any{
		"/status": api.Status{Members: []api.Member{{ID: "node2", PublicKey: receiver}}},
		"/inspect/" + string(adminapi.TopicCluster): c.inspection(view),
	})()
	stderr := mustFail(t, "member", "replace", "--config", c.conf, "--id", "node2", "--out", t.TempDir(), "--force")
	clitest.MustContain(t, stderr, "may have been replaced anyway")
}
