package server_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestOpenAPIIsComplete catches a route whose declaration is incomplete, without requiring Node.js. node/test/browser
// goes further, and runs a validator on the document and on responses from real nodes.
func TestOpenAPIIsComplete(t *testing.T) {
	a := do(t, "GET", serve(t, newBackend(1), nil)+"/v1/openapi.json", "")
	var d struct {
		Paths map[string]map[string]struct {
			OperationID, Summary string
			Parameters           []struct {
				Name, In, Description string
				Schema                map[string]any
			}
		}
		Components struct {
			Schemas map[string]struct{ Description string }
		}
	}
	if err := json.Unmarshal([]byte(a.body), &d); err != nil || len(d.Paths) == 0 {
		t.Fatalf("%v: %.200s", err, a.body)
	}
	names := map[string]bool{"": true}
	for path, methods := range d.Paths {
		for _, op := range methods {
			rest := path
			for _, p := range op.Parameters {
				rest = strings.Replace(rest, "{"+p.Name+"}", "", 1)
				if p.Description == "" || p.Schema == nil {
					t.Errorf("%s: the parameter %s needs doc and value", path, p.Name)
				}
			}
			if names[op.OperationID] || op.Summary == "" || strings.Contains(rest, "{") {
				t.Errorf("%s needs a name of its own, a summary, and a param for each wildcard", path)
			}
			names[op.OperationID] = true
		}
	}
	for _, ref := range regexp.MustCompile(`"#/components/schemas/(.*?)"`).FindAllStringSubmatch(a.body, -1) {
		if _, ok := d.Components.Schemas[ref[1]]; !ok {
			t.Errorf("there is no schema %s", ref[1])
		}
	}
	if got := d.Components.Schemas["Receipt"].Description; !strings.HasPrefix(got, "Receipt is ") {
		t.Errorf("the comment of Receipt is %q", got)
	}
}

// TestOpenAPIResponsesAreTyped checks what openapi-python-client needs in order to parse a response. It ignores
// alternatives inside an allOf, and picks the first alternative whose required fields are present.
func TestOpenAPIResponsesAreTyped(t *testing.T) {
	type schema struct {
		Ref        string `json:"$ref"`
		AnyOf      []schema
		Items      *schema
		Required   []string
		Properties map[string]any
	}
	var d struct {
		Paths map[string]map[string]struct {
			OperationID string
			Responses   map[string]struct {
				Content map[string]struct{ Schema schema }
			}
		}
		Components struct{ Schemas map[string]schema }
	}
	body := do(t, "GET", serve(t, newBackend(1), nil)+"/v1/openapi.json", "").body
	if err := json.Unmarshal([]byte(body), &d); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(body, `"allOf"`) {
		t.Error("the document contains an allOf")
	}
	shadows := func(earlier, later string) bool {
		first, named := d.Components.Schemas[earlier]
		return named && !slices.ContainsFunc(first.Required, func(field string) bool {
			return d.Components.Schemas[later].Properties[field] == nil
		})
	}
	var typeOf func(schema) string
	typeOf = func(s schema) string {
		if s.Items != nil {
			return "list[" + typeOf(*s.Items) + "]"
		}
		if s.Ref != "" {
			return strings.TrimPrefix(s.Ref, "#/components/schemas/")
		}
		var names []string
		for _, alternative := range s.AnyOf {
			name := typeOf(alternative)
			for _, earlier := range names {
				if shadows(earlier, name) {
					t.Errorf("a generated client would parse %s as %s", name, earlier)
				}
			}
			names = append(names, name)
		}
		return strings.Join(names, " | ")
	}
	types := map[string]string{}
	for _, methods := range d.Paths {
		for _, op := range methods {
			for status, response := range op.Responses {
				types[op.OperationID+" "+status] = typeOf(response.Content["application/json"].Schema)
			}
		}
	}
	for response, want := range map[string]string{
		"submit 200": "Receipt | DryRun | list[Receipt | Accepted | ErrorBody]", "submit 202": "Accepted",
	} {
		if got := types[response]; got != want {
			t.Errorf("%s has the type %q, want %q", response, got, want)
		}
	}
}
