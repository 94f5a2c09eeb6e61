package parallel

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
)

func TestSmallJobsStayOnOneGoroutine(t *testing.T) {
	for _, c := range []struct {
		workers     Workers
		units, want int
	}{
		{Workers{}, 1000, 1},
		{Workers{Count: 1, MinPart: 16}, 1000, 1},
		{Workers{Count: 8, MinPart: 16}, 0, 1},
		{Workers{Count: 8, MinPart: 16}, 31, 1},
		{Workers{Count: 8, MinPart: 16}, 32, 2},
		{Workers{Count: 8, MinPart: 16}, 1000, 8},
	} {
		if got := c.workers.For(c.units); got != c.want {
			t.Errorf("%+v for %d units: %d goroutines, want %d", c.workers, c.units, got, c.want)
		}
	}
}

func TestRunPanicsIfAWorkerExits(t *testing.T) {
	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "runtime.Goexit") {
			t.Errorf("recovered %q", got)
		}
	}()
	var started sync.WaitGroup
	started.Add(2)
	Run(2, 2, func(int) {
		started.Done()
		started.Wait()
		if !strings.Contains(string(debug.Stack()), "testing.tRunner") { // not the caller's goroutine
			runtime.Goexit()
		}
	})
}

func TestRunPanicsInCaller(t *testing.T) {
	defer func() {
		if got := fmt.Sprint(recover()); !strings.HasPrefix(got, "parser bug\n") || !strings.Contains(got, t.Name()) {
			t.Errorf("recovered %q, want the message and its stack trace", got)
		}
	}()
	var started sync.WaitGroup
	started.Add(2)
	Run(2, 2, func(int) {
		started.Done()
		started.Wait() // ensures that one call runs on another goroutine
		panic("parser bug")
	})
}
