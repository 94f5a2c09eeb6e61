package objectstore

import (
	"cmp"
	"errors"
	"net/url"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/baton-ha/baton/config/settings"
)

const defaultRegion = "us-east-1"

// Options specifies the object store and the credentials for it.
type Options settings.ObjectStore

// host returns the endpoint without its scheme, and whether TLS is used.
func (o *Options) host() (string, bool, error) {
	if o.Endpoint == "" {
		if cmp.Or(o.Region, defaultRegion) == defaultRegion {
			return "s3.amazonaws.com", true, nil
		}
		return "s3." + o.Region + ".amazonaws.com", true, nil
	}
	u, err := settings.ParseEndpoint(o.Endpoint)
	if err != nil {
		return "", false, err
	}
	return u.Host, u.Scheme == "https", nil
}

// regionOf returns the configured region, or else the region in an Amazon host such as s3.eu-west-1.amazonaws.com. The
// client library rebuilds such a host from the region.
func (o *Options) regionOf(host string) string {
	return cmp.Or(o.Region, s3utils.GetRegionFromURL(url.URL{Host: host}), defaultRegion)
}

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
