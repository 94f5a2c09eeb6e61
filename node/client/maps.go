package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// Aliases for the JSON types of the HTTP API.
type (
	// MapPage is one page of the entries of an application's map.
	MapPage = api.MapPage
	// MapEntry is the JSON value of one key in an application's map, or its absence.
	MapEntry = api.MapEntry
)

// QueryMap is like [Client.Query], but requests GET /v1/maps/NAME, or the list of maps if name is empty. Use it for
// parameters that [Client.MapPage] and [Client.MapEntry] do not offer, such as consistency. It verifies nothing.
func (c *Client) QueryMap(ctx context.Context, name string, args url.Values, response any) error {
	path := "/v1/maps"
	if name != "" {
		path += "/" + url.PathEscape(name)
	}
	if len(args) > 0 {
		path += "?" + args.Encode()
	}
	text, err := get[json.RawMessage](ctx, c, path, maxStateResponse)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, response); err != nil {
		return fmt.Errorf("get %s: %w", path, err)
	}
	return nil
}

// MapPage returns up to limit entries of a map in key order: 100 if limit is 0, at most 1000, and fewer if they are
// large. Pass an empty cursor for the first page, and then each page's Next until it is empty. Every page is a
// separate linearizable read. An unknown map yields an [*APIError] with the code not_found.
func (c *Client) MapPage(ctx context.Context, name, cursor string, limit int) (page MapPage, err error) {
	if name == "" {
		return page, errNoMapName
	}
	args := url.Values{}
	if cursor != "" {
		args.Set("cursor", cursor)
	}
	if limit != 0 {
		args.Set("limit", strconv.Itoa(limit))
	}
	err = c.QueryMap(ctx, name, args, &page)
	return page, err
}

var errNoMapName = fmt.Errorf("%w: the map name is empty", chain.ErrNoMap)

// MapEntry returns one entry of a map with a linearizable read. It requests no proof, so the caller must trust the
// node. key is a value of the map's key type, struct{}{} for a chain.Value or a chain.Counter, or a json.RawMessage
// from a [MapPage]. The fields of a struct are matched by position.
//
// A missing entry is not an error: check Present. An unknown map yields an [*APIError] with the code not_found, and a
// key of the wrong type yields the code malformed.
func (c *Client) MapEntry(ctx context.Context, name string, key any) (MapEntry, error) {
	return c.mapEntry(ctx, name, key, url.Values{})
}

// mapEntry fetches an entry, and labels it with the requested map and key, whatever the response claims.
func (c *Client) mapEntry(ctx context.Context, name string, key any, args url.Values) (e MapEntry, err error) {
	if name == "" {
		return e, errNoMapName
	}
	text, isJSON := key.(json.RawMessage)
	if !isJSON {
		if text, err = chain.FormatMapKey(key); err != nil {
			return e, err
		}
	}
	args.Set("key", string(text))
	if err := c.QueryMap(ctx, name, args, &e); err != nil {
		return MapEntry{}, err
	}
	e.Map, e.Key = name, text
	return e, nil
}

// ProvenMapEntry returns an entry like [Client.MapEntry], and verifies its value or its absence like [Client.State].
// Value is the stored JSON, which lacks any fields that the application has added since it last wrote the entry.
//
// While the map is being migrated, only the entries that have already moved can be proved. For any other key, the
// error is an [*APIError] with Retryable set. If a node claims that such a key is absent, or makes any other claim that
// its Merkle proofs do not support, the error matches [api.ErrBadProof].
func (c *Client) ProvenMapEntry(ctx context.Context, name string, key any) (MapEntry, error) {
	e, err := c.mapEntry(ctx, name, key, url.Values{"proof": {"1"}})
	if err != nil {
		return MapEntry{}, err
	}
	if e, err = CheckMapEntry(e); err != nil {
		return MapEntry{}, err
	}
	if err := c.verifyProof(ctx, &e.Proof.Schema); err != nil {
		return MapEntry{}, err
	}
	return e, nil
}

// CheckMapEntry checks e against the state root in its proof, and returns it with the key and the value exactly as
// they are proven. The error matches [api.ErrBadProof]. The caller must still authenticate that state root, by calling
// [api.StateProof.Verify] on e.Proof.Schema.
func CheckMapEntry(e MapEntry) (MapEntry, error) {
	bad := func(problem string) (MapEntry, error) {
		return MapEntry{}, fmt.Errorf("map %.80q, key %.80s: %s: %w", e.Map, e.Key, problem, api.ErrBadProof)
	}
	p := e.Proof
	if p == nil {
		return bad("the response contains no proof")
	}
	proof := chain.MapProof{
		App: p.App, Schema: rawNodes(p.Schema.Nodes), Entry: rawNodes(p.Entry), Migration: rawNodes(p.Migration),
		Replacement: rawNodes(p.Replacement),
	}
	proven, err := proof.Verify(p.Schema.Header.StateRoot, e.Map, string(e.Key))
	switch {
	case err != nil:
		return bad(strings.TrimSuffix(err.Error(), ": "+api.ErrBadProof.Error())) // bad appends the same words
	case e.Height != p.Schema.Header.Height:
		return bad("the proof is for another height")
	case e.Present != (proven.Value != nil) || !equalJSON(e.Value, proven.Value):
		return bad("the returned value does not match the proven value")
	}
	if e.Value = proven.Value; proven.Key != nil {
		e.Key = proven.Key
	}
	return e, nil
}

func rawNodes(nodes []api.Hex) [][]byte {
	out := make([][]byte, len(nodes))
	for i, n := range nodes {
		out[i] = n
	}
	return out
}

// equalJSON compares two values regardless of formatting, because a saved response may have been indented.
func equalJSON(a, b []byte) bool {
	decode := func(text []byte, into *any) bool {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		return d.Decode(into) == nil
	}
	var x, y any
	return bytes.Equal(a, b) || decode(a, &x) && decode(b, &y) && reflect.DeepEqual(x, y)
}
