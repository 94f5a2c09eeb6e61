package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/cli/flagset"
	"github.com/baton-ha/baton/node/internal/cli/output"
)

// queryCommand holds the flags of `query`, and its client while it runs.
type queryCommand struct {
	program *Program
	cmd     *cobra.Command
	client  *client.Client

	cursor                    string
	limit                     int
	app, local, proof, asJSON bool
}

func newQueryCmd(p *Program) *cobra.Command {
	var nodes APIFlags
	q := &queryCommand{program: p}
	q.cmd = &cobra.Command{
		Use:   "query [MAP [KEY] | QUERY [PARAMETER=VALUE...]]",
		Short: "Read the application's maps and call its queries",
		Long: "query without arguments lists the application's maps and queries. With the name of a map, it prints\n" +
			"a page of entries, one per line. With a key, it prints that entry's value, and fails if there is\n" +
			"none. --json and --proof report a missing entry as \"present\": false instead.\n\n" +
			"Write a key as the listing shows it. A key with several fields is a JSON array, and a single field\n" +
			"needs no quotes. Put -- before a negative number.",
		Example: "  baton query bookings --api http://127.0.0.1:7002\n" +
			"  baton query bookings A1 --api http://127.0.0.1:7002\n" +
			"  baton query prices '[\"gold\",7]' --proof --api http://127.0.0.1:7002\n" +
			"  baton query offers asset=gold --api http://127.0.0.1:7002",
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, c, done, err := nodes.Open(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			q.client = c
			return q.run(ctx, args)
		},
	}
	flags := q.cmd.Flags()
	flags.IntVar(&q.limit, "limit", 100, "entries per page, at most 1000")
	flags.StringVar(&q.cursor, "cursor", "", "continue after the page that printed this cursor")
	flags.BoolVar(&q.proof, "proof", false, "print the entry as JSON with a proof, for the 'proof verify' command")
	flags.BoolVar(&q.local, "local", false, "read the node's own state, which may be stale but needs no leader")
	flags.BoolVar(&q.app, "app", false, "call the application's query even if a map has the same name")
	nodes.Add(q.cmd, p, true, 15*time.Second)
	flagset.AddJSON(q.cmd, &q.asJSON)
	return q.cmd
}

func (q *queryCommand) run(ctx context.Context, args []string) error {
	params := url.Values{}
	if q.local {
		params.Set("consistency", "local")
	}
	var list api.Maps
	if err := q.client.QueryMap(ctx, "", params, &list); err != nil {
		return err
	}
	if len(args) == 0 {
		return output.Result(q.cmd, q.asJSON, list, "%s", formatMapList(list))
	}
	name, args := args[0], args[1:]
	at := slices.IndexFunc(list.Maps, func(m api.MapInfo) bool { return m.Name == name })
	isQuery := slices.ContainsFunc(list.Queries, func(i api.QueryInfo) bool { return i.Name == name })
	if at >= 0 && !q.app {
		if key := list.Maps[at].Key; len(args) == 1 && len(key) == 1 && key[0].Type == "bytes32" {
			args[0] = q.program.resolveAccount(args[0])
		}
		return q.readMap(ctx, name, args, params)
	}
	// Try even an unlisted name, because an application can serve queries without declaring their types.
	err := q.callQuery(ctx, name, args, params)
	if isQuery || q.app || !errors.Is(err, errQueryUsage) && !client.IsCode(err, api.CodeNotFound) {
		return err
	}
	var names []string
	for _, m := range list.Maps {
		names = append(names, m.Name)
	}
	for _, i := range list.Queries {
		names = append(names, i.Name)
	}
	return fmt.Errorf("the application has no map or query %.80q (available: %s)", name,
		cmp.Or(strings.Join(names, ", "), "none"))
}

var errQueryUsage = errors.New("a query takes only arguments of the form PARAMETER=VALUE")

