package settings

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

// BucketScheme is the prefix of a bucket URL.
const BucketScheme = "s3://"

// IsBucketURL reports whether text is the URL of a bucket and not a file name.
func IsBucketURL(text string) bool { return strings.HasPrefix(text, BucketScheme) }

// ObjectStore holds the address and credentials of an S3-compatible service. The s3 module uses it to open buckets.
type ObjectStore struct {
	// Endpoint is the URL of the service, such as https://s3.example.com:9000. If the scheme is omitted, https is
	// assumed. If Endpoint is empty, Amazon's endpoint for the region is used.
	Endpoint string
	// Region is the region of the bucket. The default is the region in an Amazon Endpoint, or else us-east-1.
	Region string
	// AccessKey, SecretKey and SessionToken are the credentials. Without an AccessKey they are read from the standard
	// AWS environment variables, then from the shared credentials file.
	AccessKey, SecretKey, SessionToken string
	// CA holds the certificate authorities to trust for the service. If it is nil, the system roots are used.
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
		// Do not quote the input, because it may contain credentials.
		return nil, errors.New("must be a URL such as https://s3.example.com:9000, without user, path or query")
	}
	return u, nil
}

var regionPattern = regexp.MustCompile(`^[a-zA-Z0-9-]{1,64}$`)

// CheckRegion returns an error if text is not a well-formed region name. The empty string is accepted.
func CheckRegion(text string) error {
	if text != "" && !regionPattern.MatchString(text) {
		return fmt.Errorf("%q: must consist of letters, digits and dashes", text)
	}
	return nil
}

var (
	bucketPattern = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)
	prefixPattern = regexp.MustCompile(`^[A-Za-z0-9!_.*'()/=+@:,~-]*$`)
)

const maxPrefixBytes = 512

// ParseBucketURL splits s3://BUCKET/PREFIX. The returned prefix is empty or ends with a slash.
func ParseBucketURL(text string) (bucket, prefix string, err error) {
	rest, ok := strings.CutPrefix(text, BucketScheme)
	bucket, prefix, _ = strings.Cut(rest, "/")
	prefix = strings.Trim(prefix, "/")
	if !ok || !bucketPattern.MatchString(bucket) || strings.Contains(bucket, "..") || len(prefix) > maxPrefixBytes ||
		!prefixPattern.MatchString(prefix) || strings.Contains(prefix, "//") {
		return "", "", fmt.Errorf("%s: must be s3://BUCKET or s3://BUCKET/PREFIX",
			RedactURLs(fmt.Sprintf("%.200q", text)))
	}
	for part := range strings.SplitSeq(prefix, "/") {
		if part == "." || part == ".." {
			return "", "", fmt.Errorf("%.200q: the prefix must not contain a . or .. path segment", text)
		}
	}
	if prefix != "" {
		prefix += "/"
	}
	return bucket, prefix, nil
}
