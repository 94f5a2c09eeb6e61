package supervise

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/pkg/timerslack"
	"github.com/baton-ha/baton/raftify/pkg/mtls"
)

// These environment variables control the test workers. script lists the actions of each successive worker, separated
// by commas. Several actions of one worker are joined with "+".
const (
	script  = "TEST_WORKER_SCRIPT"
	counter = "TEST_WORKER_COUNTER" // a file to which each worker appends one byte
	target  = "TEST_WORKER_TARGET"
)

const waitTimeout = 2 * time.Minute

func TestMain(m *testing.M) {
	if acts := os.Getenv(script); acts != "" {
		os.Exit(runWorker(strings.Split(acts, ",")))
	}
	m.Run()
}

// runWorker is the main function of a test worker. It performs this worker's actions and returns the exit status.
func runWorker(acts []string) int {
	f, err := os.OpenFile(os.Getenv(counter), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return 90
	}
	before, err := os.ReadFile(f.Name())
	if err != nil || len(before) >= len(acts) {
		return 91
	}
	if _, err := f.WriteString("x"); err != nil {
		return 92
	}
	p, err := Attach(func() { os.Exit(93) })
	if err != nil {
		return 94
	}
	slot := -1
	for act := range strings.SplitSeq(acts[len(before)], "+") {
		err := error(nil)
		switch {
		case strings.HasPrefix(act, "hello:"):
			err = errors.Join(p.SendHello(Hello{Notice: []byte(act[len("hello:"):]), LogLevel: "warn", LogFormat: "json"}),
				p.SetNoticeTargets([]string{os.Getenv(target)}))
		case act == "ready":
			err = errors.Join(p.NotifyReady(), p.PingWatchdog())
		case strings.HasPrefix(act, "status:"):
			err = p.SetStatus(act[len("status:"):])
		case act == "stop":
			<-p.Context(context.Background()).Done()
			err = p.NotifyStopping()
		case strings.HasPrefix(act, "executing:"):
			p.End(slot)
			slot = -1
			if name := act[len("executing:"):]; name != "" {
				slot = p.Begin(fakeHash(name), name, 0)
			}
		case strings.HasPrefix(act, "knows:"):
			known := slices.Sorted(maps.Values(p.Poison()))
			if got := strings.Join(known, ""); got != act[len("knows:"):] {
				err = errors.New("knows " + got)
			}
		case strings.HasPrefix(act, "loops:"):
			ctx := p.Context(context.Background())
			p.ReportHang(fakeHash(act[len("loops:"):]), workHash{}, act[len("loops:"):])
			p.Restart()
			<-ctx.Done()
			_ = p.NotifyExiting()
			return StatusRestart
		case strings.HasPrefix(act, "exit:"): // like an application that calls os.Exit
			return int(act[len("exit:")] - '0')
		case act == "has-timer-slack":
			if slack := timerslack.Current(); slack < timerslack.Slack {
				err = errors.New("the timer slack is " + slack.String())
			}
		case act == "nonsense":
			_, err = p.out.Write([]byte("nonsense\n"))
		case act == "killed":
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		case act == "fails":
			_ = p.NotifyExiting()
			return 1
		case act == "panics":
			return 2
		}
		if err != nil {
			_ = p.NotifyExiting()
			return 95
		}
	}
	_ = p.NotifyExiting()
	return 0
}

// fakeHash returns a fake transaction hash that starts with letter.
func fakeHash(letter string) (tx [32]byte) {
	copy(tx[:], letter)
	return tx
}

// testSupervisor is a supervisor under test, together with the exit notices that it has sent.
type testSupervisor struct {
	*testing.T
	notices <-chan string
	cancel  context.CancelFunc
	ended   chan int
	count   string

	mu     sync.Mutex
	states []string
	log    bytes.Buffer
}

// Write receives the supervisor's log.
func (r *testSupervisor) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(p)
}

func start(t *testing.T, acts ...string) *testSupervisor {
	t.Helper()
	addr, notices := listenForNotices(t)
	ctx, cancel := context.WithCancel(t.Context())
	r := &testSupervisor{
		T: t, notices: notices, cancel: cancel, ended: make(chan int, 1),
		count: filepath.Join(t.TempDir(), "count"),
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		status, err := Run(ctx, Options{
			Command: []string{os.Args[0]}, Stdout: os.Stderr, Stderr: os.Stderr,
			Env: []string{
				script + "=" + strings.Join(acts, ","), counter + "=" + r.count,
				target + "=" + addr,
			},
			Logger: func(string, string) zerolog.Logger { return zerolog.New(r) },
			Notify: func(state string) {
				r.mu.Lock()
				defer r.mu.Unlock()
				r.states = append(r.states, state)
			},
		})
		if err != nil {
			t.Error(err)
		}
		r.ended <- status
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	return r
}

// listenForNotices receives exit notices like a node, until the end of the test.
func listenForNotices(t *testing.T) (addr string, notices <-chan string) {
	t.Helper()
	cert, err := mtls.NewCertificate("node2", ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{"raftify-exit/1"}}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	received := make(chan string, 100)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			if notice, err := io.ReadAll(conn); err == nil {
				received <- string(notice)
			}
			_ = conn.Close()
		}
	}()
	// Use a host name that may also have an IPv6 address, which the supervisor must not prefer.
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	return "localhost:" + port, received
}

