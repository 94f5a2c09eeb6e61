package statemachine

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/baton-ha/baton/node/chain"
)

// panicError is the error that results from a recovered panic in an App.
type panicError struct {
	text  string
	stack []byte
}

// Error returns the panic message, which is the same on every node if the App is deterministic.
func (e *panicError) Error() string { return "the application panicked: " + e.text }

// panicText formats a panic value as a single line. For most types it prints only the type name, so that the result
// contains no pointer addresses.
func panicText(v any) string {
	text := fmt.Sprintf("%T", v)
	switch v.(type) {
	case error, string, fmt.Stringer, bool, int, uint, int64, uint64:
		text = fmt.Sprint(v) // Sprint recovers from panics in methods
	}
	text, _, _ = strings.Cut(text, "\n")
	return strings.ToValidUTF8(text, "?")
}

// recoverPanic calls a function of an App and returns its error, converting a panic into a panicError. A panic inside a
// Context method comes from this package or from the store, so it is not recovered and crashes the process, even if
// the App tries to recover from it. o is nil if the function receives no Context.
func recoverPanic(o *overlay, method func() error) (err error) {
	defer func() {
		if o != nil && o.inContextCall {
			return
		}
		if v := recover(); v != nil {
			err = &panicError{text: panicText(v), stack: debug.Stack()}
		}
	}()
	err = method()
	invariant(o == nil || !o.inContextCall, "the application recovered from a panic raised by the executor")
	return err
}

// errAppExited reports that an App called runtime.Goexit.
var errAppExited = errors.New("the application called runtime.Goexit")

// callDecode decodes one message. Except for the built-in Ledger, the App runs on a separate goroutine, so that a call
// to runtime.Goexit cannot terminate the caller, which may be serving a client request.
func (c *appCode) callDecode(typ string, f *chain.Fields) (any, error) {
	if c.isLedger { // Ledger is trusted, so avoid the cost of a goroutine per message
		return c.safeDecode(typ, f)
	}
	var decoded any
	err := errAppExited
	done := make(chan struct{})
	go func() {
		defer close(done)
		decoded, err = c.safeDecode(typ, f)
	}()
	<-done
	return decoded, err
}

func (c *appCode) safeDecode(typ string, f *chain.Fields) (decoded any, err error) {
	err = recoverPanic(nil, func() (err error) {
		decoded, err = internals.Decode(c.app.Handlers, typ, f)
		return err
	})
	return decoded, err
}

// executeMessage executes one message.
func (ex *execution) executeMessage(ctx *callContext, m txMessage) error {
	if m.builtin != nil {
		return m.builtin.execute(ex, ctx)
	}
	return ex.callApp(func() error { return internals.Execute(ex.code.app.Handlers, ctx.public(), m.public()) })
}

// callApp calls an App function that receives a Context. It converts a panic into an error, and sets appExited if the
// goroutine exits instead of returning.
func (ex *execution) callApp(method func() error) error {
	returned := false
	defer ex.overlay.setInHandler(ex.overlay.inHandler)
	ex.overlay.setInHandler(true)
	defer func() { ex.appExited = !returned && !ex.overlay.inContextCall }()
	ex.overlay.fatal = nil
	err := recoverPanic(ex.overlay, method)
	returned = true
	return cmp.Or(ex.overlay.fatal, err)
}

// AppStacks returns the stack traces of the goroutines that are running a handler, a hook or a migration.
func AppStacks() string {
	caller := runtime.FuncForPC(reflect.ValueOf((*execution).callApp).Pointer()).Name()
	buf := make([]byte, 1<<20)
	var found []string
	for stack := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if strings.Contains(stack, caller) {
			found = append(found, stack)
		}
	}
	return strings.Join(found, "\n\n")
}

// forEach calls do(i) for i from 0 to n-1, stopping at the first error. do runs on a separate goroutine, because the
// App may exit it through runtime.Goexit. In that case forEach rolls back the current transaction, uses the result of
// exited in place of the result of do, and continues on a new goroutine.
func (ex *execution) forEach(n int, do func(i int) error, exited func(i int, fault *TxError) error) error {
	var err error
	for i := 0; i < n && err == nil; i++ {
		done := make(chan struct{})
		go func() {
			finished := false
			defer func() {
				if finished || ex.appExited { // otherwise we are panicking, and the caller must not continue
					close(done)
				}
			}()
			for ; i < n && err == nil; i++ {
				err = do(i)
			}
			finished = true
		}()
		<-done
		if ex.appExited {
			ex.appExited = false
			ex.overlay.rollback()
			if err = ex.overlay.err; err == nil {
				err = exited(i, ex.goexitError())
			}
		}
	}
	return err
}

// goexitError returns the fault for a transaction whose goroutine exited: either it exceeded the access limit, or the
// App called runtime.Goexit.
func (ex *execution) goexitError() *TxError {
	stack := ex.overlay.exhausted
	if stack == nil {
		return rejectf(codeAppFailed, "%v", errAppExited)
	}
	ex.overlay.exhausted = nil
	fault := rejectf(codeAccessLimit, "the transaction exceeds the limit of %d state accesses (every %d bytes "+
		"written or %d bytes read count as one access)",
		ex.overlay.accessLimit, bytesPerAccess, readBytesPerAccess)
	fault.Stack = stack
	return fault
}
