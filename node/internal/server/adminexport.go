package server

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"time"

	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// exportWriteTimeout is the deadline for each write of an export. It is generous because the client may stop reading
// while it uploads the previous part.
const exportWriteTimeout = 10 * time.Minute

// getExport handles GET /export?from=H&to=H&state=1. It streams an archive, whose format lets the client detect
// truncation.
func (a *Admin) getExport(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	from, badFrom := heightParam(query, "from")
	to, badTo := heightParam(query, "to")
	if err := cmp.Or(badFrom, badTo); err != nil {
		return err
	}
	return a.stream(w, func(out io.Writer) error {
		return a.backend.Export(r.Context(), out, from, to, query.Get("state") == "1")
	})
}

// stream sends the output of write as a binary response of any length, renewing the write deadline as it goes.
func (a *Admin) stream(w http.ResponseWriter, write func(io.Writer) error) error {
	buf := bufio.NewWriterSize(&deadlineWriter{w}, 1<<20)
	w.Header().Set("Content-Type", "application/octet-stream")
	err := write(buf)
	if err == nil {
		err = buf.Flush()
	}
	if err != nil {
		a.log.Warn().Err(err).Msg("export failed")
	}
	return err
}

// deadlineWriter resets the response's write deadline before each write.
type deadlineWriter struct{ w http.ResponseWriter }

func (d *deadlineWriter) Write(b []byte) (int, error) {
	resetDeadline(d.w, exportWriteTimeout)
	return d.w.Write(b)
}

// maxProfileTime bounds the duration of a CPU profile or trace.
const maxProfileTime = 5 * time.Minute

// getProfile handles GET /debug/pprof/{name}. "profile" records a CPU profile and "trace" an execution trace, both for
// ?seconds (default 10). Any other name selects a snapshot of a runtime profile, such as heap or goroutine, and
// ?debug=1 returns it as text. Profiles are served only on the admin socket, because they expose memory contents and
// cost CPU time.
func (a *Admin) getProfile(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")
	number := func(key string, def, maximum int) (int, error) {
		text := cmp.Or(r.URL.Query().Get(key), strconv.Itoa(def))
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 || n > maximum {
			return 0, apierror.Malformed(fmt.Sprintf("%s is %s: must be 0 to %d", key, quote(text), maximum))
		}
		return n, nil
	}
	seconds, badSeconds := number("seconds", 10, int(maxProfileTime.Seconds()))
	debug, badDebug := number("debug", 0, 2)
	if err := cmp.Or(badSeconds, badDebug); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	begin, end := pprof.StartCPUProfile, pprof.StopCPUProfile
	switch name {
	case "profile":
	case "trace":
		begin, end = trace.Start, trace.Stop
	default:
		p := pprof.Lookup(name)
		if p == nil {
			return apierror.NotFound("unknown profile " + quote(name))
		}
		return p.WriteTo(w, debug)
	}
	if err := begin(w); err != nil {
		return apierror.Unavailable("another profile is already being recorded")
	}
	defer end()
	wait.Sleep(r.Context(), time.Duration(seconds)*time.Second)
	return nil
}
