package settings

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	quotedString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	// urlLike matches strings that look like a URL, including URLs with a mistyped scheme and strings of the form
	// user:password@host:port.
	urlLike = regexp.MustCompile(`://|^(?i:https?):|^\w+:.*@.*:\d`)
)

// splitUserInfo returns the text between the scheme and the last @, which is what a person who pastes a password into
// a URL means by the user info, and the text after it. A URL parser may end the user info earlier.
func splitUserInfo(text string) (userInfo, rest string) {
	_, rest, _ = strings.Cut(text, "://")
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		return rest[:at], rest[at+1:]
	}
	return "", rest
}

// hasPassword reports whether user info has the form USER:PASSWORD.
func hasPassword(userInfo string) bool {
	user, _, ok := strings.Cut(userInfo, ":")
	return ok && !strings.Contains(user, "/")
}

// errUnescaped describes a valid URL, in the style of [FieldError.Want].
var errUnescaped = errors.New("a URL with percent-encoded special characters: write / ? # and @ in a user name or " +
	"password as %2F %3F %23 and %40, and any @ after the host as %40")

// CheckPassword returns an error if a parser would take part of the URL's password for a host, a path or a query.
// Connection errors quote those parts, so the password would reach the log. The error does not contain the URL.
func CheckPassword(text string) error {
	userInfo, _ := splitUserInfo(text)
	misread := hasPassword(userInfo) && strings.ContainsAny(userInfo, "/?#")
	if strings.HasPrefix(text, "postgres") { // like libpq, the driver ends the user info at the first @ or slash
		_, query, _ := strings.Cut(userInfo, "?")
		misread = strings.Contains(userInfo, "@") || strings.Contains(query, "password=") ||
			hasPassword(userInfo) && strings.Contains(userInfo, "/")
	}
	if misread {
		return errUnescaped
	}
	return nil
}

// URLPasswords returns the passwords of the URLs inside the double-quoted strings of text, which may be JSON.
func URLPasswords(text string) (found []string) {
	for _, quoted := range quotedString.FindAllString(text, -1) {
		userInfo, rest := splitUserInfo(quoted[1 : len(quoted)-1])
		if hasPassword(userInfo) {
			found = append(found, userInfo)
		}
		if _, query, _ := strings.Cut(userInfo+"@"+rest, "?"); strings.Contains(query, "password=") {
			found = append(found, query)
		}
	}
	return found
}

// MayContainAPIKey reports whether [RedactURLs] would hide any part of a URL.
func MayContainAPIKey(text string) bool { return redactURL(text) != text }

// RedactURLs redacts the URLs inside the double-quoted strings of text, which may be JSON. It hides the parts that
// could contain a password or an API key: the user info, the query, and the path unless it is a database name or a
// bucket prefix. A redacted URL is deliberately invalid, so validation catches it if it is copied back into a config.
func RedactURLs(text string) string {
	return quotedString.ReplaceAllStringFunc(text, func(quoted string) string {
		value := quoted[1 : len(quoted)-1] // not unescaped: a URL with escapes is partly or fully hidden
		if redacted := redactURL(value); redacted != value {
			return strconv.Quote(redacted)
		}
		return quoted
	})
}

// redactURL redacts one value. It returns the value unchanged if it is harmless, or is not a URL.
func redactURL(value string) string {
	if !urlLike.MatchString(value) {
		return value
	}
	u, err := url.Parse(strings.TrimSuffix(value, ":*")) // strip the wildcard port of api.origins
	// A password that contains a slash or a question mark would be parsed as a host and a path, so hide the whole URL
	// if an @ appears after the host.
	if err != nil || u.Opaque != "" || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
		return "(a hidden URL)"
	}
	harmlessPath := strings.Trim(u.Path, "/") == "" ||
		slices.Contains([]string{"postgres", "postgresql", "sqlite", "s3"}, u.Scheme)
	if harmlessPath && u.User == nil && u.RawQuery == "" && u.Fragment == "" {
		return value
	}
	return u.Scheme + "://" + u.Host + " (the rest is hidden)"
}

// CheckEndpoint returns an error unless text is a valid URL of an outside service, such as a webhook or a JSON-RPC
// provider. Unlike the URLs of baton nodes, it may contain a query and a password. The error does not contain the URL.
func CheckEndpoint(text string) error {
	if err := CheckPassword(text); err != nil {
		return err
	}
	if u, err := url.Parse(text); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return errors.New("an http or https URL")
	}
	return nil
}
