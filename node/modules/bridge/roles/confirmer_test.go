package roles

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// confirmTime is long enough for a confirmer to act, even after a failed attempt.
const confirmTime = 2 * (confirmTimeout + confirmRetryDelay)

// upgradeCluster is a virtual chain with one processor, one listener key and one approver key. The processor lacks the
// version "next", so a proposal stays pending after it has been confirmed.
type upgradeCluster struct {
	*apptest.Cluster
	t                  *testing.T
	processor          processor.Config
	listener, approver *ethkey.PrivateKey
	replicas           int
}

func nextLedger() chain.App {
	app := chain.Ledger()
	app.Version = "next"
	return app
}

func newUpgradeCluster(t *testing.T) *upgradeCluster {
	t.Helper()
	c := &upgradeCluster{t: t, listener: testKey(t, 20), approver: testKey(t, 40)}
	c.Cluster = apptest.NewCluster(t, 1, chain.Ledger(), apptest.Options{
		Virtual: true, Balances: apptest.Balances{"ann": {chain.NativeAsset: 10}},
		Genesis: func(g *chain.Genesis) {
			g.Processor.Bridge = accountOf(testKey(t, 1))
			g.Listeners = chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{accountOf(c.listener)}}
			g.Approvers = chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{accountOf(c.approver)}}
			ledger.SetBridges(g, ledger.Config{
				Name: testBridge, ChainID: 1, Contract: ethsig.Address{1}, PayGas: 300_000, FeeAccount: chain.PublicKey{5},
				Assets: []ledger.Asset{{Asset: "ETH", MinWithdraw: chain.NewAmount(1)}},
			})
		},
		Node: func(cfg *processor.Config) {
			host, _, _ := strings.Cut(cfg.API.Listen, ":")
			cfg.Sync.Listen = host + ":7003"
			c.processor = *cfg
		},
	})
	return c
}

// start runs a replica with the given roles, upgrade.to setting and application versions until the test ends.
func (c *upgradeCluster) start(roles ServiceConfig, upgradeTo string, apps ...chain.App) *replica.Replica {
	c.t.Helper()
	c.replicas++
	ip := fmt.Sprint("127.0.2.", c.replicas)
	cfg := replica.DefaultConfig()
	cfg.ID, cfg.DataDir = fmt.Sprint("role", c.replicas), filepath.Join(c.t.TempDir(), "data")
	cfg.Genesis, cfg.Apps, cfg.UpgradeTo, cfg.Machine = c.processor.Genesis, apps, upgradeTo, c.Machine(ip)
	cfg.Limits.StateCacheBytes, cfg.Limits.MinFreeBytes = settings.SmallStateCacheBytes, settings.SmallMinFreeBytes
	cfg.API.Listen = ip + ":7002"
	cfg.Upstream, cfg.Sync.Sources = []string{c.URL(0)}, []string{"http://" + c.processor.Sync.Listen}
	roles.Logger = zerolog.New(zerolog.NewTestWriter(c.t))
	r, err := replica.New(cfg)
	if err == nil {
		err = Attach(r, roles)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- r.Run(c.t.Context()) }()
	c.t.Cleanup(func() {
		if err := <-done; err != nil {
			c.t.Errorf("%s: %v", cfg.ID, err)
		}
	})
	return r
}

// wantConfirmations lets the confirmers act, and then checks the pending proposal.
func (c *upgradeCluster) wantConfirmations(when string, listeners, approvers int) {
	c.t.Helper()
	time.Sleep(confirmTime)
	u, err := c.Client().Upgrade(c.t.Context())
	if err != nil || u.Proposal == nil {
		c.t.Fatalf("%s: %+v, %v; want a pending proposal", when, u, err)
	}
	if p := u.Proposal; p.Listeners.Have != listeners || p.Approvers.Have != approvers {
		c.t.Fatalf("%s: confirmed by %d listeners and %d approvers, want %d and %d", when, p.Listeners.Have,
			p.Approvers.Have, listeners, approvers)
	}
}

// A listener or approver confirms a proposal only if upgrade.to names the version and the binary contains it.
func TestRolesConfirmUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t)
		listener := c.start(ServiceConfig{Listener: c.listener}, "", nextLedger(), chain.Ledger())
		c.start(ServiceConfig{Approver: c.approver}, "next", chain.Ledger())
		c.Propose("next")
		c.wantConfirmations("without the setting or the code", 0, 0)
		listener.SetUpgradeTo(chain.LedgerVersion)
		c.wantConfirmations("with another version in upgrade.to", 0, 0)
		listener.SetUpgradeTo("next")
		c.wantConfirmations("with the setting on the listener", 1, 0)
		for range 2 { // copies that share the key
			c.start(ServiceConfig{Approver: c.approver}, "next", nextLedger(), chain.Ledger())
		}
		c.wantConfirmations("with the code on the approver", 1, 1)

		c.Send("the processor", json.RawMessage(`{"type":"`+statemachine.CancelUpgrade+`"}`))
		listener.SetUpgradeTo("")
		c.Propose("next")
		c.wantConfirmations("after a new proposal", 0, 1)
	})
}

// A listener with only the new version confirms while it observes the chain, even if the old listener has used their
// shared key since the observer's last snapshot. The chain then switches without a person's signature.
func TestObserverConfirmsUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t)
		observer := c.start(ServiceConfig{Listener: c.listener}, "", nextLedger())
		pay := func(from *client.Sender, to chain.PublicKey) {
			t.Helper()
			message, err := client.Transfer{To: to[:], Amount: "1"}.Message()
			if err == nil {
				_, err = from.Send(t.Context(), message)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		pay(c.Sender("ann"), accountOf(c.listener))
		c.Propose("next")
		c.wantConfirmations("without the setting", 0, 0)
		if !observer.IsObserver(observer.State()) {
			t.Error("the listener is not an observer before the switch")
		}
		pay(c.Client().NewSender(c.listener), apptest.Account("ann"))
		observer.SetUpgradeTo("next")
		c.wantConfirmations("with the setting", 1, 0)

		c.Stop(0)
		c.Install(0, nextLedger(), chain.Ledger())
		c.Start(0)
		c.AwaitVersion("next")
		time.Sleep(confirmTime)
		if observer.IsObserver(observer.State()) {
			t.Error("the listener is still an observer after the switch")
		}
	})
}
