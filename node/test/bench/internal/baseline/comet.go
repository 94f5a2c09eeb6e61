package baseline

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	abci "github.com/cometbft/cometbft/abci/types"
	cmtconfig "github.com/cometbft/cometbft/config"
	"github.com/cometbft/cometbft/crypto/ed25519"
	cmtlog "github.com/cometbft/cometbft/libs/log"
	"github.com/cometbft/cometbft/mempool"
	cmtnode "github.com/cometbft/cometbft/node"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/privval"
	"github.com/cometbft/cometbft/proxy"
	"github.com/cometbft/cometbft/types"
	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// Comet is a CometBFT validator that runs the same ledger as [Node], as an in-process application.
type Comet struct {
	app   *cometApp
	node  *cmtnode.Node
	first string // ID of the first member
	id    string
}

// RunComet runs a validator until ctx is done. The data directory must be empty.
func RunComet(ctx context.Context, cfg Config) error {
	ex, g, err := loadGenesis(cfg.Genesis)
	if err != nil {
		return err
	}
	c := &Comet{app: &cometApp{}, first: cfg.Members[0].ID, id: cfg.ID}
	if c.app.ledger, err = newLedger(g, ex, cfg.Recipients); err != nil {
		return err
	}
	conf := cometConfig().SetRoot(cfg.DataDir)
	cmtconfig.EnsureRoot(cfg.DataDir)
	genesis := &types.GenesisDoc{ChainID: "bench", GenesisTime: time.Unix(1, 0)}
	var self Member
	var peers []string
	for _, m := range cfg.Members {
		public := cometKey(m.ID).PubKey()
		genesis.Validators = append(genesis.Validators, types.GenesisValidator{PubKey: public, Power: 1})
		if m.ID == cfg.ID {
			self = m
		} else {
			peers = append(peers, p2p.IDAddressString(p2p.PubKeyToID(public), m.Raft))
		}
	}
	conf.P2P.ListenAddress = "tcp://" + self.Raft
	conf.P2P.PersistentPeers = strings.Join(peers, ",")
	key := cometKey(cfg.ID)
	c.node, err = cmtnode.NewNodeWithContext(ctx, conf,
		privval.NewFilePV(key, conf.PrivValidatorKeyFile(), conf.PrivValidatorStateFile()),
		&p2p.NodeKey{PrivKey: key},
		proxy.NewConnSyncLocalClientCreator(c.app), // so that CheckTx does not wait while a block executes
		func() (*types.GenesisDoc, error) { return genesis, genesis.ValidateAndComplete() },
		cmtconfig.DefaultDBProvider,
		cmtnode.DefaultMetricsProvider(conf.Instrumentation),
		cmtlog.NewFilter(cmtlog.NewTMLogger(os.Stderr), cmtlog.AllowError()))
	if err == nil {
		err = c.node.Start()
	}
	if err != nil {
		return fmt.Errorf("cometbft: %w", err)
	}
	err = serve(ctx, self.API, ledgerBackend(c), ex, zerolog.New(os.Stderr).Level(zerolog.InfoLevel), nil)
	return errors.Join(err, c.node.Stop())
}

// cometKey derives the key of a validator from its ID, so that the validators need no shared file.
func cometKey(id string) ed25519.PrivKey { return ed25519.GenPrivKeyFromSecret([]byte(id)) }

// cometConfig returns a configuration that is tuned for speed, but disables no fsyncs.
func cometConfig() *cmtconfig.Config {
	c := cmtconfig.DefaultConfig()
	c.Consensus.TimeoutCommit = 0
	c.Consensus.SkipTimeoutCommit = true
	c.Consensus.CreateEmptyBlocks = false
	c.Consensus.PeerGossipSleepDuration = 5 * time.Millisecond
	c.P2P.FlushThrottleTimeout = time.Millisecond
	c.P2P.SendRate = 1 << 30
	c.P2P.RecvRate = 1 << 30
	c.P2P.MaxPacketMsgPayloadSize = 64 << 10
	c.P2P.PexReactor = false
	c.P2P.AllowDuplicateIP = true
	c.Mempool.Recheck = false
	c.Mempool.Size = 50_000
	c.Mempool.CacheSize = 100_000
	c.TxIndex.Indexer = "null"
	c.Storage.DiscardABCIResponses = true
	c.RPC.ListenAddress = ""
	return c
}