// nextNotice returns the next exit notice.
func (r *testSupervisor) nextNotice() string {
	r.Helper()
	select {
	case notice := <-r.notices:
		return notice
	case <-time.After(waitTimeout):
		r.Fatal("no exit notice arrived")
		return ""
	}
}

// workers returns the number of workers started so far.
func (r *testSupervisor) workers() int {
	r.Helper()
	x, err := os.ReadFile(r.count)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		r.Fatal(err)
	}
	return len(x)
}

// end waits for the supervisor to exit, and checks its exit status and the number of workers that it started.
func (r *testSupervisor) end(status, workers int) {
	r.Helper()
	select {
	case got := <-r.ended:
		if got != status {
			r.Errorf("ended with status %d, want %d; log: %s", got, status, r.log.String())
		}
	case <-time.After(waitTimeout):
		r.Fatal("the supervisor does not end")
	}
	if n := r.workers(); n != workers {
		r.Errorf("%d workers were started, want %d", n, workers)
	}
}

// When a worker is killed, the supervisor publishes that worker's exit notice and starts a new worker.
func TestWorkerRestart(t *testing.T) {
	r := start(t, "hello:first+killed", "hello:second+panics", "status:migrating+hello:third+ready+stop")
	if got := r.nextNotice(); got != "first" {
		t.Errorf("heard %q", got)
	}
	if got := r.nextNotice(); got != "second" {
		t.Errorf("heard %q after the first", got)
	}
	r.until("the third serves", func() bool { return slices.Contains(r.states, "READY=1") })
	r.cancel()
	r.end(0, 3)
	if want := []string{"STATUS=migrating", "READY=1", "WATCHDOG=1", "STOPPING=1"}; !slices.Equal(r.states, want) {
		t.Errorf("the service manager was told %q, want %q", r.states, want)
	}
	if got := r.nextNotice(); got != "third" { // a clean exit is published too
		t.Errorf("heard %q after the second", got)
	}
	if n := strings.Count(r.log.String(), "the worker died"); n != 2 {
		t.Errorf("log tells of %d deaths: %s", n, r.log.String())
	}
}

func TestWorkerHasTimerSlack(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has a timer slack")
	}
	start(t, "has-timer-slack+hello:first+killed", "has-timer-slack").end(0, 2)
}

// A supervisor publishes nothing for a worker that has not provided an exit notice. In particular, it does not reuse
// the previous worker's notice.
func TestSchedule29OnlyOfThisVeryChild(t *testing.T) {
	r := start(t, "hello:first+killed", "killed", "killed", "hello:fourth+killed", "stop")
	r.until("the last one runs", func() bool { return r.workers() == 5 })
	r.cancel()
	r.end(0, 5)
	if got := []string{r.nextNotice(), r.nextNotice()}; !slices.Equal(got, []string{"first", "fourth"}) {
		t.Errorf("heard %q, want the first and the fourth notice once each", got)
	}
}

// until polls ok, with r.mu held, until it returns true.
func (r *testSupervisor) until(what string, ok func() bool) {
	r.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	late := time.After(waitTimeout)
	for {
		r.mu.Lock()
		done := ok()
		r.mu.Unlock()
		if done {
			return
		}
		select {
		case <-tick.C:
		case <-late:
			r.Fatalf("never came: %s", what)
		}
	}
}

// In these cases the supervisor does not restart the worker, and exits with the worker's status.
func TestWorkerExitStatus(t *testing.T) {
	for _, tt := range []struct {
		act    string
		status int
	}{{"hello:x", 0}, {"fails", 1}, {"hello:x+fails", 1}, {"panics", 2}} {
		t.Run(tt.act, func(t *testing.T) {
			r := start(t, tt.act)
			r.end(tt.status, 1)
			if len(r.states) > 0 {
				t.Errorf("the service manager was told %q", r.states)
			}
		})
	}
}

// A worker that sends invalid messages keeps running, and its exit notice is still published.
func TestInvalidWorkerMessage(t *testing.T) {
	r := start(t, "hello:first+nonsense+ready+killed", "stop")
	if got := r.nextNotice(); got != "first" {
		t.Errorf("heard %q", got)
	}
	r.until("it is back", func() bool { return r.workers() == 2 })
	r.cancel()
	r.end(0, 2)
	if !strings.Contains(r.log.String(), errBadLine.Error()) {
		t.Errorf("log: %s", r.log.String())
	}
}

func TestLinesAreBounded(t *testing.T) {
	got := 0
	err := readMessages(strings.NewReader("{}\n{\"ready\":true}\n"), func(message) { got++ })
	if err != nil || got != 2 {
		t.Errorf("%d messages, %v", got, err)
	}
	err = readMessages(strings.NewReader(`{"targets":["`+strings.Repeat("x", maxLineBytes)), func(message) {
		t.Error("accepted")
	})
	if err == nil {
		t.Error("a line without end was read")
	}
}

