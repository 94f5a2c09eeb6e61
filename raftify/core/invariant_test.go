package core

import (
	"fmt"
	"strings"
	"testing"
)

// No input lowers the term, so the test does it in the place of a bug.
func TestStepThatLowersTheTermPanics(t *testing.T) {
	const stored, current = 3, 5
	var now Instant
	for name, step := range map[string]func(*Core){
		"Tick":    func(c *Core) { c.Tick(now) },
		"Step":    func(c *Core) { _ = c.Step(now, Message{}) },
		"Admit":   func(c *Core) { c.Admit(now, Header{}, false) },
		"Durable": func(c *Core) { c.Durable(now, c.hseq) },
		"Process": func(c *Core) { c.Process(now) },
	} {
		t.Run(name, func(t *testing.T) {
			hook := &BasicHook{}
			c, err := New(Options{
				State:  HardState{ID: "a", Inc: Inc{1}, Boot: 1, Term: stored},
				Timing: DefaultTiming(1), Rand: func(int64) int64 { return 0 }, Hook: hook,
			})
			if err != nil {
				t.Fatal(err)
			}
			hook.Command(Command{Kind: CmdObserveTerm, Term: current})
			c.Process(now)
			c.Ready()

			c.hs.Term--
			defer func() {
				const want = "I2: term fell from 5 to 4"
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("recovered %s, want %s", got, want)
				}
			}()
			step(c)
		})
	}
}
