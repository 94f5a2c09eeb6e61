package settings

import (
	"strings"
	"testing"
)

func TestTokens(t *testing.T) {
	token, secret, err := NewToken("shop", ScopeSubmit|ScopeMonitor)
	if err != nil || CheckSecret(secret) != nil || strings.Contains(token.String(), secret) {
		t.Fatalf("%v, %v", token, err)
	}
	line := token.String()
	if got, err := ParseTokens("# all\r\n\n " + line + " # since May\r\n"); err != nil || len(got) != 1 ||
		got[HashToken(secret)] != token {
		t.Errorf("%v, %v", got, err)
	}
	if got, err := ParseTokens(""); got == nil || err != nil {
		t.Errorf("an empty file must admit nobody: %v, %v", got, err)
	}
	for _, bad := range []string{
		secret, "shop " + secret + " read", line + "," + secret, line + ",", line + " read", "!" + line,
		line + "\n" + line, strings.Replace(line, " ", " 00", 1),
	} {
		if _, err := ParseTokens(bad); err == nil || !strings.HasPrefix(err.Error(), "line ") ||
			strings.Contains(err.Error(), secret) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func FuzzParseTokens(f *testing.F) {
	f.Add("shop " + strings.Repeat("ab", 32) + " read,submit # text\n")
	f.Fuzz(func(t *testing.T, text string) {
		tokens, _ := ParseTokens(text)
		for hash, token := range tokens {
			if again, err := ParseTokens(token.String()); err != nil || again[hash] != token {
				t.Errorf("%v: %v", token, err)
			}
		}
	})
}

func TestTokenFileMustNotContainSecret(t *testing.T) {
	token, secret, err := NewToken("shop", ScopeRead)
	if err != nil {
		t.Fatal(err)
	}
	for comment, valid := range map[string]bool{"harmless": true, secret: false} {
		if _, err := ParseTokens(token.String() + " # " + comment); (err == nil) != valid {
			t.Errorf("comment %q: %v", comment, err)
		}
	}
}
