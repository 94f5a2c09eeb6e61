package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"reflect"
	"strings"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// MapEntry is the JSON value of one key in an application's map, or its absence.
type MapEntry = api.MapEntry

// QueryMap is like [Client.Query], but requests GET /v1/maps/NAME, or the list of maps if name is empty. Use it for
// parameters that [Entries] and [Client.MapEntry] do not offer, such as consistency. It verifies nothing.
func (c *Client) QueryMap(ctx context.Context, name string, args url.Values, response any) error {
	path := "/v1/maps"
	if name != "" {
		path += "/" + url.PathEscape(name)
	}
	if len(args) > 0 {
		path += "?" + args.Encode()
	}
	_, err := c.getInto(ctx, path, response)
	return err
}

var errNoMapName = fmt.Errorf("%w: the map name is empty", chain.ErrNoMap)

// MapEntry returns one entry of a map with a linearizable read. It requests no proof, so the caller must trust the
// node. key is a value of the map's key type, struct{}{} for a chain.Value or a chain.Counter, or a json.RawMessage
// from [Entries]. The fields of a struct are matched by position.
//
// A missing entry is not an error: check Present. An unknown map yields an [*APIError] with the code not_found, and a
// key of the wrong type yields the code malformed.
func (c *Client) MapEntry(ctx context.Context, name string, key any) (MapEntry, error) {
	return mapEntry(ctx, c, name, key, url.Values{})
}

// mapEntry fetches an entry, and labels it with the requested map and key, whatever the response claims.
func mapEntry(ctx context.Context, r MapReader, name string, key any, args url.Values) (e MapEntry, err error) {
	if name == "" {
		return e, errNoMapName
	}
	text, err := formatKey(key)
	if err != nil {
		return e, err
	}
	args.Set("key", string(text))
	if err := r.QueryMap(ctx, name, args, &e); err != nil {
		return MapEntry{}, err
	}
	e.Map, e.Key = name, text
	return e, nil
}

func formatKey(key any) (json.RawMessage, error) {
	if text, ok := key.(json.RawMessage); ok {
		return text, nil
	}
	return chain.FormatMapKey(key)
}

// ProvenMapEntry returns an entry like [Client.MapEntry], and verifies its value or its absence like [Client.State].
// Value is the stored JSON, which lacks any fields that the application has added since it last wrote the entry.
//
// While the map is being migrated, only the entries that have already moved can be proved. For any other key, the
// error is an [*APIError] with Retryable set. If a node claims that such a key is absent, or makes any other claim that
// its Merkle proofs do not support, the error matches [api.ErrBadProof].
func (c *Client) ProvenMapEntry(ctx context.Context, name string, key any) (MapEntry, error) {
	e, err := mapEntry(ctx, c, name, key, url.Values{"proof": {"1"}})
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
// they are proven. The error matches [api.ErrBadProof] or [api.ErrUnknownLayout]. The caller must still authenticate
// that state root, by calling [api.StateProof.Verify] on e.Proof.Schema.
func CheckMapEntry(e MapEntry) (MapEntry, error) {
	bad := func(problem string) (MapEntry, error) {
		return MapEntry{}, fmt.Errorf("map %.80q, key %.80s: %s: %w", e.Map, e.Key, problem, api.ErrBadProof)
	}
	p := e.Proof
	if p == nil {
		return bad("the response contains no proof")
	}
	if err := p.Schema.Header.CheckLayout(); err != nil {
		return MapEntry{}, err
	}
	proof := statemachine.MapProof{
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
