package apptest

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// This file tests the "Rolling back" procedure in coding/upgrades.md. In version 1, a visit adds 1 to a saver's
// amount. Version 2 changes the state layout, and has a bug that adds 10 instead. Version 3 keeps the layout of version
// 2 but restores the behavior of version 1.

type (
	visit struct {
		ID uint64 `json:"id"`
	}
	saver struct {
		Amount uint64 `json:"amount"`
	}
	countedSaver struct {
		Amount uint64 `json:"amount"`
		Visits uint64 `json:"visits"`
	}
)

var savers = chain.NewMap[uint64, saver]("savers")

// saverCount is large enough for a migration to take more than one step.
const saverCount = 300

// onVisit returns a handler that changes an existing saver.
func onVisit[V any](m *chain.Map[uint64, V], change func(ctx *chain.Context, id uint64, v *V) error) chain.Handler {
	return chain.On("visit", func(ctx *chain.Context, msg visit) error {
		v, found, err := m.Get(ctx, msg.ID)
		if err != nil || !found {
			return errors.Join(err, errors.New("unknown saver"))
		}
		if err := change(ctx, msg.ID, &v); err != nil {
			return err
		}
		if err := m.Set(ctx, msg.ID, v); err != nil {
			return err
		}
		return ctx.Emit("saver", v)
	})
}

func oldVisit(_ *chain.Context, _ uint64, s *saver) error {
	s.Amount++
	return nil
}

func firstSavers(version string) chain.App {
	return chain.App{
		Name: "bank", Version: version, Handlers: chain.Handlers{chain.Uses(savers), onVisit(savers, oldVisit)},
		Genesis: func(ctx *chain.Context, _ *chain.Genesis) (err error) {
			for id := uint64(0); id < saverCount && err == nil; id++ {
				err = savers.Set(ctx, id, saver{})
			}
			return err
		},
	}
}

// rollback consists of a faulty version 2 and the version that replaces it. want is the expected saver after one visit
// under each of the three versions.
type rollback struct {
	second, third chain.App
	want          string
}

func rollbacks() map[string]rollback {
	version := func(name string, h ...chain.Handler) chain.App { return bank(name, h) }
	counting := func(m *chain.Map[uint64, countedSaver]) rollback {
		return rollback{
			version("2", chain.Uses(m), onVisit(m, func(_ *chain.Context, _ uint64, s *countedSaver) error {
				s.Amount += 10
				s.Visits++
				return nil
			})),
			version("3", chain.Uses(m), onVisit(m, func(_ *chain.Context, _ uint64, s *countedSaver) error {
				s.Amount++
				return nil
			})),
			`{"amount":12,"visits":1}`,
		}
	}
	visited := chain.NewMap[uint64, bool]("visited")
	return map[string]rollback{
		"added field": counting(chain.NewMap[uint64, countedSaver]("savers")),
		"migrated map": counting(chain.MovedMap("savers-2", savers,
			func(id uint64, s saver) (uint64, countedSaver) { return id, countedSaver{Amount: s.Amount} }, nil)),
		"added map": {
			version("2", chain.Uses(savers, visited),
				onVisit(savers, func(ctx *chain.Context, id uint64, s *saver) error {
					s.Amount += 10
					return visited.Set(ctx, id, true)
				})),
			version("3", chain.Uses(savers, visited), onVisit(savers, oldVisit)),
			`{"amount":12}`,
		},
	}
}

func wantSaver(t *testing.T, r api.Receipt, want string) {
	t.Helper()
	if events := r.Events.List(); len(events) != 1 || string(events[0].Fields) != want {
		t.Errorf("got events %+v, want the saver %s", r.Events, want)
	}
}

// The cluster rolls back after version 2's migration has finished. Simply re-releasing version 1 under a new name must
// be refused.
func TestRollbackOnACluster(t *testing.T) {
	for name, test := range rollbacks() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first := firstSavers("1")
				c := NewCluster(t, 1, first, Options{Virtual: true, Node: func(cfg *processor.Config) {
					cfg.Apps = []chain.App{test.third, firstSavers("old"), test.second, first}
				}})
				n := c.nodes[0]
				release := func(version string) error {
					_, err := n.Upgrades.RehearseUpgrade(t.Context(), adminapi.RehearsalRequest{Version: version, Force: true})
					return errors.Join(err, n.Upgrades.ProposeUpgrade(t.Context(), version, true))
				}
				c.Send("ann", visit{1})
				if err := release("2"); err != nil {
					t.Fatal(err)
				}
				c.AwaitVersion("2")
				c.waitFor("the migration has ended", func() bool { return n.State().Migration() == nil })
				c.Send("ann", visit{1})
				const refusals = 2 // one from the rehearsal and one from the proposal
				if err := release("old"); err == nil ||
					strings.Count(err.Error(), chain.ErrMapChanged.Error()) != refusals {
					t.Fatalf("version 1 under a new name: %v", err)
				}
				if err := release("3"); err != nil {
					t.Fatal(err)
				}
				c.AwaitVersion("3")
				wantSaver(t, c.Send("ann", visit{1}), test.want)
			})
		})
	}
}

// The chain rolls back before version 2's migration has finished, and version 3 completes the migration.
func TestRollbackDuringAMigration(t *testing.T) {
	test := rollbacks()["migrated map"]
	c := New(t, firstSavers("1"), Options{})
	c.Send("ann", visit{1})
	c.Upgrade(test.second)
	c.Wait(chain.StepPause)
	c.Send("ann", visit{1})
	c.Upgrade(test.third)
	if !c.Migrating() {
		t.Fatal("the migration has ended before the rollback")
	}
	wantSaver(t, c.Send("ann", visit{1}), test.want)
	if c.Wait(2 * chain.StepPause); c.Migrating() {
		t.Error("version 3 has not finished the migration")
	}
	wantSaver(t, c.Send("ann", visit{saverCount - 1}), `{"amount":1,"visits":0}`)
}