func (q *queryCommand) callQuery(ctx context.Context, name string, args []string, params url.Values) error {
	for _, flag := range []string{"limit", "cursor", "proof"} {
		if q.cmd.Flags().Changed(flag) {
			return fmt.Errorf("--%s applies only to maps: %w", flag, errQueryUsage)
		}
	}
	for _, arg := range args {
		param, value, ok := strings.Cut(arg, "=")
		if !ok {
			return fmt.Errorf("%.80q: %w", arg, errQueryUsage)
		}
		params.Add(param, value)
	}
	var result json.RawMessage
	if err := q.client.Query(ctx, name, params, &result); err != nil {
		return err
	}
	return output.JSON(q.cmd, result)
}

// readMap prints a page or an entry. It leaves it to the node to reject flags that do not belong together.
func (q *queryCommand) readMap(ctx context.Context, name string, args []string, params url.Values) error {
	if q.cmd.Flags().Changed("limit") {
		params.Set("limit", strconv.Itoa(q.limit))
	}
	if q.cursor != "" {
		params.Set("cursor", q.cursor)
	}
	if q.proof {
		params.Set("proof", "1")
	}
	switch len(args) {
	case 0:
		return q.printPage(ctx, name, params)
	case 1:
		params.Set("key", cmp.Or(args[0], `""`))
		return q.printEntry(ctx, name, params)
	}
	return fmt.Errorf("map %s takes one key, but got %d arguments: write several fields as a JSON array", name,
		len(args))
}

func (q *queryCommand) printPage(ctx context.Context, name string, params url.Values) error {
	var page api.MapPage
	if err := q.client.QueryMap(ctx, name, params, &page); err != nil {
		return err
	}
	if q.asJSON {
		return output.JSON(q.cmd, page)
	}
	for _, e := range page.Entries {
		if err := output.JSONLine(q.cmd, e.Key, e.Value); err != nil {
			return err
		}
	}
	switch {
	case page.Next != "":
		return output.Text(q.cmd, "more entries follow: continue with --cursor=%s\n", page.Next)
	case len(page.Entries) == 0:
		return output.Text(q.cmd, "no entries\n")
	}
	return nil
}

func (q *queryCommand) printEntry(ctx context.Context, name string, params url.Values) error {
	var e api.MapEntry
	switch err := q.client.QueryMap(ctx, name, params, &e); {
	case err != nil:
		return err
	case q.asJSON || q.proof:
		return output.JSON(q.cmd, e)
	case !e.Present:
		return fmt.Errorf("map %s has no entry with the key %s", name, e.Key)
	}
	return output.JSONLine(q.cmd, e.Value)
}

func formatMapList(list api.Maps) string {
	if len(list.Maps)+len(list.Queries) == 0 {
		return "the application declares no maps or queries\n"
	}
	rows := []string{"NAME\tKIND\tARGUMENTS"}
	for _, m := range list.Maps {
		kind := "map"
		if len(m.Key) == 0 {
			kind = "value"
		}
		if m.Migrating {
			kind += " (migrating)"
		}
		rows = append(rows, m.Name+"\t"+kind+"\t"+formatMapKey(m.Key))
	}
	for _, q := range list.Queries {
		var params []string
		for _, name := range q.Required {
			params = append(params, name+"=VALUE")
		}
		for _, name := range q.Optional {
			params = append(params, "["+name+"=VALUE]")
		}
		rows = append(rows, q.Name+"\tquery\t"+cmp.Or(strings.Join(params, " "), "-"))
	}
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(w, strings.Join(rows, "\n")) // writing to a strings.Builder cannot fail
	_ = w.Flush()
	return text.String()
}

// formatMapKey describes a key type, such as "string" or "[Asset string, Price uint]".
func formatMapKey(key []api.MapKeyField) string {
	fields := make([]string, len(key))
	for i, f := range key {
		fields[i] = strings.TrimSpace(f.Name + " " + f.Type)
	}
	text := strings.Join(fields, ", ")
	if len(key) > 1 {
		return "[" + text + "]"
	}
	return cmp.Or(text, "-")
}
