package timerslack

import (
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestRaise(t *testing.T) {
	runtime.LockOSThread() // the thread ends with the test, so its slack affects nothing else
	for _, tc := range []struct {
		before, want time.Duration
		changed      bool
	}{
		{before: 50 * time.Microsecond, want: Slack, changed: true},
		{before: Slack, want: Slack},
		{before: time.Millisecond, want: time.Millisecond},
	} {
		if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(tc.before), 0, 0, 0); err != nil {
			t.Fatal(err)
		}
		if changed := Raise(); changed != tc.changed || Current() != tc.want {
			t.Errorf("from %v: Raise returned %t and set %v, want %t and %v", tc.before, changed, Current(),
				tc.changed, tc.want)
		}
	}
}
