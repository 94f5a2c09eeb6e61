package s3

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const scheme = "s3://"

// IsURL reports whether text is the URL of a bucket and not a file name.
func IsURL(text string) bool { return strings.HasPrefix(text, scheme) }

// Options name the object store and the credentials.
type Options struct {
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

const defaultRegion = "us-east-1"

var regionPattern = regexp.MustCompile(`^[a-zA-Z0-9-]{1,64}$`)

// host returns the endpoint without its scheme, and whether TLS is used.
func (o *Options) host() (string, bool, error) {
	if o.Endpoint == "" {
		if o.region() == defaultRegion {
			return "s3.amazonaws.com", true, nil
		}
		return "s3." + o.region() + ".amazonaws.com", true, nil
	}
	u, err := ParseEndpoint(o.Endpoint)
	if err != nil {
		return "", false, err
	}
	return u.Host, u.Scheme == "https", nil
}

func (o *Options) region() string { return cmp.Or(o.Region, defaultRegion) }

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

// CheckRegion returns an error if text cannot be the name of a region. An empty text is valid.
func CheckRegion(text string) error {
	if text != "" && !regionPattern.MatchString(text) {
		return fmt.Errorf("%q: must consist of letters, digits and dashes", text)
	}
	return nil
}

// ErrNoCredentials is returned when no credentials are configured.
var ErrNoCredentials = errors.New(
	"no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or object_store.access_key and secret_key in " +
		"the config")

// credentials returns the configured credentials, or those of the standard AWS sources.
func (o *Options) credentials() (*credentials.Credentials, error) {
	if o.AccessKey != "" {
		if o.SecretKey == "" {
			return nil, errors.New("the access key has no secret key")
		}
		return credentials.NewStaticV4(o.AccessKey, o.SecretKey, o.SessionToken), nil
	}
	found := credentials.NewChainCredentials([]credentials.Provider{
		&credentials.EnvAWS{},
		&credentials.FileAWSCredentials{},
	})
	v, err := found.GetWithContext(&credentials.CredContext{})
	if err != nil || v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return nil, ErrNoCredentials
	}
	return found, nil
}

var (
	bucketPattern = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)
	prefixPattern = regexp.MustCompile(`^[A-Za-z0-9!_.*'()/=+@:,~-]*$`)
)

const maxPrefixBytes = 512

// parseURL splits s3://BUCKET/PREFIX. The returned prefix is empty or ends with a slash.
func parseURL(text string) (bucket, prefix string, err error) {
	rest, ok := strings.CutPrefix(text, scheme)
	bucket, prefix, _ = strings.Cut(rest, "/")
	prefix = strings.Trim(prefix, "/")
	if !ok || !bucketPattern.MatchString(bucket) || strings.Contains(bucket, "..") || len(prefix) > maxPrefixBytes ||
		!prefixPattern.MatchString(prefix) || strings.Contains(prefix, "//") {
		return "", "", fmt.Errorf("%.200q: must be s3://BUCKET or s3://BUCKET/PREFIX", text)
	}
	for part := range strings.SplitSeq(prefix, "/") {
		if part == "." || part == ".." {
			return "", "", fmt.Errorf("%.200q: the prefix must not contain . or .. as a part", text)
		}
	}
	if prefix != "" {
		prefix += "/"
	}
	return bucket, prefix, nil
}
