package ethkey

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/client/keyfile"
)

// writeKeyFile writes data to a new file with the given mode, and returns its path.
func writeKeyFile(t *testing.T, data []byte, mode os.FileMode) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key.json")
	if err := config.WriteNewFile(path, data, mode); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestWalletKeyFile(t *testing.T) {
	baton := config.Program{Name: "baton"}
	key, other := testKey(t, 1), testKey(t, 2)
	data := config.EncodeWalletKey(key)
	path := writeKeyFile(t, data, 0o600)
	got, err := baton.LoadWalletKey(path)
	if err != nil || got.Address() != key.Address() || config.CheckSecret(data) != nil {
		t.Fatalf("%v", err)
	}
	if _, err := baton.LoadKey(path); err == nil || !strings.Contains(err.Error(), "type is") {
		t.Errorf("as an Ed25519 key: %v", err)
	}
	mixed := strings.Replace(string(data),
		chain.EVMAccount(key.Address()).String(), chain.EVMAccount(other.Address()).String(), 1)
	if _, err := baton.LoadWalletKey(writeKeyFile(t, []byte(mixed), 0o600)); !errors.Is(err, keyfile.ErrMismatch) {
		t.Errorf("with another public key: %v", err)
	}
}

// Clients load the wallet key files that package config writes.
func TestClientLoadsWalletKey(t *testing.T) {
	wallet := testKey(t, 7)
	got, err := client.LoadKey(writeKeyFile(t, config.EncodeWalletKey(wallet), 0o440))
	if err != nil || !reflect.DeepEqual(got, wallet) {
		t.Errorf("got %T, %v, want the key that was written", got, err)
	}
}

// On chains with a bridge, an external wallet's key can sign transactions for its own account.
func TestBuildWithAWallet(t *testing.T) {
	wallet, err := GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	transfer := client.Transfer{To: config.PublicKey(config.NewKey()), Amount: "5"}
	tx, err := client.BuildTransfer(client.Chain{ID: "c"}, wallet, 0, transfer)
	a := wallet.Address()
	if err != nil || !VerifyText(a, block.TxSignedBytes(tx.Payload), tx.Signature) ||
		VerifyText(ethsig.Address{}, block.TxSignedBytes(tx.Payload), tx.Signature) {
		t.Fatal("signature", err)
	}
	want := fmt.Sprintf(`"public_key":"%s%x"`, strings.Repeat("0", 24), a[:])
	if !strings.Contains(string(tx.Payload), want) {
		t.Errorf("got %s, want %s", tx.Payload, want)
	}
}

// TestCosignIgnoresInvalidSignatures verifies that only a wallet's own, valid signature stops it from signing again.
func TestCosignIgnoresInvalidSignatures(t *testing.T) {
	wallet := testKey(t, 2)
	tx, err := client.Cosign(block.SignTx(config.NewKey(), []byte("{}")), wallet)
	if err != nil || len(tx.Signatures) != 1 {
		t.Fatalf("the wallet has not signed: %v", err)
	}
	own := tx.Signatures[0]
	for existing, want := range map[block.KeySignature]int{
		own: 1, {PublicKey: own.PublicKey}: 2, {Signature: own.Signature}: 2,
	} {
		tx.Signatures[0] = existing
		cosigned, err := client.Cosign(tx, wallet)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(cosigned.Signatures); got != want {
			t.Errorf("after %v: %d signatures, want %d", existing, got, want)
		}
	}
}
