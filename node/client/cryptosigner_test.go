package client_test

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/client"
)

var errDevice = errors.New("the device is unplugged")

// device is an opaque crypto.Signer for key(1).
type device struct {
	calls int
	// fault, if set, runs for each signature. It returns the message to sign instead, or an error.
	fault func(call int, message []byte) ([]byte, error)
}

func (*device) Public() crypto.PublicKey { return pub(1) }

func (d *device) Sign(random io.Reader, message []byte, opts crypto.SignerOpts) (_ []byte, err error) {
	d.calls++
	if d.fault != nil {
		if message, err = d.fault(d.calls, message); err != nil {
			return nil, err
		}
	}
	return key(1).Sign(random, message, opts)
}

func unplugged(int, []byte) ([]byte, error) { return nil, errDevice }

func TestFailedSignatureUsesNoNonce(t *testing.T) {
	const calls, failing, hashing = 10, 3, 6
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t, 1000)
		s := l.newClient(t).NewSender(&device{fault: func(call int, message []byte) ([]byte, error) {
			switch call - 1 {
			case failing:
				return nil, errDevice
			case hashing:
				digest := sha256.Sum256(message)
				return digest[:], nil
			}
			return message, nil
		}})
		outcomes := concurrently(calls, func(int) (client.Receipt, error) { return s.Transfer(t.Context(), pay(5)) })
		if err := outcomes[failing].Err; !errors.Is(err, errDevice) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("got %v, want the device's error", err)
		}
		if outcomes[hashing].Err == nil {
			t.Error("the signature of a hash was accepted")
		}
		wantSeparateReceipts(t, slices.Concat(outcomes[:failing], outcomes[failing+1:hashing], outcomes[hashing+1:]))
		l.fundAndReplay()
		l.want(t, calls-2, 0)
	})
}

func TestResumeWithAnUnpluggedDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, d := newLedger(t, 1000), &device{}
		first, third := signedPayment(t, d, 0, 0, 5), signedPayment(t, d, 2, 0, 5)
		tooMuch := signedPayment(t, d, 3, 0, overdraft)
		s := l.newClient(t).NewSender(d)
		d.calls, d.fault = 0, unplugged
		if _, err := s.Resume(t.Context(), first); err != nil || d.calls != 0 {
			t.Fatalf("Resume used the device %d times; error: %v", d.calls, err)
		}

		// Filling a lower nonce and cancelling a rejected transaction both require a signed no-op.
		_, err := s.Resume(t.Context(), third)
		if unknown := wantUnknown(t, err); !errors.Is(unknown.Reason, errDevice) {
			t.Errorf("got %v, want the device's error", err)
		}
		d.fault = nil
		if _, err := s.Resume(t.Context(), third); err != nil {
			t.Fatal(err)
		}
		d.fault = unplugged
		_, err = s.Resume(t.Context(), tooMuch)
		if unknown := wantUnknown(t, err); !errors.Is(unknown.Reason, errDevice) {
			t.Errorf("got %v, want the device's error", err)
		}
		l.want(t, 2, 1)
	})
}

// The first calls of a burst do not wait until a slow device has signed all the others.
func TestSlowDevice(t *testing.T) {
	const calls, signingTime = 100, 50 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		s := newLedger(t, 1000).newClient(t).NewSender(&device{fault: func(_ int, message []byte) ([]byte, error) {
			<-time.After(signingTime)
			return message, nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), calls*signingTime/2)
		defer cancel()
		outcomes := concurrently(calls, func(int) (client.Receipt, error) { return s.Transfer(ctx, pay(1)) })
		wantSeparateReceipts(t, outcomes[:calls/4])
	})
}

func TestCosignWithADevice(t *testing.T) {
	d := &device{}
	tx, err := client.Cosign(signedPayment(t, key(2), 0, 0, 5), d)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := client.Cosign(tx, d); err != nil || len(again.Signatures) != 1 || d.calls != 1 {
		t.Errorf("the device signed %d times; error: %v", d.calls, err)
	}
}

func TestUnsupportedSignerAlgorithm(t *testing.T) {
	signer, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.AccountOf(signer); !errors.Is(err, client.ErrBadMessage) {
		t.Errorf("got %v, want ErrBadMessage", err)
	}
}
