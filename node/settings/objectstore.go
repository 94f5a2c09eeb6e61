package settings

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

// BucketScheme begins the URL of a bucket.
const BucketScheme = "s3://"

// IsBucketURL reports whether text is the URL of a bucket and not a file name.
func IsBucketURL(text string) bool { return strings.HasPrefix(text, BucketScheme) }

// ObjectStore names an object store and the credentials for it. Package node/modules/s3 opens its buckets.
type ObjectStore struct {
	// Endpoint is the store's URL, such as https://s3.example.com:9000. The default scheme is https. The default is
	// Amazon's endpoint for the region.
	Endpoint string
	// Region is the region of the bucket. The default is us-east-1.
	Region string
	// AccessKey, SecretKey and SessionToken are the credentials. Without an AccessKey they are read from the standard
	// AWS environment variables, then from the shared credentials file.
	AccessKey, SecretKey, SessionToken string
	// CA has the certificate authorities that are accepted for the store. Nil means those of the system.
	CA *x509.CertPool
}

// ParseEndpoint parses an endpoint: an https or http URL without a path, or a host with or without a port.
func ParseEndpoint(text string) (*url.URL, error) {
	full := text
	if !strings.Contains(full, "://") {
		full = "https://" + full
	}
	u, err := url.Parse(full)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil ||
		strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" {
		// The error does not repeat the text, which may contain credentials.
		return nil, errors.New("must be a URL such as https://s3.example.com:9000, without user, path or query")
	}
	return u, nil
}

var regionPattern = regexp.MustCompile(`^[a-zA-Z0-9-]{1,64}$`)

// CheckRegion returns an error if text cannot be the name of a region. An empty text is valid.
func CheckRegion(text string) error {
	if text != "" && !regionPattern.MatchString(text) {
		return fmt.Errorf("%q: must consist of letters, digits and dashes", text)
	}
	return nil
}
