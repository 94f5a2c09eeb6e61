package statemachine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

func BenchmarkParse(b *testing.B) {
	ws := newWallets(2)
	e := newExecutor(b, testGenesis(ws))
	raw := ws[0].transfer(0, ws[1].pub, "5")
	raw.Hash()
	b.Run("without-signature", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, fault := e.decode(raw); fault != nil {
				b.Fatal(fault)
			}
		}
	})
	b.Run("signature", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if !raw.Verify(ws[0].pub[:]) {
				b.Fatal("bad signature")
			}
		}
	})
}

const benchTxs = 512

// benchBlock returns an executor, a state with many accounts and 512 payments between them.
func benchBlock(b *testing.B) (*Executor, *State, []*block.Tx) {
	b.Helper()
	ws := newWallets(benchTxs)
	g := testGenesis(ws)
	for i := range 50_000 { // give the Merkle tree some depth
		g.Balances[chain.PublicKey{byte(i), byte(i >> 8), byte(i >> 16), 0xaa}] = map[string]chain.Amount{
			chain.NativeAsset: chain.NewAmount(1),
		}
	}
	e, s := newChain(b, g)
	raw := make([]*block.Tx, benchTxs)
	for i, w := range ws {
		raw[i] = w.transfer(0, ws[(i*7+1)%len(ws)].pub, "1")
	}
	return e, s, raw
}

func reportTxs(b *testing.B) {
	b.Helper()
	b.ReportMetric(float64(b.N)*benchTxs/b.Elapsed().Seconds(), "tx/s")
}

func BenchmarkBuild(b *testing.B) {
	e, s, raw := benchBlock(b)
	txs := mustParse(b, e, raw...)
	b.ReportAllocs()
	for b.Loop() {
		blk, _, _, err := e.Build(s, BuildSpec{}, txs)
		if err != nil || len(blk.Txs) != benchTxs {
			b.Fatal(err)
		}
	}
	reportTxs(b)
}

func BenchmarkApply(b *testing.B) {
	e, s, raw := benchBlock(b)
	blk, _, _ := mustBuild(b, e, s, mustParse(b, e, raw...)...)
	for _, seen := range []bool{true, false} {
		b.Run(fmt.Sprintf("seen=%v", seen), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if !seen {
					e.verified = newSigCache(sigCacheSize)
				}
				if _, err := e.Apply(s, blk); err != nil {
					b.Fatal(err)
				}
			}
			reportTxs(b)
		})
	}
}

// Each iteration applies a block as a follower does, or only parses it. Compare -cpu 1 with more cores to see what
// parallelism gains.
func BenchmarkFollower(b *testing.B) {
	ws := newWallets(2048)
	e, s := newChain(b, testGenesis(ws))
	for _, size := range []struct{ txs, transfers int }{{4, 1}, {48, 64}} {
		raw := make([]*block.Tx, size.txs)
		for i := range raw {
			messages := make([]string, size.transfers)
			for k := range messages {
				messages[k] = transferJSON(ws[(i*size.transfers+k+1)%len(ws)].pub, chain.NativeAsset, "1")
			}
			raw[i] = ws[i].messages(0, 0, strings.Join(messages, ","))
		}
		blk, _, _ := mustBuild(b, e, s, mustParse(b, e, raw...)...)
		b.Run(fmt.Sprintf("parse/%dx%d", size.txs, size.transfers), func(b *testing.B) {
			for b.Loop() {
				e.verified = newSigCache(size.txs)
				e.ParseAll(raw)
			}
		})
		b.Run(fmt.Sprintf("apply/%dx%d", size.txs, size.transfers), func(b *testing.B) {
			for b.Loop() {
				e.verified = newSigCache(size.txs)
				if _, err := e.Apply(s, blk); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
