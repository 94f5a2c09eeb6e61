package settings

import (
	"fmt"
	"testing"
)

func TestRedactURLs(t *testing.T) {
	const rest, all = " (the rest is hidden)", "(a hidden URL)"
	for text, want := range map[string]string{
		"http://node:7003/": "", "http://localhost:*": "", "s3://bucket/path": "", "postgres://db/baton": "",
		"node1@10.0.0.1:7000": "", "file:keys@2/a.json": "", "sqlite:///var/index": "",
		"https://me:SECRET@node:1":                       "https://node:1" + rest,
		"wss://node/ws/SECRET":                           "wss://node" + rest,
		"postgres://db/baton?password=SECRET":            "postgres://db" + rest,
		"postgres://db/baton?user=me@db&password=SECRET": all,
		"postgres:///baton?password=SECRET":              "postgres://" + rest,
		"https:/node/SECRET":                             "https://" + rest,
		"Hi\nhttps://node/SECRET":                        all,
		"me:SE/CRET@node:7003":                           all,
		"http://me:12/SECRET@node":                       all,
		`http://me:SE"C RET@node`:                        all,
		"me:SECRET@node:7003":                            all,
	} {
		if want == "" {
			want = text
		}
		if got := RedactURLs(fmt.Sprintf("[%q,1]", text)); got != fmt.Sprintf("[%q,1]", want) {
			t.Errorf("%s: %s", text, got)
		}
	}
}
