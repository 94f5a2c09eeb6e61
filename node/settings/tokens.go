package settings

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Scope is a set of permissions of a token.
type Scope uint8

// The scopes. node/docs/ACCESS.md has the routes of each.
const (
	// ScopeSubmit permits to send transactions.
	ScopeSubmit Scope = 1 << iota
	// ScopeRead permits to read all blocks, accounts and events, also by dry runs and from sync.listen.
	ScopeRead
	// ScopeMonitor permits to read the metrics and the state of the members.
	ScopeMonitor
)

func scopeNames() []string { return []string{"submit", "read", "monitor"} }

// ParseScope parses names of scopes that commas separate. The error does not repeat the text.
func ParseScope(text string) (s Scope, err error) {
	for name := range strings.SplitSeq(text, ",") {
		i := slices.Index(scopeNames(), name)
		if i < 0 {
			return 0, errors.New("want scopes among submit, read and monitor, with commas between them")
		}
		s |= 1 << i
	}
	return s, nil
}

// Names returns the names of the scopes in s.
func (s Scope) Names() (names []string) {
	for i, name := range scopeNames() {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// Token describes a bearer token (RFC 6750), without the secret itself.
type Token struct {
	// Name is the client of all requests with the token. Two tokens have the same name while one replaces the other.
	Name  string
	Hash  TokenHash
	Scope Scope
}

// TokenHash is the SHA-256 of a token's secret. A slow hash is not needed, because the secret is random.
type TokenHash [sha256.Size]byte

// HashToken returns the hash of a secret.
func HashToken(secret string) TokenHash { return sha256.Sum256([]byte(secret)) }

// tokenPrefix begins each new secret, so that people and scanners recognise one that has leaked.
const tokenPrefix = "baton_"

// HasSecret reports whether a text contains a secret of [NewToken]. No message may repeat such a text.
func HasSecret(text string) bool { return secretPattern.MatchString(text) }

var secretPattern = regexp.MustCompile(tokenPrefix + `[A-Z2-7]{26}`)

var errTokenName = fmt.Errorf("want a name of 1 to %d letters, digits, dots, dashes or underscores", maxIDBytes)

// NewToken returns a token and its secret of 128 random bits. It returns an error for an invalid name.
func NewToken(name string, scope Scope) (t Token, secret string, err error) {
	if !validID(name) {
		return t, "", errTokenName
	}
	secret = tokenPrefix + rand.Text()
	return Token{Name: name, Hash: HashToken(secret), Scope: scope}, secret, nil
}

// CheckSecret returns an error if a text cannot be sent as a bearer token. The error does not repeat the text.
func CheckSecret(secret string) error {
	if secret == "" || strings.ContainsFunc(secret, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("a token is one word of ASCII characters")
	}
	return nil
}

// String returns the token's line for the file api.auth, without a line feed.
func (t Token) String() string {
	return fmt.Sprintf("%s %x %s", t.Name, t.Hash[:], strings.Join(t.Scope.Names(), ","))
}

// Tokens has the valid tokens by their hashes. Nobody modifies it. Nil means that requests need no token; an empty one
// admits nobody.
type Tokens map[TokenHash]Token

// Fingerprint returns a short text that is the same for equal tokens, "" for nil.
func (t Tokens) Fingerprint() string {
	if t == nil {
		return ""
	}
	var lines []string
	for _, token := range t {
		lines = append(lines, token.String())
	}
	slices.Sort(lines)
	sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
	return hex.EncodeToString(sum[:8])
}

// ParseTokens parses the file api.auth: a line of [Token.String] for each token. # begins a comment. The result is
// not nil. The error names the line and never repeats it, since it may hold a secret by mistake.
func ParseTokens(text string) (Tokens, error) {
	tokens := Tokens{}
	for i, line := range strings.Split(text, "\n") {
		if HasSecret(line) {
			return nil, fmt.Errorf("line %d: it has a token itself, which readers of the file may know now: remove "+
				"it, and make a new one with `token issue --out`", i+1)
		}
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		t, err := parseToken(fields)
		if _, twice := tokens[t.Hash]; err == nil && twice {
			err = errors.New("an earlier line has the same hash")
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		tokens[t.Hash] = t
	}
	return tokens, nil
}

func parseToken(fields []string) (t Token, err error) {
	if len(fields) != 3 {
		return t, errors.New("want a name, the hash of a token and its scopes, as `token issue` prints them")
	}
	if t.Name = fields[0]; !validID(t.Name) {
		return t, errTokenName
	}
	hash, err := hex.DecodeString(fields[1])
	if err != nil || len(hash) != len(t.Hash) {
		return t, errors.New("want the SHA-256 of the token in 64 hex digits, and never the token itself")
	}
	t.Hash = TokenHash(hash)
	t.Scope, err = ParseScope(fields[2])
	return t, err
}
