package apptest

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// Parallel tests read time.Local, so the check must never change it in their process.
func TestLocalZoneIsUnchanged(t *testing.T) {
	t.Parallel()
	CheckTimeZones(t)
	zones := map[string]bool{}
	app := newBank("1", chain.On("seat", func(*chain.Context, seat) error {
		zones[time.Local.String()] = true
		return nil
	}))
	New(t, app, Options{}).Send("ann", seat{})
	if changed := len(zones) > 1; changed != inZoneSubprocess() {
		t.Errorf("the handler ran in the zones %v", zones)
	}
}

func TestZoneDependenceIsReported(t *testing.T) {
	for name, message := range map[string]any{"transaction": faulty{"zone"}, "timer (scheduled)": later{"zone"}} {
		t.Run(name, func(t *testing.T) {
			c := New(t, newMarket(), options())
			if _, scheduled := message.(later); scheduled {
				c = New(t, newBank("1"), Options{})
			}
			c.Send("ann", message)
			c.Wait(time.Hour)
			if inZoneSubprocess() {
				return
			}
			err := runZoneSubprocess(t)
			for _, want := range []string{"not deterministic", `the key "day"`, "a different local time zone"} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want %s", err, want)
				}
			}
		})
	}
}

// The check must not pass merely because the subprocess found no test to run.
func TestZoneCheckRequiresStableName(t *testing.T) {
	t.Run(fmt.Sprint(os.Getpid()), func(t *testing.T) {
		if err := runZoneSubprocess(t); err == nil || !strings.Contains(err.Error(), "cannot repeat") {
			t.Errorf("got %v, want an error about the name", err)
		}
	})
}