// Work is marked as poison immediately if it hangs, or if the worker exits during it with any status. If the worker is
// killed by a signal, the work is marked only the second time, because the signal may have had an unrelated cause.
func TestPoisonSurvivesWorkerRestart(t *testing.T) {
	r := start(t,
		"hello:1+executing:x+executing:a+panics",
		"hello:2+knows:a+executing:b+killed",
		"hello:3+knows:a+executing:b+killed",
		"hello:4+knows:ab+executing:y+loops:c",
		"hello:5+knows:abc+executing:z+executing:+exit:0", // not during an execution
		"hello:6+knows:abc+executing:d+exit:0",
		"hello:7+knows:abcd+executing:e+exit:1",
		"hello:8+knows:abcde",
	)
	r.end(0, 8)
}

// Each letter is a unit of work that was running when the worker died. Q and R are queries, B is a block, and lowercase
// letters are transactions.
func TestAttributeCrash(t *testing.T) {
	crashes := map[workHash]int{}
	for _, x := range []struct {
		running string
		killed  bool
		found   string
	}{
		{"a", false, "a"},
		{"bc", false, ""},
		{"dc", false, "c"},
		{"ee", false, "e"},
		{"", false, ""},
		{"Q", true, ""},
		{"Q", true, ""},
		{"Qf", false, ""},
		{"Qf", false, "f"},
		{"Q", false, ""},
		{"Q", false, "Q"},
		{"BR", false, ""},
		{"BR", false, "R"},
		{"B", false, ""},
		{"B", false, "B"},
	} {
		c := &poisonTable{}
		p := &Parent{poison: c, slots: freeSlots(c)}
		for _, letter := range x.running {
			p.Begin(fakeHash(string(letter)), string(letter), map[rune]uint8{'Q': 1, 'R': 1, 'B': 2}[letter])
		}
		found := ""
		for _, w := range c.attributeCrash(crashes, !x.killed) {
			found += w.String()
		}
		if found != x.found {
			t.Errorf("running %q: the cause is %q, want %q", x.running, found, x.found)
		}
	}
}

// Each letter is an order of the same group, which was running when the worker died or hung. In each case, the group
// must be blamed after the last order, or never.
func TestGroupIsBlamed(t *testing.T) {
	group := fakeHash("group")
	for name, x := range map[string]struct {
		orders                   string
		hung, killed, background bool
		beside                   string // other running work: a "query", or another account's "handler"
		quiet                    bool   // the crashes are more than forgetAfter apart
		blamed                   bool
	}{
		"crashes":                       {orders: "abc", blamed: true},
		"rare crashes":                  {orders: "abc", quiet: true, blamed: true},
		"hangs":                         {orders: "abc", hung: true, blamed: true},
		"one order":                     {orders: "aaa"},
		"kills":                         {orders: "abcde", killed: true, blamed: true},
		"rare kills":                    {orders: "abcdefgh", killed: true, quiet: true},
		"crashes beside a query":        {orders: "abcde", beside: "query", blamed: true},
		"crashes beside a stranger":     {orders: "aabbcc", beside: "handler", blamed: true},
		"running beside a stranger":     {orders: "abcdefgh", beside: "handler"},
		"fetches that crash":            {orders: "abc", background: true, blamed: true},
		"kills during fetches":          {orders: "abcdefgh", background: true, killed: true},
		"fetches beside a faulty query": {orders: "aabbccdd", background: true, beside: "query"},
		"fetches beside a stranger":     {orders: "aabbccdd", background: true, beside: "handler"},
	} {
		c, crashes := &poisonTable{}, map[workHash]int{}
		for i, letter := range x.orders {
			clear(c.running[:])
			p, order := &Parent{poison: c, slots: freeSlots(c)}, string(letter)
			p.SetGroup(p.Begin(fakeHash(order), order, 0), group, x.background)
			if x.beside != "" {
				p.Begin(fakeHash(x.beside), x.beside, map[string]uint8{"query": 1}[x.beside])
			}
			if x.quiet {
				clear(crashes)
			}
			want := x.blamed && i == len(x.orders)-1
			if !x.hung {
				c.attributeCrash(crashes, !x.killed)
			} else if got := p.ReportHang(fakeHash(order), group, order); got != want {
				t.Errorf("%s: hang %d returns %t, want %t", name, i+1, got, want)
			}
			if _, got := p.Poison()[group]; got != want {
				t.Errorf("%s: after fault %d, the group's blame is %t, want %t", name, i+1, got, want)
			}
		}
	}
}

func TestOldPoisonIsForgotten(t *testing.T) {
	p := &Parent{poison: &poisonTable{}}
	id := func(i int) workHash { return workHash{byte(i), byte(i >> 8)} }
	n := len(p.poison.list)
	for i := range n + 2 {
		p.poison.add(newWorkItem(id(i), "x", 0))
	}
	if known := p.Poison(); len(known) != n || known[id(1)] != "" || known[id(2)] == "" || known[id(n+1)] == "" {
		t.Errorf("%d are known", len(known))
	}
}
