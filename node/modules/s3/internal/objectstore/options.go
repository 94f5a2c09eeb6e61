package objectstore

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/baton-ha/baton/config/settings"
)

const defaultRegion = "us-east-1"

// Options specifies the object store and the credentials for it.
type Options settings.ObjectStore

// host returns the endpoint without its scheme, and whether TLS is used.
func (o *Options) host() (string, bool, error) {
	if o.Endpoint == "" {
		if o.region() == defaultRegion {
			return "s3.amazonaws.com", true, nil
		}
		return "s3." + o.region() + ".amazonaws.com", true, nil
	}
	u, err := settings.ParseEndpoint(o.Endpoint)
	if err != nil {
		return "", false, err
	}
	return u.Host, u.Scheme == "https", nil
}

func (o *Options) region() string { return cmp.Or(o.Region, defaultRegion) }

// errNoCredentials is returned when no credentials are configured.
var errNoCredentials = errors.New(
	"no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or object_store.access_key and secret_key in " +
		"the config")

// credentials returns the configured credentials, falling back to the standard AWS environment variables and
// credentials file.
func (o *Options) credentials() (*credentials.Credentials, error) {
	if o.AccessKey != "" {
		if o.SecretKey == "" {
			return nil, errors.New("an access key is configured without a secret key")
		}
		return credentials.NewStaticV4(o.AccessKey, o.SecretKey, o.SessionToken), nil
	}
	found := credentials.NewChainCredentials([]credentials.Provider{
		&credentials.EnvAWS{},
		&credentials.FileAWSCredentials{},
	})
	v, err := found.GetWithContext(&credentials.CredContext{})
	if err != nil || v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return nil, errNoCredentials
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
	rest, ok := strings.CutPrefix(text, settings.BucketScheme)
	bucket, prefix, _ = strings.Cut(rest, "/")
	prefix = strings.Trim(prefix, "/")
	if !ok || !bucketPattern.MatchString(bucket) || strings.Contains(bucket, "..") || len(prefix) > maxPrefixBytes ||
		!prefixPattern.MatchString(prefix) || strings.Contains(prefix, "//") {
		return "", "", fmt.Errorf("%s: must be s3://BUCKET or s3://BUCKET/PREFIX",
			settings.RedactURLs(fmt.Sprintf("%.200q", text)))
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
