package api

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
)

// exportWriteTimeout is how long a reader may take for each write of an export. The reader may be uploading the
// previous part.
const exportWriteTimeout = 10 * time.Minute

// getExport answers GET /export?from=H&to=H&state=1 with an archive. The reader detects an archive that was cut off.
func (a *Admin) getExport(w http.ResponseWriter, r *http.Request) error {
	query, err := parseQuery(r)
	if err != nil {
		return err
	}
	var from, to block.Height
	if text := query.Get("from"); text != "" {
		if from, err = parseHeight("from", text); err != nil {
			return err
		}
	}
	if text := query.Get("to"); text != "" {
		if to, err = parseHeight("to", text); err != nil {
			return err
		}
	}
	buf := bufio.NewWriterSize(&deadlineWriter{w}, 1<<20)
	w.Header().Set("Content-Type", "application/octet-stream")
	err = a.backend.Export(r.Context(), buf, from, to, query.Get("state") == "1")
	if err == nil {
		err = buf.Flush()
	}
	if err != nil {
		a.log.Warn().Err(err).Msg("export failed")
	}
	return err
}

// deadlineWriter starts a new deadline for each write.
type deadlineWriter struct{ w http.ResponseWriter }

func (d *deadlineWriter) Write(b []byte) (int, error) {
	resetDeadline(d.w, exportWriteTimeout)
	return d.w.Write(b)
}

// AdminExport requests an archive of final blocks from the node whose data folder is dataDir, with the state if state
// is true. From 0 means the first stored block, to 0 the newest final one. The caller must verify and close the
// archive. The error is [ErrNoAdmin] or contains the node's [*Error].
func AdminExport(ctx context.Context, dataDir string, from, to uint64, state bool) (io.ReadCloser, error) {
	query := url.Values{}
	if from > 0 {
		query.Set("from", strconv.FormatUint(from, 10))
	}
	if to > 0 {
		query.Set("to", strconv.FormatUint(to, 10))
	}
	if state {
		query.Set("state", "1")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://admin/export?"+query.Encode(), http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := AdminClient(dataDir).Do(req)
	if err != nil {
		return nil, fmt.Errorf("export: %w", err)
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	data, err := io.ReadAll(io.LimitReader(resp.Body, adminBodyBytes))
	if err != nil {
		return nil, fmt.Errorf("export: %w", err)
	}
	var answer wire.ErrorBody
	if json.Unmarshal(data, &answer) != nil || answer.Error.Message == "" {
		return nil, fmt.Errorf("export: the node answered %s", resp.Status)
	}
	return nil, fmt.Errorf("export: the node refused: %w",
		&Error{Status: resp.StatusCode, Code: answer.Error.Code, Message: answer.Error.Message})
}

// maxProfileTime bounds the duration of a CPU profile or trace.
const maxProfileTime = 5 * time.Minute

// getProfile answers GET /debug/pprof/{name}. "profile" is a CPU profile and "trace" an execution trace, both over
// ?seconds (default 10). Any other name is a current profile of the runtime, such as heap or goroutine; ?debug=1 gives
// text. Only the admin socket serves profiles, because they show memory contents and cost CPU time.
func (a *Admin) getProfile(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")
	number := func(key string, def, most int) (int, error) {
		text := r.URL.Query().Get(key)
		if text == "" {
			return def, nil
		}
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 || n > most {
			return 0, Malformed(fmt.Sprintf("%s is %s: must be 0 to %d", key, quote(text), most))
		}
		return n, nil
	}
	seconds, err := number("seconds", 10, int(maxProfileTime.Seconds()))
	if err != nil {
		return err
	}
	debug, err := number("debug", 0, 2)
	if err != nil {
		return err
	}
	over := time.Duration(seconds) * time.Second
	w.Header().Set("Content-Type", "application/octet-stream")
	begin, end := pprof.StartCPUProfile, pprof.StopCPUProfile
	switch name {
	case "profile":
	case "trace":
		begin, end = trace.Start, trace.Stop
	default:
		p := pprof.Lookup(name)
		if p == nil {
			return NotFound("there is no profile " + quote(name))
		}
		return p.WriteTo(w, debug)
	}
	if err := begin(w); err != nil {
		return Unavailable("another profile is being taken")
	}
	defer end()
	timer := time.NewTimer(over)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.Context().Done():
	}
	return nil
}
