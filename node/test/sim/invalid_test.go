package sim

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// invalidOrders are messages that a sender signs, but that are rejected on any state.
var invalidOrders = []struct {
	message string
	code    api.Code
	reason  string
}{
	{
		`{"type":"transfer","to":"` + strings.Repeat("c3", 32) + `","asset":"native","amount":"12.50"}`,
		api.CodeMalformed, "amount",
	},
	{`{"type":"pay"}`, api.CodeMalformed, "unknown type"},
	{`{"type":"transfer","asset":"\ud83d"}`, api.CodeMalformed, "unpaired surrogate"},
	{`{"type":"transfer","amount":"1","amount":"2"}`, api.CodeMalformed, "repeated"},
	{`{"type":"initiate_upgrade","version":"2"}`, api.CodeRejected, "only the leader"},
}

// TestInvalidMessages checks that every kind of node treats invalid messages like any other rejection (T4): they do not
// delay their batch, and their sender gets proof once another transaction has used the nonce.
func TestInvalidMessages(t *testing.T) {
	noop := json.RawMessage(`{"type":"noop"}`)
	inClientLab(t, 1, ms, nil, func(s *clientLab) {
		check := func(u *user, code api.Code, reason string, messages ...json.RawMessage) {
			ctx, key := s.t.Context(), (<-s.payers).key
			sign := func(id string, nonce uint64, messages ...json.RawMessage) *block.Tx {
				tx, err := client.Build(client.Chain{ID: id}, key, nonce, 0, messages...)
				if err != nil {
					s.t.Fatal(err)
				}
				return tx
			}
			want := func(code api.Code, text string, batch ...*block.Tx) {
				for _, wait := range []api.Wait{api.WaitFinal, api.WaitAccepted} {
					startedAt := time.Now()
					err := u.SubmitAll(ctx, batch, wait)[0].Err
					if !client.IsCode(err, code) || !strings.Contains(err.Error(), text) || time.Since(startedAt) > time.Second {
						s.t.Errorf("%s at %s, wait %v: got %v after %v, want %s", reason, u.first.id, wait, err,
							time.Since(startedAt), code)
					}
				}
			}
			invalid := sign(chainID, 0, messages...)
			want(code, reason, invalid, sign(chainID, 1, noop))
			if _, err := u.Submit(ctx, sign(chainID, 0, noop)); err != nil {
				s.t.Fatal(err)
			}
			want(api.CodeBadNonce, "", invalid)
			want(api.CodeBadSignature, "", &block.Tx{Payload: invalid.Payload, Signature: block.Signature{1}})
			want(api.CodeWrongChain, "", sign("other", 0, messages...))
		}
		for _, m := range []*machine{s.leader(), s.besides(s.leader())[0], s.replicas[0]} {
			u := s.newUser([]*machine{m}, 0)
			for _, o := range invalidOrders {
				check(u, o.code, o.reason, json.RawMessage(o.message))
			}
			check(u, api.CodeMalformed, "65 messages", slices.Repeat([]json.RawMessage{noop}, chain.MaxMessages+1)...)
			u.Close()
		}
	})
}
