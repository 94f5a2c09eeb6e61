package features

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
)

// typeScript is a Node.js process that runs client.ts.
type typeScript struct {
	cmd       *exec.Cmd
	requests  io.WriteCloser
	responses *bufio.Reader
}

func (w *world) startTypeScript(ctx context.Context) error {
	if w.typeScript != nil {
		return nil
	}
	args := append([]string{"node/test/bench/internal/features/client.ts", w.keyFile()}, w.client.URLs()...)
	cmd := exec.CommandContext(ctx, "node", args...)
	cmd.Stderr = os.Stderr
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut, cmd.Start()); err != nil {
		return err
	}
	w.typeScript = &typeScript{cmd: cmd, requests: in, responses: bufio.NewReader(out)}
	return nil
}

// call runs one of the operations in client.ts.
func (t *typeScript) call(operation string, args []string) error {
	if _, err := fmt.Fprintln(t.requests, operation, strings.Join(args, " ")); err != nil {
		return err
	}
	return discard(t.responses.ReadString('\n'))
}

func (t *typeScript) close() {
	_ = t.requests.Close()
	_ = t.cmd.Wait() // a failure has already failed a row
}

// inTypeScript measures an operation, per argument. Each call has n arguments, so that the pipe adds little. The
// operation first runs unmeasured for three times as long, because V8 compiles code only once it is hot.
func (w *world) inTypeScript(ctx context.Context, operation string, n int, arg func(i int) string) job {
	calls := 0
	call := func(int) error {
		args := make([]string, n)
		for i := range args {
			args[i] = arg(calls*n + i)
		}
		calls++
		return w.typeScript.call(operation, args)
	}
	return func() (Cost, error) {
		if err := w.startTypeScript(ctx); err != nil {
			return Cost{}, err
		}
		warmUp := meter{duration: 3 * w.Duration}.repeat(call)
		return w.baton.with(w.typeScript.cmd.Process.Pid).repeat(call).per(n).after(warmUp.run)()
	}
}

// typeScriptRows compare the TypeScript client with the Go client.
func (w *world) typeScriptRows(ctx context.Context) []row {
	const perCall = 10
	s := w.client.NewSender(w.keys[w.batch()])
	send := func(i int) error { return discard(s.SendOnce(ctx, rand.Text(), w.transferMessage(i))) }
	one := newReference("Go, SendOnce", w.baton.repeat(send))
	page := func(int) string { return strconv.Itoa(w.page()) }
	return []row{
		{"ts: account with proof", w.inTypeScript(ctx, "account", perCall, w.accountHex), w.provenAccount(ctx)},
		{"ts: map entry with proof", w.inTypeScript(ctx, "entry", perCall, w.lot), w.provenEntry(ctx)},
		{"ts: map page", w.inTypeScript(ctx, "page", 1, page), w.mapPage(ctx)},
		{"ts: verified receipt", w.inTypeScript(ctx, "receipt", perCall, w.paymentHash), w.provenAccount(ctx)},
		{"ts: send", w.inTypeScript(ctx, "send", perCall, w.accountHex), one},
		{"ts: sendOnce", w.inTypeScript(ctx, "sendOnce", perCall, w.accountHex), one},
		{
			"ts: send, concurrent", w.inTypeScript(ctx, "sendAll", w.batch(), w.accountHex),
			newReference("Go, concurrent SendOnce", w.concurrently(send)),
		},
	}
}
