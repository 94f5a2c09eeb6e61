package config

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/pkg/mtls"
)

func TestCertificateMustMatchKey(t *testing.T) {
	c, err := baton.Load(configFile(t))
	if err != nil {
		t.Fatal(err)
	}
	c.API.TLSCert, c.API.TLSKey = "cert.pem", "keys/key.pem"
	own := NewKey()
	for _, key := range []ed25519.PrivateKey{own, NewKey()} {
		cert, certErr := mtls.NewCertificate("api", own)
		der, keyErr := x509.MarshalPKCS8PrivateKey(key)
		if err := errors.Join(certErr, keyErr); err != nil {
			t.Fatal(err)
		}
		writeSecret(t, c.Paths().TLSCert, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})))
		writeSecret(t, c.Paths().TLSKey, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
		if _, err := baton.OpenFiles(c); (err == nil) != key.Equal(own) {
			t.Errorf("key matches = %t, but OpenFiles returned %v", key.Equal(own), err)
		}
	}
}

func TestBackupKeyMustNameGenesis(t *testing.T) {
	path, source := filepath.Join(t.TempDir(), "backup.key"), block.Hash{1}
	data, _ := NewBackupKey(source)
	writeSecret(t, path, string(data))
	if key, err := baton.LoadBackupKey(path); err != nil || key.Source != source {
		t.Fatalf("genesis %s, %v", key.Source, err)
	}
	_, rest, _ := strings.Cut(string(data), "\n")
	writeSecret(t, path, rest)
	if _, err := baton.LoadBackupKey(path); err == nil {
		t.Error("a key without the genesis hash was accepted")
	}
}
