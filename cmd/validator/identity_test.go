package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/proto/tendermint/privval"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	p2pcrypto "github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/security/noise"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
)

// wantError requires an error that contains want, or no error if want is empty.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestDialChecksNodeID(t *testing.T) {
	key := ed25519.GenPrivKey()
	identity, err := p2pcrypto.UnmarshalEd25519PrivateKey(key)
	must(t, err)
	peerID, errID := peer.IDFromPrivateKey(identity)
	transport, err := noise.New(noise.ID, identity, nil)
	must(t, errors.Join(errID, err))
	for id, want := range map[string]string{
		key.PubKey().Address().String(): "", peerID.String(): "", nodeID: "node ID mismatch",
	} {
		node := newFakeNode(t)
		go func() {
			if link, err := node.l.Accept(); err == nil {
				_, _ = transport.SecureInbound(t.Context(), link, "")
				_ = link.Close()
			}
		}()
		addr, err := parseNodeAddress("noise://" + id + "@" + node.l.Addr().String())
		must(t, err)
		link, err := addr.dial(t.Context(), ed25519.GenPrivKey().Bytes())
		wantError(t, err, want)
		if err == nil {
			_ = link.Close()
		}
	}
}

func TestRequestsNameTheChain(t *testing.T) {
	for _, id := range []string{chain, "other"} {
		signers, _ := machines(t, 1)
		c := &connection{signer: signers[0], log: zerolog.Nop()}
		proposal := &cmtproto.Proposal{Type: cmtproto.ProposalType, Height: 5, BlockID: block(1)}
		for _, request := range []*privval.Message{
			{Sum: &privval.Message_PubKeyRequest{PubKeyRequest: &privval.PubKeyRequest{ChainId: id}}},
			{Sum: &privval.Message_SignProposalRequest{
				SignProposalRequest: &privval.SignProposalRequest{ChainId: id, Proposal: proposal},
			}},
		} {
			response, err := c.handle(t.Context(), request)
			must(t, err)
			refusal := cmp.Or(response.GetPubKeyResponse().GetError(), response.GetSignedProposalResponse().GetError())
			if (refusal == nil) != (id == chain) {
				t.Errorf("%T for chain %s: %v", request.Sum, id, refusal)
			}
		}
	}
}

func TestCommandsCheckKeyAndChain(t *testing.T) {
	t.Parallel()
	key, other := ed25519.GenPrivKey(), ed25519.GenPrivKey()
	h := newHost(t, key, chainConfig{ID: chain, Node: "tcp://" + freeAddress(t)})
	h.start()
	genesis := h.genesis(1, time.Now().Add(time.Hour))
	h.fails("is the genesis file of chain", "import", "--genesis", genesis, "--chain-id", "other")
	h.prints("now signing", "import", "--genesis", genesis, "--chain-id", chain)

	out := t.TempDir()
	write(t, filepath.Join(out, validatorKeyFile), keyJSON(t, other, other.PubKey()))
	h.fails("is not this validator's key", "export", "--out", out)
	out = t.TempDir()
	must(t, os.Rename(h.state(other, chain, 7), filepath.Join(out, "priv_validator_state.json")))
	h.fails("refusing to overwrite", "export", "--out", out)

	write(t, filepath.Join(h.dir, "key.json"), keyJSON(t, other, other.PubKey()))
	h.prints("key: MISSING", "export", "--out", t.TempDir())
}

func TestNodeMustMatchGenesis(t *testing.T) {
	for _, tt := range []struct {
		blocks, initialHeight int64
		start                 time.Duration
		want                  string
	}{
		{100, 1, -time.Hour, ""},
		{100, 2, -time.Hour, "blocks from before this genesis file"},
		{100, 1, time.Hour, "blocks from before this genesis file"},
		{0, 1, time.Hour, ""},
		{0, 2, time.Hour, "starts at height 1"},
	} {
		server := httptest.NewServer(&fakeChain{id: chain, height: tt.blocks})
		t.Cleanup(server.Close)
		r, err := newChainReader(chainConfig{ID: chain, key: ed25519.GenPrivKey()}, []string{server.URL})
		must(t, err)
		genesis := &signstate.Genesis{Height: tt.initialHeight, Time: time.Now().Add(tt.start).UnixNano()}
		_, err = r.hasStarted(t.Context(), genesis)
		wantError(t, err, tt.want)
	}
}

func TestCommitMustHaveTheRequestedHeight(t *testing.T) {
	for height, want := range map[int64]string{8: "", 9: errBadResponse.Error()} {
		_, err := decodePrecommit([]byte(commitWith("[]")), height, nil)
		wantError(t, err, want)
	}
}

// A machine with the wrong key sees another validator's votes, which must not stop the cluster.
func TestOnlyTheClusterKeyRaisesAnAlarm(t *testing.T) {
	key := ed25519.GenPrivKey()
	for clusterKey, want := range map[signstate.Key]bool{keyID(key): true, {9}: false} {
		state, err := signstate.Change(nil, signstate.ImportRequest(nil, chain, clusterKey, signstate.HRS{}, 0))
		must(t, err)
		alarmed := false
		w := &watcher{chain: chainConfig{ID: chain, key: key}, decisions: new(signstate.DecisionCache), log: zerolog.Nop()}
		w.update = func(_ context.Context, request []byte) ([]byte, error) {
			alarmed = alarmed || request != nil
			return state, nil
		}
		must(t, w.checkVote(t.Context(), signstate.Entry{HRS: signstate.HRS{Height: 5}, Time: 1}))
		if alarmed != want {
			t.Errorf("cluster key %v: the alarm is %t, want %t", clusterKey, alarmed, want)
		}
	}
}