// cometApp is the ABCI application. It returns no state hash, which saves CometBFT from following each block with an
// empty block that publishes the hash.
type cometApp struct {
	abci.BaseApplication
	ledger  *ledger
	height  atomic.Int64
	waiting sync.Map // types.TxKey to chan outcome, for the clients of this node
}

// CheckTx implements abci.Application. It accepts any nonce, because this node may be a block behind the client.
// CometBFT passes gossiped transactions one at a time, so their signatures cannot be verified in batches. The executor
// remembers the signatures that the server has verified for this node's own clients.
func (a *cometApp) CheckTx(_ context.Context, r *abci.RequestCheckTx) (*abci.ResponseCheckTx, error) {
	raw, err := decodeTx(r.Tx)
	if err == nil {
		_, err = a.ledger.ex.Parse(raw)
	}
	return &abci.ResponseCheckTx{Code: abciCode(err == nil)}, nil
}

// FinalizeBlock implements abci.Application. It responds to the clients before Commit, because the block is already
// final and on disk.
func (a *cometApp) FinalizeBlock(_ context.Context, r *abci.RequestFinalizeBlock) (*abci.ResponseFinalizeBlock, error) {
	entries := make([]*raft.Log, len(r.Txs))
	for i, tx := range r.Txs {
		entries[i] = &raft.Log{Type: raft.LogCommand, Index: uint64(r.Height), Data: tx}
	}
	results := make([]*abci.ExecTxResult, len(r.Txs))
	for i, result := range a.ledger.ApplyBatch(entries) {
		o := result.(outcome)
		results[i] = &abci.ExecTxResult{Code: abciCode(o.err == nil && !o.wrong)}
		if done, ok := a.waiting.LoadAndDelete(types.Tx(r.Txs[i]).Key()); ok {
			done.(chan outcome) <- o
		}
	}
	a.height.Store(r.Height)
	return &abci.ResponseFinalizeBlock{TxResults: results}, nil
}

func abciCode(ok bool) uint32 {
	if ok {
		return abci.CodeTypeOK
	}
	return 1
}

// submit returns once this node has executed the transaction. Unlike baton, it does not recognize a resent transaction.
func (c *Comet) submit(ctx context.Context, tx *statemachine.Tx) (api.Receipt, error) {
	data := types.Tx(encodeTx(tx.Raw()))
	key := data.Key()
	done := make(chan outcome, 1)
	c.app.waiting.Store(key, done)
	defer c.app.waiting.Delete(key)
	if err := c.node.Mempool().CheckTx(data, nil, mempool.TxInfo{}); err != nil {
		return api.Receipt{}, apierror.Rejected(err.Error())
	}
	select {
	case <-ctx.Done():
		return api.Receipt{}, apierror.UnknownOutcome()
	case o := <-done:
		switch {
		case o.wrong:
			return api.Receipt{}, apierror.BadNonce(o.expected)
		case o.err != nil:
			return api.Receipt{}, apierror.Rejected(o.err.Error())
		}
		return api.Receipt{Hash: tx.Raw().Hash(), Height: block.Height(o.index)}, nil
	}
}

// SubmitParsed implements server.Submitter.
func (c *Comet) SubmitParsed(ctx context.Context, txs []statemachine.ParseResult, wait api.Wait) []api.Outcome {
	return submitEach(ctx, c, txs, wait)
}

// Account implements server.AccountReader. It reads the state of this node.
func (c *Comet) Account(_ context.Context, pub [32]byte, _ bool) (api.Account, error) {
	return c.app.ledger.account(pub), nil
}

// Status implements server.StatusReporter. The proposer changes with each block, so a ready node reports the first
// member as the leader.
func (c *Comet) Status() api.Status {
	s := api.Status{
		ID: c.id, State: api.StateFollower, Height: block.Height(c.app.height.Load()), PID: os.Getpid(),
		Members: []api.Member{},
	}
	if c.Ready() == nil {
		s.Leader = c.first
	}
	if s.Leader == c.id {
		s.State = api.StateLeader
	}
	return s
}

// Ready implements server.StatusReporter. It waits for the first block, which CometBFT creates even without a
// transaction.
func (c *Comet) Ready() error {
	if c.app.height.Load() == 0 || c.node.ConsensusReactor().WaitSync() {
		return errors.New("consensus has not started")
	}
	return nil
}
